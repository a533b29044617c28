"""Collects what a test leaves behind while that test still runs."""

import gc
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rafter_kv.data.state.keyspace import KeySpace


def freeze_survivors() -> None:
    """Collect garbage, and exempt all live objects from later collections."""
    gc.collect()
    gc.freeze()


@contextmanager
def collected() -> Iterator[None]:
    """Collect, at its end, the garbage that the block made.

    An unclosed socket or file then warns in the test at fault. Objects that are alive before the
    block are frozen, so that the collector does not scan them again.
    """
    freeze_survivors()
    yield
    gc.collect()


@contextmanager
def uncollected() -> Iterator[None]:
    """Like `collected`, with the collector disabled until the end, as for a shard's old objects."""
    with collected():
        gc.disable()
        try:
            yield
        finally:
            gc.enable()


def key_spaces() -> int:
    """Count the key spaces that were made within `uncollected`, and are not freed."""
    return sum(type(each) is KeySpace for each in gc.get_objects())


def raises_without_a_cycle(call: Callable[[], object], text: str) -> bool:
    """Return whether a call raises an error with a text, which is freed without a collection."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        try:
            call()
        except Exception as error:
            if text not in str(error):
                raise
            raised = weakref.ref(error)
        else:
            return False
        return raised() is None
    finally:
        if was_enabled:
            gc.enable()
