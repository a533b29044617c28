"""Waiting for conditions with a deadline, without sleeping through them."""

from __future__ import annotations

import asyncio
import select
import time
from collections.abc import Callable
from functools import partial
from typing import Protocol, TypeVar

Value = TypeVar("Value")

DEADLINE_SECONDS = 30.0


class HasFileno(Protocol):
    """A socket or file."""

    def fileno(self) -> int: ...


def wait_readable(descriptor: int | HasFileno, seconds: float = DEADLINE_SECONDS) -> None:
    """Wait until a descriptor is readable; fail at the deadline."""
    readable, _, _ = select.select([descriptor], [], [], seconds)
    assert readable, f"nothing to read within {seconds} s"


def wait_for(
    condition: Callable[[], Value | None],
    what: str = "the condition holds",
    seconds: float = DEADLINE_SECONDS,
) -> Value:
    """Poll until `condition` returns something true, and return that; fail after the deadline.

    It rests for twenty times as long as asking took, but 2 to 100 ms: the nodes need CPU too.
    """
    deadline = time.monotonic() + seconds
    while True:
        asked = time.monotonic()
        value = condition()
        if value:
            return value
        now = time.monotonic()
        if now > deadline:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(min(max(0.002, 20 * (now - asked)), 0.1))


async def until(condition: Callable[[], Value], pause_seconds: float = 0.001) -> Value:
    """Do as `wait_for` on an event loop."""
    async with asyncio.timeout(2 * DEADLINE_SECONDS):
        while True:
            if value := condition():
                return value
            await asyncio.sleep(pause_seconds)


eventually = partial(until, pause_seconds=0)
"""Checks in every loop iteration, for states that pass quickly."""
