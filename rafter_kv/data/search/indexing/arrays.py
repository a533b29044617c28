"""Converts between the bitmaps and the arrays of document numbers."""

from __future__ import annotations

from array import array
from typing import Any, Final, TypeAlias

import numpy as np
from numpy.typing import NDArray
from pyroaring import BitMap

Array: TypeAlias = NDArray[Any]

ELEMENTS_PER_STEP: Final = 256
"""Elements that one step of `rafter_kv.costs` handles in a numpy operation."""
CALL_COST: Final = 4
SPAN: Final = 1 << 16
"""The documents whose numbers are handled between two yields."""


def as_array(documents: BitMap) -> Array:
    """Return the numbers in ascending order."""
    return np.frombuffer(documents.to_array(), np.uint32).astype(np.intp)


def as_bitmap(numbers: Array) -> BitMap:
    """Return a set of numbers."""
    return BitMap(array("I", numbers.astype(np.uint32).tobytes()), optimize=False)


def spans_of(numbers: Array) -> list[Array]:
    """Divide an array into parts that are worth one yield each."""
    return [numbers[begin : begin + SPAN] for begin in range(0, len(numbers), SPAN)]


def cost_of(elements: int) -> int:
    """Return the cost of an operation on so many elements."""
    return CALL_COST + elements // ELEMENTS_PER_STEP


def grown(values: Array, length: int) -> Array:
    """Return a copy of an array with more rows, which are zero."""
    larger = np.zeros((length, *values.shape[1:]), values.dtype)
    larger[: len(values)] = values
    return larger
