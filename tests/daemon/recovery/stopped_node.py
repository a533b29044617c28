"""A stopped node of three on a fake disk, with a map and some data."""

from __future__ import annotations

import datetime as dt
import itertools
from collections.abc import Sequence
from pathlib import Path

import msgspec

from rafter_core.entries import Entry, EntryKind, HardState
from rafter_core.membership import Membership
from rafter_core.sessions.batch import Batch, pack_payload
from rafter_storage.data_directory import DataDirectory
from rafter_storage.file_system import FileSystem
from rafter_storage.group_state import GroupWrite
from rafter_storage.identity import Identity
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.shard_count import apply_shard_count
from rafterd.cluster_map.records import (
    Command,
    NodeRecord,
    UpdateNode,
    create_map_command,
    pack_command,
)
from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.multiraft.placement import shard_of_group
from rafterd.supervisor.node_identity import identity_from_config
from tests.storage.support import SEGMENT_BYTES, all_entries, entries

NOW = dt.datetime(2026, 3, 1, 9, 30, tzinfo=dt.UTC)
GROUPS = 3
INCARNATIONS = {1: 11, 2: 22, 3: 33}


def make_config(directory: Path, nodes: Sequence[int] = (1, 2, 3), replication: int = 3) -> Config:
    """Return the configuration of node 1."""
    settings = {
        "node.data_dir": str(directory),
        "node.shards": "2",
        "cluster.groups": str(GROUPS),
        "cluster.replication": str(replication),
        "cluster.initial": ",".join(f"{node}@127.0.0.1:{node}0" for node in nodes),
        "peer.listen": "127.0.0.1:10",
    }
    config = load_config(overrides=settings).config
    storage = msgspec.structs.replace(config.storage, segment_bytes=SEGMENT_BYTES)
    return msgspec.structs.replace(config, storage=storage)


def map_entries(config: Config) -> list[Entry]:
    """Return the log of a system group that knows all nodes."""
    records = [
        NodeRecord(node, INCARNATIONS[node], "127.0.0.1", node, 2, "127.0.0.1", 9)
        for node in config.nodes
        if node in INCARNATIONS
    ]
    commands: list[Command] = [create_map_command(config), *map(UpdateNode, records)]
    return [
        Entry(1, index, EntryKind.NORMAL, pack_command(command))
        for index, command in enumerate(commands, 1)
    ]


def make_node(config: Config, files: FileSystem, logs: dict[int, GroupWrite]) -> Identity:
    """Write what each group is to have, in one piece, as a node with two shards does."""
    directory = DataDirectory.acquire(Path(config.node.data_dir), files=files)
    wanted = identity_from_config(config)
    identity = Identity.load_or_create(
        directory,
        cluster_name=wanted.cluster_name,
        cluster_id=wanted.cluster_id,
        node_id=1,
        groups=wanted.groups,
        replication=wanted.replication,
        draw=lambda: INCARNATIONS[1],
    )
    identity = apply_shard_count(
        directory, identity, 2, shard_of=shard_of_group, segment_bytes=SEGMENT_BYTES,
        draw=itertools.count(1).__next__,
    )  # fmt: skip
    for shard in range(2):
        manager = open_shard(config, identity, shard, files)
        writes = [write for group, write in logs.items() if shard_of_group(group, 2) == shard]
        job = manager.begin(writes)
        job.run()
        manager.complete(job)
        manager.close()
    directory.release()
    return identity


def usual_logs(config: Config) -> dict[int, GroupWrite]:
    """Return logs of which the last entries are not known to be committed."""
    return {
        0: GroupWrite(0, HardState(1, 2, len(config.nodes)), map_entries(config)),
        1: GroupWrite(1, HardState(4, 3, 5), [*entries(1, 4), *entries(5, 7, term=4)]),
        2: GroupWrite(2, HardState(2, 0, 2), entries(1, 2, term=2)),
        3: GroupWrite(3, HardState(7, 1, 1), entries(1, 3)),
    }


def open_shard(config: Config, identity: Identity, shard: int, files: FileSystem) -> SegmentManager:
    manager = SegmentManager(
        Path(config.node.data_dir) / f"shards-{identity.layout:05d}" / f"{shard:05d}",
        segment_bytes=SEGMENT_BYTES,
        spares_max=0,
        files=files,
    )
    manager.open()
    return manager


def contents(
    config: Config, identity: Identity, files: FileSystem
) -> dict[int, tuple[HardState, list[Entry]]]:
    """Return the hard state and the entries of each group."""
    found = {}
    for shard in range(2):
        manager = open_shard(config, identity, shard, files)
        for group in manager.groups():
            log = manager.group_log(group, Membership(()))
            found[group] = log.initial_state()[0], all_entries(log)
        manager.close()
    return found


def payload(sequence: int, *lines: bytes) -> bytes:
    return pack_payload(1, [Batch(1, 7, sequence, 1, [line.split() for line in lines])])


def entries_of(*payloads: bytes) -> list[Entry]:
    return [Entry(1, index, EntryKind.NORMAL, each) for index, each in enumerate(payloads, 1)]
