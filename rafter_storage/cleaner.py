"""Segment cleaning: copies the live records of the oldest segment, so that it can be removed.

Segments leave a log oldest first, because a younger segment may hold the record that voids a record
in an older one. So one idle group could keep every segment after its last record. To prevent that,
once a log takes about twice the bytes that are needed, the needed records of its oldest segment are
written again at the end of the log.

At that point at least a third of the log is garbage. So at most two bytes are copied for each byte
of garbage, and a log without new garbage is not copied again.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from rafter_core.log_event import LogEvent
from rafter_storage.errors import StorageError
from rafter_storage.group_state import GroupLogState, RecordDraft
from rafter_storage.reader import RecordReader
from rafter_storage.record import PREFIX_BYTES

logger = logging.getLogger(f"rafter.{__name__}")

COPY_BYTES_MAX = 256 << 10
"""The approximate bytes copied per job. Kept small, since the event loop reads and encodes them."""

_SLOTS_MAX = 256


class Cleaner:
    """Copies the live records of a log's oldest segment. Owner thread."""

    def __init__(self, reader: RecordReader) -> None:
        self._reader = reader
        # Segments with an unreadable record that is still needed. They stay as they are.
        self._damaged: set[int] = set()

    def is_cleanable(self, sequence: int) -> bool:
        """Whether copying can free the segment."""
        return sequence not in self._damaged

    def drafts(self, sequence: int, states: Iterable[GroupLogState]) -> list[RecordDraft]:
        """Return copies of the next records that are needed of a segment.

        No job may be in flight. The list is empty if nothing is left to copy, or if a record cannot
        be read.
        """
        drafts: list[RecordDraft] = []
        bytes_left = COPY_BYTES_MAX
        for state in states:
            if bytes_left <= 0:
                break
            if state.record_sequence == sequence or state.metadata_sequence == sequence:
                drafts.append(state.metadata_record())
                bytes_left -= PREFIX_BYTES + len(drafts[-1].body)
            for slot in state.index.slots_in(sequence, _SLOTS_MAX):
                if bytes_left <= 0:
                    break
                try:
                    stored = self._reader.read(state.group, sequence, slot.offset, slot.length)
                except StorageError as error:
                    logger.error(LogEvent("damaged segment kept", segment=sequence, error=error))
                    self._damaged.add(sequence)
                    return []
                start = slot.first_index - stored[0].index
                count = slot.last_index - slot.first_index + 1
                drafts.append(state.copy(slot, stored[start : start + count]))
                bytes_left -= slot.length
        return drafts
