"""Prepares a shard's log, hello and initial group memberships."""

from collections.abc import Sequence
from pathlib import Path

from rafter_core import Membership
from rafter_core.features import FEATURE_LEVEL
from rafter_storage.data_directory import shard_directory
from rafter_storage.file_system import FileSystem
from rafter_storage.segment_manager import SegmentManager
from rafter_transport.handshake import VERSION_MAX, VERSION_MIN, Hello
from rafterd.boot import ShardBoot
from rafterd.cluster_map.system_members import SYSTEM_VOTERS_MAX
from rafterd.config.schema import Config
from rafterd.multiraft.placement import SYSTEM_GROUP


def initial_membership(
    config: Config, group: int, created: Sequence[Sequence[int]] = ()
) -> Membership:
    """Return the membership with which a group starts. Later changes are in its log.

    `created` are the initial members of the groups created at run time, from the committed map.
    """
    if group > config.cluster.groups:
        return Membership(tuple(sorted(created[group - config.cluster.groups - 1])))
    if group != SYSTEM_GROUP:
        return Membership(tuple(sorted(config.members(group))))
    nodes = config.founders
    return Membership(nodes[:SYSTEM_VOTERS_MAX], learners=nodes[SYSTEM_VOTERS_MAX:])


def make_hello(boot: ShardBoot) -> Hello:
    """Return the hello with which this shard introduces itself to other shards."""
    config = boot.config
    return Hello(
        version_min=VERSION_MIN,
        version_max=VERSION_MAX,
        cluster_id=config.cluster_id,
        node_id=config.node.id,
        incarnation=boot.identity.incarnation,
        shard=boot.shard,
        shards=config.node.shards,
        client_host=config.announce_host,
        client_port=config.announce_port,
        peer_host=config.peer_address.host,
        peer_port=config.peer_address.port,
        feature_level=FEATURE_LEVEL,
    )


def own_directory(boot: ShardBoot) -> Path:
    """Return the directory with the log of this shard."""
    return shard_directory(Path(boot.config.node.data_dir), boot.identity.layout, boot.shard)


def open_log(boot: ShardBoot, files: FileSystem) -> SegmentManager:
    """Open and recover the log of this shard. Raises StorageError."""
    storage = boot.config.storage
    store = SegmentManager(
        own_directory(boot),
        segment_bytes=storage.segment_bytes,
        tail_bytes_max=storage.tail_bytes_max,
        refuses_truncated=True,
        files=files,
    )
    store.open()
    return store
