"""Reading entries back from segments, with every checksum verified."""

import errno
import os
from collections import OrderedDict
from pathlib import Path

from rafter_core.entries import Entry
from rafter_core.errors import DecodeError
from rafter_core.serializer import unpack_entries
from rafter_storage.errors import CorruptionError, Damage, StorageError
from rafter_storage.file_system import FileSystem, read_exactly
from rafter_storage.record import PREFIX_BYTES, RecordKind, decode_prefix, is_body_valid
from rafter_storage.segment import SEGMENT_BYTES_MAX

_DESCRIPTORS_MAX = 16
_WITH_ENTRIES = (RecordKind.ENTRIES, RecordKind.COPY)


class RecordReader:
    """Reads records of any segment of one shard. Owner thread only.

    Keeps a bounded number of files open. Also keeps the entries of the last record, because a large
    record is often read in several portions.
    """

    def __init__(self, files: FileSystem) -> None:
        self._files = files
        self._segments: dict[int, tuple[Path, int]] = {}
        self._descriptors: OrderedDict[int, int] = OrderedDict()
        self._last_location: tuple[int, int] = (0, 0)
        self._last_entries: list[Entry] = []

    def add_segment(self, sequence: int, path: Path, seed: int) -> None:
        """Make a segment's records readable. The file must exist."""
        self._segments[sequence] = (path, seed)

    def forget_segment(self, sequence: int) -> None:
        """Close a segment that will be removed or reused."""
        del self._segments[sequence]
        descriptor = self._descriptors.pop(sequence, None)
        if descriptor is not None:
            self._files.close(descriptor)
        if self._last_location[0] == sequence:
            self._last_location = (0, 0)

    def forget_record(self) -> None:
        """Drop the cached entries of the last record."""
        self._last_location, self._last_entries = (0, 0), []

    def path(self, sequence: int) -> Path:
        """Return the file of a segment."""
        return self._segments[sequence][0]

    def read(self, group: int, sequence: int, offset: int, length: int) -> list[Entry]:
        """Return the entries of the record at `offset`; the list must not be changed.

        Raises `CorruptionError` if there is no readable and whole record of this group with
        entries, and `StorageError` if its file cannot be opened or read for another reason.
        """
        if self._last_location == (sequence, offset):
            return self._last_entries
        path, seed = self._segments[sequence]
        try:
            data = read_exactly(self._files, self._descriptor(sequence, path), length, offset)
        except OSError as error:
            if error.errno == errno.EIO:
                # A bad sector damages this group alone, and a restart would not repair it.
                damage = Damage(path, offset, f"cannot be read: {error}")
                raise CorruptionError(damage, group) from error
            raise StorageError(f"cannot read {path} at offset {offset}: {error}") from error
        prefix = decode_prefix(seed, data, 0, offset, SEGMENT_BYTES_MAX)
        if prefix is None:
            raise CorruptionError(Damage(path, offset, "the record's prefix is damaged"), group)
        if not is_body_valid(seed, prefix, data, 0, offset):
            raise CorruptionError(Damage(path, offset, "the record's body is damaged"), group)
        if prefix.kind not in _WITH_ENTRIES or prefix.group != group or not prefix.first_index:
            reason = (
                f"the record is of kind {prefix.kind} and of group {prefix.group}, "
                f"the index expects entries of group {group}"
            )
            raise CorruptionError(Damage(path, offset, reason), group)
        try:
            entries = unpack_entries(memoryview(data)[PREFIX_BYTES:])
        except DecodeError as error:
            reason = f"the record's entries cannot be decoded: {error}"
            raise CorruptionError(Damage(path, offset, reason), group) from error
        self._last_location = (sequence, offset)
        self._last_entries = entries
        return entries

    def close(self) -> None:
        """Close all files."""
        while self._descriptors:
            self._files.close(self._descriptors.popitem()[1])

    def _descriptor(self, sequence: int, path: Path) -> int:
        """Return an open descriptor. If there are too many, close the least recently used one."""
        descriptor = self._descriptors.get(sequence)
        if descriptor is not None:
            self._descriptors.move_to_end(sequence)
            return descriptor
        if len(self._descriptors) >= _DESCRIPTORS_MAX:
            self._files.close(self._descriptors.popitem(last=False)[1])
        descriptor = self._files.open(path, os.O_RDONLY)
        self._descriptors[sequence] = descriptor
        return descriptor
