"""Checks one replica of `rafterd.objects`: which calls raise against its past, and its digests."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Generator
from typing import Any, Final, NamedTuple

from rafter_core.log_event import LogEvent
from rafterd.library.api.observer import MachineObserver
from rafterd.library.api.result_file import Mark, ResultFile

logger = logging.getLogger(f"rafter.{__name__}")

SLICE_SECONDS: Final = 0.002


class Verifier:
    """Follows the entries of an `ObjectMachine`, on the thread that applies them.

    `on_calls()` hears of entries with commands, and `on_compare(index, hash)` of comparisons.
    """

    def __init__(
        self,
        group: int,
        machine: Any,  # noqa: ANN401 - a layer above
        file: ResultFile,
        on_calls: Callable[[], object],
        on_compare: Callable[[int, int], object],
    ) -> None:
        self.machine = machine
        self.expected = file.read(group)
        """What this replica has given before its start, until the log has been applied so far."""
        self.commands_index = 0
        """The last entry with commands."""
        self.raised_index = 0
        """The last entry with an undeclared exception, among those whose results are compared."""
        self.restored_index = 0
        self.is_compared = True
        """Whether the log has a comparison after the last result."""
        self._group = group
        self._file = file
        self._on_calls = on_calls
        self._on_compare = on_compare
        self._results: int | None = 0
        self._is_recording = True

    def applied(self, index: int, timestamp_ms: int, error_index: int) -> None:
        """Check or record the results after an entry with commands. Raises ProgramRefused."""
        if (expected := self.expected) and index >= expected.entry:
            if (index, timestamp_ms) == expected[:2]:
                self.machine.require_results(expected.results)
            self.expected = None
        results = self.machine.results()
        if results not in (None, self._results):
            self._results, self.is_compared = results, False
            if self.expected is None and self._is_recording:
                self._file.write(self._group, Mark(index, timestamp_ms, results))
        if results is not None and error_index == index:
            self.raised_index = index
        self.commands_index = index
        self._on_calls()

    def wants_snapshots(self) -> bool:
        """Tell whether a snapshot would keep calls from running again, and they are checked."""
        return self.expected is None and self.machine.wants_snapshot()

    def compare(self, index: int) -> None:
        """Report the hash of the results so far."""
        self.is_compared = True
        if self.expected is None and (results := self.machine.results()) is not None:
            self._on_compare(index, results)

    def restored(self, index: int) -> None:
        """Continue after a snapshot."""
        self.restored_index, self._results = index, self.machine.results()
        if self.expected and index >= self.expected.entry:
            self.expected = None

    def limit_to(self, last_index: int) -> None:
        """Drop a mark beyond the end of the log, such as that of a discarded replica."""
        if (expected := self.expected) and expected.entry > last_index:
            self._file.write(self._group, Mark())
            self.expected = None

    def retract(self) -> None:
        """Let the next start give other results, since the majority has."""
        self._is_recording = False
        self._file.write(self._group, Mark())


class _Job(NamedTuple):
    work: Generator[None, None, int]
    done: Callable[[int], object]


class Digests:
    """Hashes frozen states in slices on the loop. Of those that have to wait, it keeps the last."""

    def __init__(self, group: int, observer: MachineObserver) -> None:
        self.is_closed = False
        self._group = group
        self._observer = observer
        self._jobs: list[_Job] = []

    def add(self, work: Generator[None, None, int], done: Callable[[int], object]) -> None:
        """Pass the result of `work` to `done`. Any thread may call it."""
        self._observer.call_soon(self._add, _Job(work, done))

    def _add(self, job: _Job) -> None:
        self._jobs[1:] = [job]
        if len(self._jobs) == 1:
            self._continue()

    def _continue(self) -> None:
        if self.is_closed:
            self._jobs.clear()
            return
        end_seconds = time.perf_counter() + SLICE_SECONDS
        try:
            next(self._jobs[0].work)
            while time.perf_counter() < end_seconds:
                next(self._jobs[0].work)
        except StopIteration as end:
            self._jobs.pop(0).done(end.value)
        except Exception:
            logger.exception(LogEvent("digest not computed", group=self._group))
            del self._jobs[0]
        if self._jobs:
            self._observer.call_soon(self._continue)
