"""The default number of shards: one per core, as far as memory and descriptors allow."""

from __future__ import annotations

import os
import resource
from pathlib import Path
from typing import Final, NamedTuple

from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.identity import read_identity
from rafterd.config.maxmemory import available_bytes
from rafterd.config.schema import SHARD_BYTES, NodeSection
from rafterd.multiraft.engine.resources import usable_cores
from rafterd.multiraft.settings import SHARDS_MAX

MEMORY_PER_SHARD_BYTES: Final = 4 * SHARD_BYTES
"""Leaves three quarters of the memory to the data and its headroom."""
OPEN_FILES_PER_SHARD: Final = 16
"""Each process has seven descriptors per shard. This leaves over half to peers and clients."""

# With less than these for each shard, a node cannot start.
_PROCESS_BYTES_MIN: Final = 16 << 20
_OPEN_FILES_MIN: Final = 8


class DefaultShards(NamedTuple):
    """A number of shards, the limit that decided it, and the resources of the machine."""

    shards: int
    limit: str
    cores: int
    memory_bytes: int
    open_files: int


def default_shards(node: NodeSection, root: Path = Path("/")) -> DefaultShards:
    """Return what `node.shards` = 0 means here. CPU limits are read below `root`.

    Memory and descriptors do not reduce the number in the data directory while the node can start
    with it: a change would rewrite the logs, and close ports that clients know.
    """
    cores, memory_bytes = usable_cores(root), available_bytes()
    open_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    limits = {"cores": cores, "maximum": SHARDS_MAX}
    kept = min(_stored_shards(node), cores)
    # A percentage is of the memory beyond SHARD_BYTES for each shard.
    bytes_min = SHARD_BYTES if str(node.maxmemory).endswith("%") else _PROCESS_BYTES_MIN
    for name, available, wanted, needed in (
        ("memory", memory_bytes, MEMORY_PER_SHARD_BYTES, bytes_min),
        ("open files", open_files, OPEN_FILES_PER_SHARD, _OPEN_FILES_MIN),
    ):
        if available > 0:  # otherwise unknown or unlimited
            limits[name] = max(1, available // wanted)
            if kept * needed >= available:
                kept = 0
    limit = min(limits, key=limits.__getitem__)
    if kept > limits[limit]:
        return DefaultShards(kept, "previous start", cores, memory_bytes, open_files)
    return DefaultShards(limits[limit], limit, cores, memory_bytes, open_files)


def _stored_shards(node: NodeSection) -> int:
    try:
        path = Path(os.path.realpath(node.data_dir))
        return read_identity(DataDirectory(path, None, REAL_FILE_SYSTEM)).shards
    except (OSError, StorageError, ValueError):
        return 0  # the node is new, or its start reports the error
