"""A log's directory: creating it, cleaning it up before recovery, and finding lost segments."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from rafter_storage.errors import Damage, StorageError
from rafter_storage.file_system import FileSystem
from rafter_storage.index_dump import dumped_sequence_of
from rafter_storage.segment import SegmentHeader, create_segment, segment_path, sequence_of


def create_log(files: FileSystem, directory: Path, header: SegmentHeader) -> None:
    """Create a log in `directory`, with a first segment that has this header; durable on return.

    The directory above must exist. Raises `StorageError` if there is a segment already, or if the
    disk fails.
    """
    try:
        if files.status(directory) is None:
            files.make_directory(directory)
        # Also if the directory exists: an earlier try may have been killed before its sync.
        files.sync_directory(directory.parent)
        if any(sequence_of(name) for name in files.names(directory)):
            raise StorageError(f"a log already exists in {directory}")
        files.close(create_segment(files, directory, header))
    except OSError as error:
        raise StorageError(f"cannot create the log in {directory}: {error}") from error


def restart_log(files: FileSystem, directory: Path, seed: int, segment_bytes: int) -> list[Path]:
    """Empty a log atomically, by a new segment that needs no older one; durable on return.

    Returns the old segments and indexes. The log retires the segments that the caller leaves.
    Raises `StorageError`.
    """
    try:
        old = {
            directory / name: sequence
            for name in files.names(directory)
            if (sequence := sequence_of(name) or dumped_sequence_of(name))
        }
        first = max(old.values(), default=0) + 1
        header = SegmentHeader(first, seed, 0, 0, segment_bytes, first)
        files.close(create_segment(files, directory, header))
    except OSError as error:
        raise StorageError(f"cannot begin a new log in {directory}: {error}") from error
    return sorted(old)


def remove_unfinished(files: FileSystem, directory: Path) -> None:
    """Remove the temporary files that a crash has left, and make the remaining names durable.

    Does nothing if there is no directory. Raises `OSError`.
    """
    if files.status(directory) is None:
        return
    for name in files.names(directory):
        if name.endswith(".tmp"):
            files.unlink(directory / name)
    files.sync_directory(directory)


def find_loss(files: FileSystem, directory: Path) -> Damage | None:
    """Describe the missing log files in `directory`; None if their names show no loss.

    A segment that is missing before others, or between them, is found by recovery, which reads the
    segments. Raises `OSError`.

    A log has at least one segment from the moment when it is made. Segments leave a log oldest
    first, and the index of a segment is dumped only when the next segment exists durably. No crash
    breaks these rules. So segments were lost if there is none, or if the last segment, or a later
    one, has a dumped index.

    The loss of the last segment cannot be noticed while the segment before it has no dumped index.
    """
    try:
        names = files.names(directory)
    except FileNotFoundError:
        return Damage(directory, 0, "the log directory is missing")
    sequences = [number for name in names if (number := sequence_of(name)) is not None]
    dumps = [number for name in names if (number := dumped_sequence_of(name)) is not None]
    return loss_among(directory, sequences, dumps)


def loss_among(
    directory: Path, sequences: Collection[int], dumps: Collection[int]
) -> Damage | None:
    """Return what is missing, given the sequences of the segments and of the dumped indexes."""
    if not sequences:
        reason = "the log has no segment left; a valid log has at least one"
        return Damage(directory, 0, reason)
    dumped = max(dumps, default=0)
    if dumped < max(sequences):
        return None
    reason = (
        f"the segment is missing, though segment {dumped} has an index, which implies a later "
        "segment"
    )
    return Damage(segment_path(directory, dumped + 1), 0, reason)
