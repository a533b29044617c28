"""Data on disk: the write-ahead log of a shard, snapshots, and the data directory of a node.

`SegmentManager` is the log of all groups of a shard, and `GroupLog` the log of one group, as the
raft core reads it. `SnapshotStore` keeps the snapshots. `DataDirectory` is the directory with all
of them, and `Identity` says to which node it belongs. `docs/internals/storage.md` says what is
guaranteed. Each file format is described in the module that writes it.

This package has no event loop and no Raft logic.
"""

from rafter_core import release as _release

_release.require_supported_platform()

from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import (
    CorruptionError,
    Damage,
    DataDirectoryError,
    DiskFull,
    IdentityError,
    InvalidWrite,
    LockedError,
    Poisoned,
    SnapshotCorrupted,
    SnapshotFailed,
    SnapshotRefused,
    StorageError,
)
from rafter_storage.file_system import FileSystem, RealFileSystem
from rafter_storage.group_log import GroupLog
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.group_state import FoundedGroup, GroupChange, GroupWrite
from rafter_storage.identity import Identity, cluster_id_of
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.snapshot_store import SnapshotStore
from rafter_storage.statistics import Statistics
from rafter_storage.write_job import WriteJob

__all__ = [
    "CorruptionError",
    "Damage",
    "DataDirectory",
    "DataDirectoryError",
    "DiskFull",
    "FileSystem",
    "FoundedGroup",
    "GroupChange",
    "GroupLog",
    "GroupMetadata",
    "GroupWrite",
    "Identity",
    "IdentityError",
    "InvalidWrite",
    "LockedError",
    "Poisoned",
    "RealFileSystem",
    "SegmentManager",
    "SnapshotCorrupted",
    "SnapshotFailed",
    "SnapshotRefused",
    "SnapshotStore",
    "Statistics",
    "StorageError",
    "WriteJob",
    "cluster_id_of",
]
