"""A background thread that interrupts running scripts every few milliseconds.

Counting instructions does not bound the time between two ticks: one instruction can compare or
concatenate strings of many megabytes. Lua runs without the GIL, so another thread can step in.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from resource import RUSAGE_SELF, RUSAGE_THREAD, getrusage
from threading import Lock, Thread
from typing import Final

LATE_SECONDS: Final = 0.008
"""A tick is late after this much CPU time."""
_INTERVAL_SECONDS: Final = 0.005
_FIRST_INTERVAL_SECONDS: Final = 0.015
"""After a round that found no script. Each round takes the GIL from the event loop."""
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
    """Calls `interrupt`, which returns whether a script is running, until none starts.

    The thread ends when it is idle, and before a fork.
    """

    def __init__(self, interrupt: Callable[[], bool]) -> None:
        self._interrupt = interrupt
        self._is_wanted = False
        self._lock = Lock()
        self._stopping = Lock()  # released to stop; waiting for an Event costs much more
        self._stopping.acquire()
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
            self._stopping.release()
            thread.join()
            self._stopping.acquire(blocking=False)
        self._thread = None
        self._is_wanted = False

    def _work(self) -> None:
        idle_rounds, seconds = 0, _INTERVAL_SECONDS
        while not self._stopping.acquire(True, seconds):
            with self._lock:
                was_wanted, self._is_wanted = self._is_wanted, False
                is_running = self._interrupt()
                seconds = _INTERVAL_SECONDS if is_running else _FIRST_INTERVAL_SECONDS
                idle_rounds = 0 if is_running or was_wanted else idle_rounds + 1
                if idle_rounds > _IDLE_ROUNDS_MAX:
                    self._thread = None
                    return
