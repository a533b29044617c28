"""The identity of a node, in its data directory.

A node is identified by (cluster id, node id, incarnation). The incarnation is a random number,
chosen when the directory is created. So a node that lost its disk gets another incarnation, and
cannot vote again in terms in which it has voted.

The identity also names the valid layout of logs. So the number of shards changes at the moment when
this one file is replaced (`shard_count`). The first start does the same: it writes an identity with
layout 0 and no shards, makes the logs durably, and replaces the identity. So if logs exist without
an identity, or if a log that the identity names is missing or empty, data was lost. It is never
taken for a first start.

The file is JSON with `format`, `cluster_id`, `cluster_name`, `node_id`, `incarnation`, `groups`,
`replication`, `layout`, `shards`, `checksum` and, after `rafterd recover`, the time `recovered`.
The checksum is the xxh3-64 of the other fields as JSON with sorted keys. Numbers of 64 bits are 16
hex digits. The file is replaced by write, sync, rename and a sync of the directory.
"""

import json
import secrets
from collections.abc import Callable
from typing import NamedTuple

from xxhash import xxh3_64_intdigest

from rafter_core.newer_data import mark_newer
from rafter_storage.data_directory import IDENTITY_TEMPORARY_NAME, DataDirectory, is_directory
from rafter_storage.errors import DataDirectoryError, IdentityError
from rafter_storage.file_system import read_file, replace_file
from rafter_storage.log_directory import find_loss

IDENTITY_FORMAT = 2

_FILE_BYTES_MAX = 64 << 10
_FIXED = ("node_id", "cluster_name", "groups", "replication", "cluster_id")
"""The cluster id comes last: it may be derived from the name, which says more in a message."""


class OtherIdentityError(IdentityError):
    """The data directory has the identity `found`, and another one is `configured`."""

    def __init__(self, message: str, found: "Identity", configured: "Identity") -> None:
        super().__init__(message)
        self.found = found
        self.configured = configured


def draw_incarnation() -> int:
    """Return a random number of 64 bits that is not 0."""
    return secrets.randbits(64) or 1


class Identity(NamedTuple):
    """The node to which a data directory belongs, and the layout that is valid.

    Everything except `shards` and `layout` is fixed when the directory is made. `incarnation` is
    random, never 0. `layout` counts from 1, and `shards` is the number of shards in that layout.
    Both are 0 until the first start has made the logs.

    `recovered` is the time of the last forced single-node recovery (UTC, ISO 8601). If there was
    none, it is "" and omitted from the file.
    """

    cluster_id: int
    cluster_name: str
    node_id: int
    incarnation: int
    groups: int
    replication: int
    shards: int
    layout: int
    recovered: str = ""

    @classmethod
    def load_or_create(
        cls,
        directory: DataDirectory,
        *,
        cluster_name: str,
        node_id: int,
        groups: int,
        replication: int,
        cluster_id: int | None = None,
        draw: Callable[[], int] = draw_incarnation,
    ) -> "Identity":
        """Return the identity in the directory, or write a new one if there is none.

        Without `cluster_id` the id is derived from the name, so that all nodes get the same. The
        identity is durable on return. A new identity names no logs: call `apply_shard_count` next.

        Raises `IdentityError` if the identity differs from the configured one; the message has the
        file and both values. Raises `DataDirectoryError` if parts of the directory are missing or
        damaged.
        """
        if cluster_id is None:
            cluster_id = cluster_id_of(cluster_name)
        configured = cls(cluster_id, cluster_name, node_id, 0, groups, replication, 0, 0)
        try:
            if directory.files.status(directory.identity_path) is None:
                created = configured._replace(incarnation=draw())
                _create(directory, created)
                return created
            found = read_identity(directory)
            _check(directory, found, configured)
            # An earlier start may have been killed between its rename and its sync.
            directory.files.sync_directory(directory.path)
        except OSError as error:
            raise DataDirectoryError(
                f"cannot read or create the identity in {directory.path}: {error}"
            ) from error
        return found

    def store(self, directory: DataDirectory) -> None:
        """Replace the identity file in the directory; durable on return.

        Raises `OSError`. Then the next start may find the old identity or the new one.
        """
        temporary = directory.path / IDENTITY_TEMPORARY_NAME
        replace_file(directory.files, directory.identity_path, temporary, _encode(self))


def check_identity(directory: DataDirectory, configured: Identity) -> Identity | None:
    """Check the directory as `load_or_create` does, and change nothing.

    Incarnation, shards and layout of `configured` do not count. Returns the identity on disk, None
    if there is none yet. Raises what `load_or_create` raises.
    """
    try:
        if directory.files.status(directory.identity_path) is None:
            _check_unused(directory)
            return None
        found = read_identity(directory)
        _check(directory, found, configured)
    except OSError as error:
        raise DataDirectoryError(
            f"cannot read the identity in {directory.path}: {error}"
        ) from error
    return found


