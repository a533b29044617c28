"""Collects what a test leaves behind while that test still runs."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

from rafter_kv.state.keyspace import KeySpace


@contextmanager
def collected() -> Iterator[None]:
    """Collect, at its end, the garbage that the block made.

    A socket or file that was not closed warns when it is collected: so in the test at fault. What
    was there before is set aside meanwhile; to look through it all, late in a run of all tests,
    would take longer than most tests do.
    """
    gc.freeze()
    try:
        yield
        gc.collect()
    finally:
        gc.unfreeze()


@contextmanager
def uncollected() -> Iterator[None]:
    """Do as `collected`, and collect nothing before the end: as a shard does with what is old."""
    with collected():
        gc.disable()
        try:
            yield
        finally:
            gc.enable()


def key_spaces() -> int:
    """Count the key spaces that were made within `uncollected`, and are not freed."""
    return sum(type(each) is KeySpace for each in gc.get_objects())
