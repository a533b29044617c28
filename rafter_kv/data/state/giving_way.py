"""Lets other threads run in the midst of compiled code. This module must not be compiled."""

from collections.abc import Callable

rest: Callable[[], None] | None = None
"""Makes a background thread sleep briefly. The process sets it, since the state has no clock."""


def give_way() -> None:
    """Yield the GIL to a waiting thread, such as the event loop's.

    Python checks for waiting threads on entry to an interpreted function; compiled code does not.
    """
    if rest is not None:
        rest()
