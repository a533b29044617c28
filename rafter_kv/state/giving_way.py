"""Lets other threads run in the midst of compiled code. This module must not be compiled."""

import time

WORK_SECONDS = 0.0005


def give_way() -> None:
    """Hand the interpreter to a thread that has asked for it, such as that of the event loop.

    Python looks for such a request whenever an interpreted function begins; compiled code does not.
    """


class Rests:
    """Lets a thread rest during one long piece of work.

    While the thread is busy, the loop waits for the interpreter after each of its system calls.
    """

    def __init__(self) -> None:
        self._busy_since = time.perf_counter()

    def give_way(self) -> None:
        """Do as `give_way`, and sleep for WORK_SECONDS after as much work."""
        if time.perf_counter() - self._busy_since >= WORK_SECONDS:
            time.sleep(WORK_SECONDS)
            self._busy_since = time.perf_counter()
