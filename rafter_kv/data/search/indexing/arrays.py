"""Converts between the bitmaps, the arrays and the native vectors of document numbers.

A call of numpy costs as much as hundreds of steps of a compiled loop, so simple work uses vectors.
"""

from __future__ import annotations

import math
from array import array
from typing import Any, Final, TypeAlias

import numpy as np
from librt.vecs import vec
from mypy_extensions import i64, u32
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


def as_numbers(documents: BitMap) -> vec[u32]:
    """Return the numbers in ascending order."""
    if len(documents) == 1:  # as for most words, and `to_array` is slow
        return vec[u32]([documents.min()])
    return vec[u32](documents.to_array())


def bitmap_of(numbers: vec[u32]) -> BitMap:
    """Return a set of numbers."""
    return BitMap(array("I", bytes(numbers)), optimize=False)


def array_of(numbers: vec[u32]) -> Array:
    """Return the numbers as an index of arrays."""
    return np.array(numbers, np.intp)


def zeros(count: i64) -> vec[float]:
    """Return a vector of so many zeros."""
    return vec[float]([0.0] * count)


def common(some: BitMap, others: BitMap) -> BitMap:
    """Return the intersection; `some` itself if that is equal, since a new bitmap takes long."""
    return some if some is others or some <= others else some & others


def place_of(numbers: vec[u32], number: i64, begin: i64) -> i64:
    """Return the first position from `begin` on at which ascending numbers reach one."""
    end = len(numbers)
    while begin < end:
        middle = (begin + end) >> 1
        if i64(numbers[middle]) < number:
            begin = middle + 1
        else:
            end = middle
    return begin


def cosine_distances(products: Array, squares: Array, query_square: float) -> Array:
    """Return distances from the products of vectors with a query, and with themselves."""
    distances, lengths = vec[float](products), vec[float](squares)
    for at in range(len(distances)):
        scale = math.sqrt(lengths[at] * query_square)
        cosine = distances[at] / scale if scale > 0 else 0.0
        distances[at] = math.inf if math.isnan(cosine) else 1 - min(max(cosine, -1.0), 1.0)
    return np.array(distances)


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
