"""Hides the chunks of large values from the garbage collector.

Collections are triggered by the number of containers, not their size. A list of a million elements
has only two thousand, but traversing them would block the event loop for 40 ms.
"""

import ctypes
from typing import Any, Final, TypeVar

Container = TypeVar("Container", bound=list[Any] | tuple[Any, ...] | dict[Any, Any])

_untrack: Final = ctypes.PYFUNCTYPE(None, ctypes.py_object)(
    ("PyObject_GC_UnTrack", ctypes.pythonapi)
)


def untracked(chunk: Container) -> Container:
    """Exclude a container from garbage collection, and return it.

    Reference counting still frees it. Its contents must never refer back to it. Before Python
    3.14, a dict is excluded anyway for as long as it holds no container.
    """
    _untrack(chunk)
    return chunk
