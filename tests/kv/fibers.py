"""Runs functions in fibers, without an event loop."""

from collections.abc import Callable
from typing import TypeVar

from rafter_kv.server.script_effects.fiber import Fiber

T = TypeVar("T")


def run_in(fiber: Fiber, function: Callable[[], T]) -> T:
    """Run a function that may pause, but does not wait, to its end."""
    results: list[T] = []
    if fiber.begin(lambda: results.append(function())):
        for _ in fiber.rest():
            pass
    return results[0]
