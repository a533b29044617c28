"""A background thread that interrupts running scripts at fixed intervals.

Counting instructions does not bound the time between two ticks: one instruction can compare or
concatenate strings of many megabytes. Lua runs without the GIL, so another thread can step in.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from resource import RUSAGE_SELF, RUSAGE_THREAD, getrusage
from threading import Event, Lock, Thread
from typing import Final

LATE_SECONDS: Final = 0.008
"""A tick is late after this much CPU time."""
_INTERVAL_SECONDS: Final = 0.005
_IDLE_ROUNDS_MAX: Final = 10


def thread_seconds() -> float:
    """Return the CPU time of the calling thread."""
    usage = getrusage(RUSAGE_THREAD)
    return usage.ru_utime + usage.ru_stime


def process_seconds() -> float:
    """Return the CPU time of the process."""
    usage = getrusage(RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


class Ticker:
    """Calls `interrupt`, which returns whether a script is running, until there is none.

    The thread ends when it is idle, and before a fork.
    """

    def __init__(self, interrupt: Callable[[], bool]) -> None:
        self._interrupt = interrupt
        self._is_wanted = False
        self._lock = Lock()
        self._stopping = Event()
        self._thread: Thread | None = None
        os.register_at_fork(before=self.stop)

    def start(self) -> None:
        """Make sure that the thread runs. Call it whenever a script starts or resumes."""
        if self._is_wanted:
            return
        with self._lock:
            self._is_wanted = True
            if self._thread is None:
                thread = Thread(target=self._work, name="script ticker", daemon=True)
                thread.start()
                self._thread = thread

    def stop(self) -> None:
        """End the thread and wait for it."""
        thread = self._thread
        if thread is not None:
            self._stopping.set()
            thread.join()
            self._stopping.clear()
        self._thread = None
        self._is_wanted = False

    def _work(self) -> None:
        idle_rounds = 0
        while not self._stopping.wait(_INTERVAL_SECONDS):
            with self._lock:
                was_wanted, self._is_wanted = self._is_wanted, False
                idle_rounds = 0 if self._interrupt() or was_wanted else idle_rounds + 1
                if idle_rounds > _IDLE_ROUNDS_MAX:
                    self._thread = None
                    return
