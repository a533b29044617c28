"""Lets other threads run in the midst of compiled code. This module must not be compiled."""

from collections.abc import Callable

rest: Callable[[], None] | None = None
"""Makes a background thread sleep briefly. The process sets it, since the state has no clock."""


def give_way() -> None:
    """Hand the interpreter to a thread that has asked for it, such as that of the event loop.

    Python looks for such a request whenever an interpreted function begins; compiled code does not.
    """
    if rest is not None:
        rest()
