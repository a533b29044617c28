"""Schedules a log's maintenance tasks, and tracks whether the disk is full."""

from __future__ import annotations

import contextlib
import errno
import logging
from collections import deque
from pathlib import Path

from rafter_core.log_event import LogEvent
from rafter_storage.chores import Chore, DumpIndex, PrewriteSpare, RemoveSpare, RetireSegment
from rafter_storage.file_system import FileSystem
from rafter_storage.recovery import SealedIndex
from rafter_storage.segment import spare_number_of

logger = logging.getLogger(f"rafter.{__name__}")

_FULL = (errno.ENOSPC, errno.EDQUOT)


class Housekeeper:
    """Hands out chores one at a time, and keeps the list of spares. Owner thread.

    `is_disk_full` is set when there is no space for a spare, a dump or a segment, and holds until
    there is space again. `is_stalled`: a job waits for space, so no spare may be made.

    On file systems that copy on write, such as btrfs, a write into an allocated segment can find
    the disk full. After such a write the disk counts as full until there is space for two spares.
    """

    def __init__(
        self, files: FileSystem, directory: Path, segment_bytes: int, spares_max: int
    ) -> None:
        self._files = files
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._spares_max = spares_max
        self._spares: list[Path] = []
        self._stale_spares: deque[Path] = deque()
        self.stale_sequence = 0
        """The files of the segments up to this one are being purged, and never used again."""
        self._last_number = 0
        self._retired: deque[tuple[int, int]] = deque()
        self._sealed: deque[SealedIndex] = deque()
        # Chores that were begun and are not done: they failed, or have more steps.
        self._retiring: RetireSegment | None = None
        self._prewriting: PrewriteSpare | None = None
        self._is_paused = False
        self._must_have_space = False
        # The text of the last failure: the chore is tried again each second, and logged once.
        self._last_logged = ""
        self.is_disk_full = False
        self.is_stalled = False

    @property
    def disk_bytes(self) -> int:
        """The bytes that spares and retired segments take on disk."""
        retired_bytes = sum(segment_bytes for _, segment_bytes in self._retired)
        spares = len(self._spares) + len(self._stale_spares)
        if self._prewriting is not None and self._prewriting.is_begun:
            spares += 1
        return retired_bytes + spares * self._segment_bytes

    def find_spares(self) -> None:
        """Take over the spares that an earlier process left; remove those of another size."""
        for name in self._files.names(self._directory):
            number = spare_number_of(name)
            if number is None:
                continue
            self._last_number = max(self._last_number, number)
            path = self._directory / name
            status = self._files.status(path)
            is_usable = status is not None and status.size == self._segment_bytes
            if is_usable and len(self._spares) < self._spares_max:
                self._spares.append(path)
            else:
                self._files.unlink(path)

    @property
    def is_busy(self) -> bool:
        """Whether a file is being removed, or is becoming a spare and has not just failed to."""
        return (self._prewriting is not None and not self._is_paused) or self._retiring is not None

    def keep_spares(self, count: int) -> None:
        """Keep this many spares from now on. Do not lower the number while `is_busy`."""
        self._spares_max = count
        self._remove_spares(count)
        if not count:
            self._prewriting = None  # its failure has removed the file
            self._must_have_space = False
            self.is_disk_full = self.is_stalled

    def _remove_spares(self, kept: int) -> None:
        while len(self._spares) > kept:
            with contextlib.suppress(OSError):
                self._files.unlink(self._spares.pop())

    def begin_purge(self, sequence: int) -> None:
        """Replace the spares by new files, and recycle no segment up to this one."""
        self.stale_sequence = sequence
        self._stale_spares.extend(self._spares)
        self._spares.clear()

    @property
    def can_roll(self) -> bool:
        """Whether a new segment can begin without waiting for disk space."""
        return not self.is_disk_full and (bool(self._spares) or not self._spares_max)

    def take_spare(self) -> Path | None:
        """Return a spare, which then belongs to the caller; None if there is none."""
        return self._spares.pop() if self._spares else None

    def return_spare(self, spare: Path) -> None:
        """Take back a spare that was not needed."""
        self._spares.append(spare)

    def retire(self, sequence: int, segment_bytes: int) -> None:
        """Plan to retire a segment, which a durable MARK has excluded and which nothing reads."""
        self._retired.append((sequence, segment_bytes))
        if self._sealed:
            kept = [sealed for sealed in self._sealed if sealed.header.sequence != sequence]
            self._sealed = deque(kept)

    def seal(self, sealed: SealedIndex) -> None:
        """Plan to dump the index of a sealed segment."""
        self._sealed.append(sealed)

    def chore(self) -> Chore | None:
        """Return the next step, None if there is nothing to do, or not now."""
        if self._is_paused:
            return None
        if self._retiring is not None:
            return self._retiring
        if self._stale_spares:
            return RemoveSpare(self._files, self._stale_spares[0])
        if self._retired:
            sequence, segment_bytes = self._retired[0]
            is_spare = (
                segment_bytes == self._segment_bytes
                and len(self._spares) < self._spares_max
                and sequence > self.stale_sequence
                and self._prewriting is None
                and not self.is_disk_full
            )
            number = self._next_number() if is_spare else None
            self._retiring = RetireSegment(self._files, self._directory, sequence, number)
            return self._retiring
        if self._sealed:
            return DumpIndex(self._files, self._directory, self._sealed[0])
        if self.is_stalled:
            return None
        if self._prewriting is None and len(self._spares) < self._spares_max:
            number = self._next_number()
            free_bytes = self._segment_bytes if self._must_have_space else 0
            self._prewriting = PrewriteSpare(
                self._files, self._directory, number, self._segment_bytes, free_bytes
            )
        return self._prewriting

    def note_space(self) -> None:
        """Record that there was space for a segment, or for the write that waited."""
        self.is_stalled = False
        self.is_disk_full = self._must_have_space

    def complete(self, chore: Chore, error: Exception | None) -> None:
        """Record that a step has run. After an error, tasks are suspended until `resume`."""
        if error is not None:
            self._is_paused = True
            if isinstance(error, OSError) and error.errno in _FULL:
                # Not logged here: the shard reads `is_disk_full`, and logs the change.
                self.is_disk_full = True
                return
            if str(error) != self._last_logged:
                self._last_logged = str(error)
                logger.warning(
                    LogEvent("housekeeping failed", directory=self._directory, error=error)
                )
            return
        if not isinstance(chore, PrewriteSpare) or chore.is_done:
            self._last_logged = ""
        if isinstance(chore, RetireSegment):
            self._retired.popleft()
            self._retiring = None
            if chore.spare is not None and chore.sequence > self.stale_sequence:
                self._spares.append(chore.spare)
            elif chore.spare is not None:
                self._stale_spares.append(chore.spare)
        elif isinstance(chore, RemoveSpare):
            self._stale_spares.popleft()
        elif isinstance(chore, DumpIndex):
            if self._sealed and self._sealed[0] is chore.sealed:
                self._sealed.popleft()
        elif isinstance(chore, PrewriteSpare) and chore.is_done:
            self._spares.append(chore.spare)
            self._prewriting = None
            self.is_disk_full = self._must_have_space = False
        if len(self._spares) >= self._spares_max and not self.is_stalled:
            # No further spare will be made, which would show that there is space again.
            self.is_disk_full = self._must_have_space

    def note_no_space_to_write(self) -> None:
        """Record that there was no space for a write into an existing segment.

        Removes all spare files to free space. No maintenance task may be running.
        """
        self.note_no_space_for_segment(0)
        self._must_have_space = self._spares_max > 0

    def note_no_space_for_segment(self, segment_bytes: int) -> Path | None:
        """Record that there was no space for the segment of a job; return a spare if one fits.

        Otherwise all spares are removed, including an unfinished one. No task may be running.
        """
        self.is_disk_full = True
        self.is_stalled = True
        if self._spares and segment_bytes == self._segment_bytes:
            return self._spares.pop()
        self._remove_spares(0)
        if self._prewriting is not None:
            self._prewriting.give_up()
            self._prewriting = None
        return None

    def resume(self) -> None:
        """Hand out chores again after an error. Called about once a second."""
        self._is_paused = False

    def _next_number(self) -> int:
        self._last_number += 1
        return self._last_number
