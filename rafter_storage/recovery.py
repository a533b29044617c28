"""Recovery: reading a shard's log after a clean stop, a crash or a power cut.

The segments that are needed are read in order. The index of a sealed segment is loaded from its
dump, or made by a scan. The last segment, the *tail*, is scanned to its end. A bad record is cut
off only if nothing proves that it had been synced. Otherwise it is damage: its group is not served,
or the whole shard if the group is not known.

Recovery changes no file.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import NamedTuple

from rafter_core.log_event import LogEvent
from rafter_storage.errors import Damage
from rafter_storage.file_system import FileSystem, read_file
from rafter_storage.group_state import GroupLogState
from rafter_storage.index_dump import load_dump
from rafter_storage.log_directory import find_loss
from rafter_storage.scan import TailScan, scan_sealed, scan_tail
from rafter_storage.segment import (
    HEADER_BYTES,
    SegmentHeader,
    decode_header,
    segment_path,
    sequence_of,
)
from rafter_storage.segment_index import SegmentIndex
from rafter_storage.write_job import AppendPosition

logger = logging.getLogger(f"rafter.{__name__}")


class Tail(NamedTuple):
    """The last segment: where the next record goes, and the index of the records before.

    `maybe_unsynced` are the bytes before that position which may never have been synced.
    """

    position: AppendPosition
    maybe_unsynced: bytes
    segment_index: SegmentIndex


class SealedIndex(NamedTuple):
    """The index of a sealed segment that still needs its dump file."""

    header: SegmentHeader
    end: int
    segment_index: SegmentIndex


class Recovery:
    """One run over the segments in `directory`.

    The result is, after `run`:

    - `groups`: the state of every group;
    - `headers`: the header of every segment that is needed;
    - `retired`: the sequences of segments on disk that are not needed;
    - `undumped`: the sealed segments without a good dump of their index;
    - `damaged`: the groups that must not be served, each with the reason;
    - `shard_damage`: the reason if no group must be served, else None;
    - `truncation`: set if the last segment is too short, which no crash causes;
    - `tail`: the last segment, None with shard damage.
    """

    def __init__(self, files: FileSystem, directory: Path, tail_bytes_max: int) -> None:
        self._files = files
        self._directory = directory
        self._tail_bytes_max = tail_bytes_max
        self.groups: dict[int, GroupLogState] = {}
        self.headers: dict[int, SegmentHeader] = {}
        self.retired: list[int] = []
        self.undumped: list[SealedIndex] = []
        self.damaged: dict[int, Damage] = {}
        self.shard_damage: Damage | None = None
        self.truncation: Damage | None = None
        self.tail: Tail | None = None

    def run(self) -> None:
        """Recover the log. Raises `StorageError` for unknown formats, `OSError` from reads."""
        loss = find_loss(self._files, self._directory)
        if loss is not None:
            self._damage_shard(loss)
            return
        numbers = (sequence_of(name) for name in self._files.names(self._directory))
        sequences = sorted(number for number in numbers if number is not None)
        header = self._read_header(sequences[-1])
        if header is None:
            return
        index = SegmentIndex(header.sequence)
        tail = scan_tail(self._files, self._directory, header, index)
        self._select(sequences, tail.first_sequence)
        for sequence, sealed in sorted(self.headers.items())[:-1]:
            if self.shard_damage is None:
                self._recover_sealed(sealed, self.headers[sequence + 1].previous_end)
        self._recover_tail(header, tail, index)
        if self.shard_damage is None:
            self._check_groups()

    def _select(self, sequences: list[int], first_sequence: int) -> None:
        """Read the headers of the segments that are needed, and check that they form a chain."""
        self.retired = [sequence for sequence in sequences if sequence < first_sequence]
        needed = range(first_sequence, sequences[-1] + 1)
        missing = sorted(set(needed) - set(sequences))
        if missing:
            path = segment_path(self._directory, missing[0])
            reason = f"the segment is missing, though segment {sequences[-1]} needs it"
            self._damage_shard(Damage(path, 0, reason))
            return
        previous: SegmentHeader | None = None
        for sequence in needed:
            header = self._read_header(sequence)
            if header is None:
                return
            if previous is not None and previous.seed != header.previous_seed:
                path = segment_path(self._directory, sequence)
                reason = f"the segment does not continue segment {previous.sequence}"
                self._damage_shard(Damage(path, 0, reason))
                return
            self.headers[sequence] = previous = header

    def _read_header(self, sequence: int) -> SegmentHeader | None:
        """Read a segment's header, and check it against the file's name; None if it is damaged."""
        path = segment_path(self._directory, sequence)
        block = read_file(self._files, path, HEADER_BYTES)
        header = decode_header(path, block)
        if header is None:
            self._damage_shard(Damage(path, 0, "the segment's header is damaged"))
            return None
        if header.sequence != sequence:
            reason = f"the file holds segment {header.sequence} of a log"
            self._damage_shard(Damage(path, 0, reason))
            return None
        return header

    def _recover_sealed(self, header: SegmentHeader, end: int) -> None:
        index = load_dump(self._files, self._directory, header, end)
        if index is None:
            index = SegmentIndex(header.sequence)
            fault = scan_sealed(self._files, self._directory, header, end, index)
            if fault is None:
                self.undumped.append(SealedIndex(header, end, index))
            else:
                path = segment_path(self._directory, header.sequence)
                damage = Damage(path, fault.offset, fault.reason)
                # The scan ends here, and any group may have records behind the fault.
                self._damage_shard(damage)
                return
        self._absorb(header, index)

    def _recover_tail(self, header: SegmentHeader, tail: TailScan, index: SegmentIndex) -> None:
        path = segment_path(self._directory, header.sequence)
        status = self._files.status(path)
        if status is not None and status.size < header.segment_bytes:
            reason = f"the segment is truncated: it had {header.segment_bytes} bytes"
            self.truncation = Damage(path, status.size, reason)
        for fault in tail.faults:
            damage = Damage(path, fault.offset, fault.reason)
            if fault.group is None:
                self._damage_shard(damage)
            else:
                self._damage_group(fault.group, damage)
        if self.shard_damage is not None:
            return
        if tail.torn_bytes:
            logger.warning(
                LogEvent(
                    "torn record cut",
                    path=path,
                    offset=tail.end,
                    bytes=tail.torn_bytes,
                    reason="it was never synced",
                )
            )
        self._absorb(header, index)
        # After a cut the log needs a new mark. Without it, a job that writes the same bytes as the
        # record that was cut would be continued by the old records behind that one. A segment
        # without records needs no mark: its header says the same.
        is_marked = (tail.is_marked or tail.end == HEADER_BYTES) and not tail.torn_bytes
        position = AppendPosition(header, tail.end, tail.chain, is_marked=is_marked)
        self.tail = Tail(position, tail.maybe_unsynced, index)

    def _absorb(self, header: SegmentHeader, index: SegmentIndex) -> None:
        """Apply the index of a segment to the state of every group in it."""
        path = segment_path(self._directory, header.sequence)
        for group, section in index.sections.items():
            if section.is_removed:
                self.groups.pop(group, None)
                self.damaged.pop(group, None)
                continue
            if section.is_reset and section.fault is None:
                self.damaged.pop(group, None)  # the damaged records are void
            state = self.groups.get(group)
            if state is None or (section.is_reset and group not in self.damaged):
                state = self.groups[group] = GroupLogState(group, self._tail_bytes_max)
            if group not in self.damaged:
                fault = state.absorb(header.sequence, section)
                if fault is not None:
                    self._damage_group(group, Damage(path, 0, fault))

    def _check_groups(self) -> None:
        """Check the whole log of each group, and make the states ready for writes."""
        for group, state in sorted(self.groups.items()):
            fault = None if group in self.damaged else state.fault()
            if fault is not None:
                self._damage_group(group, Damage(self._directory, 0, fault))
            state.start()

    def _damage_group(self, group: int, damage: Damage) -> None:
        if group not in self.damaged:
            logger.error(LogEvent("log is damaged", group=group, error=damage))
            self.damaged[group] = damage

    def _damage_shard(self, damage: Damage) -> None:
        effect = "no group of this shard is served"
        logger.error(LogEvent("log is damaged", error=damage, effect=effect))
        if self.shard_damage is None:
            self.shard_damage = damage
