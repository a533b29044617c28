"""Cleans up after work that may be dropped while it is suspended.

This module must stay interpreted: a compiled generator that is freed does not run its `finally`.
"""

from collections.abc import Callable
from typing import TypeVar

from rafter_core.slices import Incremental

Value = TypeVar("Value")


def ending_with(work: Incremental[Value], end: Callable[[], None]) -> Incremental[Value]:
    """Do work, and call `end` once it has returned or failed, or is closed or freed."""
    try:
        return (yield from work)
    finally:
        end()