def cluster_id_of(cluster_name: str) -> int:
    """Return the cluster id that is derived from a cluster's name. Never 0."""
    return xxh3_64_intdigest(cluster_name.encode()) or 1


def _create(directory: DataDirectory, identity: Identity) -> None:
    """Create the snapshot directory, then the identity."""
    _check_unused(directory)
    directory.make_directories([directory.snapshots_directory])
    identity.store(directory)


def _check_unused(directory: DataDirectory) -> None:
    """Refuse a new identity if there are logs or snapshots of an old one."""
    files = directory.files
    places = [directory.snapshots_directory]
    for layout in directory.layouts():
        tree = directory.layout_directory(layout)
        places += [tree / shard / "wal" for shard in files.names(tree)]
    for place in places:
        names = files.names(place) if is_directory(files, place) else []
        if names:
            raise DataDirectoryError(
                f"{directory.identity_path} is missing, but {place / names[0]} exists: restore "
                "the identity, or move the directory away and replace the node"
            )


def _encode(identity: Identity) -> bytes:
    """Return an identity as JSON. Numbers of 64 bits are hexadecimal, as JSON readers may round."""
    fields: dict[str, object] = {
        "format": IDENTITY_FORMAT,
        **identity._asdict(),
        "cluster_id": f"{identity.cluster_id:016x}",
        "incarnation": f"{identity.incarnation:016x}",
    }
    if not identity.recovered:
        del fields["recovered"]
    fields["checksum"] = json_checksum(fields)
    return json.dumps(fields, indent=2).encode() + b"\n"


def read_identity(directory: DataDirectory) -> Identity:
    """Read the identity, and check its format, checksum and values."""
    files, path = directory.files, directory.identity_path
    data = read_file(files, path, _FILE_BYTES_MAX)
    try:
        fields = json.loads(data)
    except ValueError as error:
        raise IdentityError(f"{path} is damaged: {error}") from error
    if not isinstance(fields, dict) or not isinstance(fields.get("format"), int):
        raise IdentityError(f"{path} is damaged: it names no format")
    is_intact = fields.pop("checksum", None) == json_checksum(fields)
    if fields["format"] != IDENTITY_FORMAT:
        text = (
            f"{path} has format {fields['format']}, this program reads {IDENTITY_FORMAT}: "
            "start the version of rafterd that wrote it"
        )
        is_newer = is_intact and fields["format"] > IDENTITY_FORMAT
        raise mark_newer(IdentityError(text), only_if=is_newer)
    if not is_intact:
        raise IdentityError(f"{path} is damaged: its checksum does not match")
    try:
        identity = Identity(
            cluster_id=int(fields["cluster_id"], 16),
            cluster_name=str(fields["cluster_name"]),
            node_id=int(fields["node_id"]),
            incarnation=int(fields["incarnation"], 16),
            groups=int(fields["groups"]),
            replication=int(fields["replication"]),
            shards=int(fields["shards"]),
            layout=int(fields["layout"]),
            recovered=str(fields.get("recovered", "")),
        )
    except (KeyError, TypeError, ValueError) as error:
        raise IdentityError(f"{path} is not an identity: {error!r}") from error
    shards, layout = identity.shards, identity.layout
    if min(shards, layout) < 0 or (shards == 0) != (layout == 0):
        raise IdentityError(
            f"{path} is not an identity: it has {shards} shards in layout {layout}, "
            "both begin at 1, and are 0 together before there are logs"
        )
    return identity


def _check(directory: DataDirectory, found: Identity, configured: Identity) -> None:
    """Refuse a directory of another node or cluster, and a directory that has lost logs.

    Only the names of files are checked here. Recovery reads the logs, and finds all other damage.
    """
    for name in _FIXED:
        if getattr(found, name) != getattr(configured, name):
            raise OtherIdentityError(
                f"{directory.identity_path}: {name} is {getattr(found, name)!r}, but the "
                f"configuration has {getattr(configured, name)!r}",
                found,
                configured,
            )
    if not is_directory(directory.files, directory.snapshots_directory):
        raise _lost(f"{directory.snapshots_directory} is missing", "the snapshots")
    for shard in range(found.shards):
        loss = find_loss(directory.files, directory.wal_directory(found.layout, shard))
        if loss is not None:
            raise _lost(f"{loss.path}: {loss.reason}", "votes and entries")


def _lost(what: str, content: str) -> DataDirectoryError:
    return DataDirectoryError(
        f"{what}. {content.capitalize()} of this node were there: restore them, or move the data "
        "directory away and replace the node"
    )


def json_checksum(fields: dict[str, object]) -> str:
    """Return the checksum that a JSON file of a data directory holds of its other fields."""
    return f"{xxh3_64_intdigest(json.dumps(fields, sort_keys=True).encode()):016x}"
