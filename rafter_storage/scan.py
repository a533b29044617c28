"""Scanning a segment record by record, to build its index.

In a sealed segment only the prefixes are read. Bodies are skipped, and verified when they are used.

The last segment, the *tail*, is read whole, and every byte of its records is verified, to find the
end of the log. A record there that is not valid is *torn* if nothing proves that it had been
synced: then the log ends before it. The proof is a later record with a `synced_offset` beyond the
bad one. A bad record with such a proof is *damage*, and is never cut off.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from rafter_core.errors import DecodeError
from rafter_core.newer_data import mark_newer
from rafter_storage.errors import StorageError
from rafter_storage.file_system import FileSystem, opened, read_exactly
from rafter_storage.group_metadata import unpack_metadata
from rafter_storage.index import Slot
from rafter_storage.record import (
    ALIGNMENT,
    PREFIX_BYTES,
    RecordKind,
    RecordPrefix,
    align,
    decode_prefix,
    is_body_valid,
    magic_bytes,
)
from rafter_storage.segment import (
    HEADER_BYTES,
    LoadedSegment,
    SegmentHeader,
    load_segment,
    segment_path,
)
from rafter_storage.segment_index import SegmentIndex

_WINDOW_BYTES = 16 << 10
_SEARCH_BYTES = 1 << 20
_KINDS = frozenset(RecordKind)
_WITHOUT_GROUP = (RecordKind.MARK, RecordKind.PADDING)
_WITH_METADATA = (RecordKind.GROUP, RecordKind.RESET)


class Fault(NamedTuple):
    """Damage to a record that had been synced. `group` is None if any group may be affected."""

    offset: int
    reason: str
    group: int | None


class TailScan(NamedTuple):
    """The result of scanning the tail.

    The next record belongs at `end`, with this `chain`. The log begins at the segment
    `first_sequence`, by the newest MARK. `is_marked`: the last record is a MARK. `torn_bytes`: how
    far records that were never synced extend past `end`, 0 if there are none. `maybe_unsynced`: the
    bytes before `end` that no record proves to have been synced. Nothing may be written to the log
    if a fault has no group.
    """

    end: int
    chain: int
    maybe_unsynced: bytes
    first_sequence: int
    is_marked: bool
    torn_bytes: int
    faults: list[Fault]


def scan_sealed(
    files: FileSystem, directory: Path, header: SegmentHeader, end: int, index: SegmentIndex
) -> Fault | None:
    """Add all records of a sealed segment, which end at `end`, to its index.

    Stops at the first fault and returns it. Raises `StorageError` for a record of an unknown kind,
    and `OSError` from reads.
    """
    path = segment_path(directory, header.sequence)
    with opened(files, path) as descriptor:
        offset, chain = HEADER_BYTES, header.seed
        window, window_offset = b"", 0
        while offset < end:
            position = offset - window_offset
            if position + PREFIX_BYTES > len(window):
                window_offset, position = offset, 0
                length = min(_WINDOW_BYTES, end - offset)
                window = read_exactly(files, descriptor, length, offset)
            prefix = decode_prefix(header.seed, window, position, offset, end)
            if prefix is None or prefix.chain != chain:
                reason = "no valid record prefix, which a later segment proves to have been synced"
                return Fault(offset, reason, None)
            body: bytes | None = None
            if prefix.kind in _WITH_METADATA:
                body = _verified_body(files, descriptor, header.seed, prefix, offset)
            _enter(path, index, prefix, offset, body)
            offset += align(prefix.length)
            chain = prefix.checksum
    return None


def scan_tail(
    files: FileSystem, directory: Path, header: SegmentHeader, index: SegmentIndex
) -> TailScan:
    """Add all records of the last segment to its index, and find where the log ends.

    Raises `StorageError` for a record of an unknown kind, and `OSError` from reads.
    """
    path = segment_path(directory, header.sequence)
    segment = load_segment(files, path)
    data = segment.data
    seed = header.seed
    offset, chain = HEADER_BYTES, seed
    first_sequence, is_marked = header.first_sequence, False
    proved_offset = HEADER_BYTES
    faults: list[Fault] = []
    # Known after the first bad record: all valid prefixes behind it, and the offset up to which
    # they prove that the segment was synced.
    behind: list[tuple[int, RecordPrefix]] | None = None
    synced_offset = 0
    while True:
        prefix = decode_prefix(seed, data, offset, offset, len(data))
        is_next = prefix is not None and prefix.chain == chain
        if (
            is_next
            and prefix is not None
            and (prefix.kind in _WITHOUT_GROUP or is_body_valid(seed, prefix, data, offset, offset))
        ):
            body = None
            if prefix.kind in _WITH_METADATA:
                body = data[offset + PREFIX_BYTES : offset + prefix.length]
            _enter(path, index, prefix, offset, body)
            proved_offset = max(proved_offset, prefix.synced_offset)
            if faults and prefix.kind == RecordKind.REMOVED:
                faults = [fault for fault in faults if fault.group != prefix.group]
            if prefix.kind == RecordKind.MARK:
                is_marked = True
                first_sequence = prefix.first_index
            elif prefix.kind != RecordKind.PADDING:
                is_marked = False
            offset += align(prefix.length)
            chain = prefix.checksum
            continue
        if behind is None:
            behind = list(_prefixes(seed, segment, offset))
            synced_offset = max((found.synced_offset for _, found in behind), default=0)
        if offset >= synced_offset:
            break
        if not is_next or prefix is None:
            reason = f"no valid record, though the segment was synced up to {synced_offset}"
            faults.append(Fault(offset, reason, None))
            break
        reason = f"a damaged record body, though the segment was synced up to {synced_offset}"
        faults.append(Fault(offset, reason, prefix.group))
        # Also in the index: its dump must have the damage when the segment is sealed.
        index.section(prefix.group).damage(reason)
        offset += align(prefix.length)
        chain = prefix.checksum
    torn_end = max(
        (at + align(found.length) for at, found in behind if at >= offset), default=offset
    )
    maybe_unsynced = data[min(proved_offset, offset) : offset]
    torn_bytes = torn_end - offset
    return TailScan(offset, chain, maybe_unsynced, first_sequence, is_marked, torn_bytes, faults)


def _enter(
    path: Path, index: SegmentIndex, prefix: RecordPrefix, offset: int, body: bytes | None
) -> None:
    """Add a valid record to the index of its segment; only metadata needs the `body`."""
    kind = prefix.kind
    if kind not in _KINDS:
        text = (
            f"{path}, offset {offset}: a record of kind {kind}, which this program does not know: "
            "start the version of rafterd that wrote it"
        )
        raise mark_newer(StorageError(text))
    if kind in _WITHOUT_GROUP:
        return
    section = index.section(prefix.group)
    entries_range = (prefix.first_index, prefix.last_index, prefix.entries_term)
    if kind == RecordKind.ENTRIES:
        section.append(prefix.hard_state, *entries_range, offset, prefix.length)
    elif kind == RecordKind.COPY:
        slot = Slot(*entries_range, index.sequence, offset, prefix.length)
        section.copy(prefix.hard_state, slot)
    elif kind == RecordKind.REMOVED:
        section.remove()
    else:
        if body is None:
            section.damage(f"the metadata at offset {offset}, which had been synced, is damaged")
            return
        try:
            metadata = unpack_metadata(body)
        except DecodeError as error:
            section.damage(f"offset {offset}: {error}")
            return
        if kind == RecordKind.RESET:
            section.reset(prefix.hard_state, metadata)
        else:
            section.set_metadata(prefix.hard_state, metadata)


def _verified_body(
    files: FileSystem, descriptor: int, seed: int, prefix: RecordPrefix, offset: int
) -> bytes | None:
    """Return the body of the record at `offset`, None if its checksum does not match."""
    record = read_exactly(files, descriptor, prefix.length, offset)
    if not is_body_valid(seed, prefix, record, 0, offset):
        return None
    return record[PREFIX_BYTES:]


def _prefixes(seed: int, segment: LoadedSegment, start: int) -> Iterator[tuple[int, RecordPrefix]]:
    """Yield every valid prefix at or after `start`, skipping any bytes between them."""
    data, used = segment
    magic = magic_bytes(seed)
    for block_offset in range(start, used, _SEARCH_BYTES):
        # In chunks of `bytes`: searching them is a hundred times faster than searching mmap.
        block = data[block_offset : block_offset + _SEARCH_BYTES + len(magic) - 1]
        position = block.find(magic)
        while position >= 0:
            offset = block_offset + position
            if offset % ALIGNMENT == 0:
                prefix = decode_prefix(seed, data, offset, offset, len(data))
                if prefix is not None:
                    yield offset, prefix
            position = block.find(magic, position + 1)
