"""Creates a log directory with its first segment, and cleans it up before recovery."""

from pathlib import Path

from rafter_storage.errors import StorageError
from rafter_storage.file_system import FileSystem
from rafter_storage.index_dump import dumped_sequence_of
from rafter_storage.segment import SegmentHeader, create_segment, sequence_of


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
