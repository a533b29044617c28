"""The errors of `rafter_storage`. All of them are a `StorageError`.

A log also raises `Compacted` and `Unavailable`. These belong to `rafter_core`, which handles them.
"""

from pathlib import Path
from typing import NamedTuple


class StorageError(Exception):
    """Base of every error raised by `rafter_storage`."""


class Poisoned(StorageError):
    """A write or sync has failed: this `SegmentManager` must not acknowledge anything any more.

    After a failed sync the kernel may have dropped the written pages, and the next sync would not
    report it. So do not retry: stop, start again and recover.
    """


class InvalidWrite(StorageError):
    """A write breaks a rule of the log: a gap, a lower term, a cut below the commit index.

    Raised by `SegmentManager.begin`, before a byte is written. The state of the caller is wrong, so
    the manager refuses all further writes.
    """


class Damage(NamedTuple):
    """Data on disk that was durable and is lost or wrong: the file, the offset, the reason."""

    path: Path
    offset: int
    reason: str

    def __str__(self) -> str:
        return f"{self.path}, offset {self.offset}: {self.reason}"


class CorruptionError(StorageError):
    """Data that had been synced is damaged, or contradicts the rest of the log.

    The replica must be replaced. It must not vote or acknowledge as if it had never had the lost
    entries. `group` is None if the damage may affect every group of the shard.
    """

    def __init__(self, damage: Damage, group: int | None) -> None:
        owner = "every group of this shard" if group is None else f"group {group}"
        super().__init__(f"{damage} ({owner} is affected)")
        self.damage = damage
        self.group = group


class DataDirectoryError(StorageError):
    """The data directory is unusable because of its modes, owner, links or missing parts."""


class LockedError(DataDirectoryError):
    """Another process holds the data directory."""


class IdentityError(DataDirectoryError):
    """The data directory belongs to another node, cluster or version than was configured."""


class SnapshotCorrupted(StorageError):
    """A snapshot on disk is damaged: `damage` has the file, the offset and the reason.

    The damaged bytes were not returned. Use the next older snapshot, or replace the replica.
    """

    def __init__(self, damage: Damage) -> None:
        super().__init__(str(damage))
        self.damage = damage


class SnapshotFailed(StorageError):
    """A snapshot could not be written. Other snapshots are unchanged.

    The unfinished snapshot was removed, or is removed when the store is opened the next time. With
    `is_disk_full`, try again when there is space.
    """

    def __init__(self, message: str, *, is_disk_full: bool = False) -> None:
        super().__init__(message)
        self.is_disk_full = is_disk_full


class SnapshotRefused(StorageError):
    """A request of the caller or of a peer cannot be fulfilled. Nothing was changed."""


class DiskFull(StorageError):
    """The disk has no space for another segment, or for a write into a segment.

    The job can be run again when there is space. Until then, nothing of it may be acknowledged.
    """
