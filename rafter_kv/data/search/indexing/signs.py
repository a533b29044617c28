"""Sign bits: a lower bound of each vector's distance to a query, from 32 bytes of reading.

For each of `DIRECTIONS` Gaussian directions, a bit tells whether a vector, seen from a center,
points along it or against it. A query picks the `COMPARED` directions in which it reaches farthest,
and counts in how many a vector disagrees. The distribution of that count depends only on the angle
between the two, so a high count makes a small angle implausible.

A bound is wrong with a probability of at most `RISK`, for any vectors that were chosen without
regard to the directions. Unsuitable data or a poor center only make the bounds loose.
"""

from __future__ import annotations

import math
from statistics import NormalDist
from typing import Final

import numpy as np
from numpy.random import default_rng

from rafter_kv.data.search.indexing.arrays import Array

DIRECTIONS: Final = 1024
DIRECTIONS_PER_STEP: Final = 64
COMPARED: Final = 255
RISK: Final = 1e-6
ROW_BYTES: Final = DIRECTIONS // 8 + 8

_ANGLES: Final = 256
_TINY: Final = 1e-24
"""Smaller squares may have underflowed."""


def directions_from(first: int, dimensions: int) -> Array:
    """Return the next `DIRECTIONS_PER_STEP` directions."""
    rng = default_rng([*b"signs", first])  # no seed with which a user would generate vectors
    return rng.standard_normal((DIRECTIONS_PER_STEP, dimensions), np.float32)


def cosine_limits(risk: float) -> Array:
    """Return a cosine for each count of disagreements. The true one is greater with this risk.

    The compared directions are a random share of the normal distribution's tails, about a quarter.
    For a given share the count is binomial, so this sums binomials over the likely shares.
    """
    normal, counts = NormalDist(), np.arange(COMPARED + 1)
    angles = np.linspace(0, np.pi, _ANGLES, endpoint=False)
    reaches = [-normal.inv_cdf((at + 0.5) / DIRECTIONS / 2) for at in range(DIRECTIONS // 3)]
    points = np.linspace(-7, 7, 1401)
    disagrees = np.interp(
        np.outer(reaches, -1 / np.tan(angles[1:])), points, [*map(normal.cdf, points.tolist())]
    )
    ways = np.array([math.log(math.comb(COMPARED, count)) for count in counts.tolist()])
    chances = np.zeros((_ANGLES - 1, len(counts)))
    for end in range(DIRECTIONS // 5, len(reaches), 16):
        share, each = end / DIRECTIONS, disagrees[:end].mean(axis=0)[:, None]
        density = share**COMPARED * (1 - share) ** (DIRECTIONS - COMPARED - 1)
        logs = ways + counts * np.log(each) + (COMPARED - counts) * np.log1p(-each)
        chances += density * np.exp(np.maximum(logs, -50))
    at_least = chances[:, ::-1].cumsum(axis=1)[:, ::-1]
    implausible = (at_least <= risk * at_least[:, :1]).sum(axis=0)
    limits: Array = np.cos(angles[implausible]).astype(np.float32)
    return limits


_COSINES: Final = cosine_limits(RISK)


def count_bits(lines: Array) -> Array:
    """Return how many of 2**n - 1 lines of words have each bit set. Overwrites the lines.

    Half of the lines are binary numbers of one digit. Each round adds the numbers in pairs, with
    one of the other lines as the first carry.
    """
    size = len(lines) // 2 + 1
    digits = [lines[size - 1 :]]
    while size > 1:
        size //= 2
        carry, sums = lines[size - 1 : 2 * size - 1], []
        for digit in digits:
            left, right = digit[:size], digit[size:]
            right ^= left
            left ^= carry
            carry ^= right  # the sum
            left |= right  # whether the three differ
            left ^= carry  # the next carry
            sums.append(carry)
            carry = left
        digits = [*sums, carry]
    counts = np.zeros(64 * lines.shape[1], np.uint8)
    for digit in reversed(digits):
        counts += counts
        counts |= np.unpackbits(digit.view(np.uint8))
    return counts


class SignBlock:
    """The signs of consecutive rows around one center. For COSINE, pass only unit vectors.

    `margin` is the relative rounding error of a product of two vectors.
    """

    def __init__(self, directions: Array, center: Array, metric: bytes, margin: float) -> None:
        self.center = center
        self._directions, self._metric, self._margin = directions, metric, margin
        self._center_reaches = directions @ center
        self._bits = np.zeros((DIRECTIONS, 0), np.uint8)
        """A line for each direction, so that a query reads only the compared ones."""
        self._lengths = np.zeros(0, np.float32)
        """The distance of each row from the center; NaN if it has no signs."""
        self._terms = np.zeros(0, np.float32)
        """For L2, the square of that. Otherwise, the product of its offset and the center."""

    @property
    def capacity(self) -> int:
        """The number of rows."""
        return len(self._lengths)

    def resize(self, capacity: int) -> None:
        """Cut off rows, or add some without signs. The capacity is a multiple of 64."""
        added = max(0, capacity - self.capacity)
        self._bits = np.pad(self._bits[:, : capacity // 8], ((0, 0), (0, added // 8)))
        self._lengths = np.pad(self._lengths[:capacity], (0, added), constant_values=np.nan)
        self._terms = np.pad(self._terms[:capacity], (0, added))

    def forget(self, row: int) -> None:
        """Discard the signs of a row, if it has any."""
        self._lengths[row : row + 1] = np.nan

    def sign(self, rows: Array, vectors: Array) -> None:
        """Store the signs of distinct rows."""
        offsets = (vectors - self.center).astype(np.float32, copy=False)
        signs = (offsets @ self._directions.T > 0).view(np.uint8)
        columns, places = np.unique(rows // 8, return_inverse=True)
        octets = self._bits.take(columns, 1).T.copy()
        for position in range(8):
            bit, some = np.uint8(0x80 >> position), np.flatnonzero(rows % 8 == position)
            octets[places[some]] = (octets[places[some]] & ~bit) | (signs[some] * bit)
        self._bits[:, columns] = octets.T
        squares = np.einsum("ij,ij->i", offsets, offsets)
        self._lengths[rows] = np.sqrt(squares)
        self._terms[rows] = squares if self._metric == b"L2" else offsets @ self.center

    def lower_bounds(self, query: Array, reaches: Array) -> Array:
        """Return a bound for each row; NaN if it has no signs. `reaches` is directions @ query."""
        center, margin = self.center, self._margin
        center_square, norm = float(center @ center), math.sqrt(query @ query)
        along = float(center @ query)
        # The query is `share` times the center, and an offset. Only that part is estimated.
        share = 1.0 if self._metric == b"L2" else along / max(center_square, _TINY)
        offset = (query - share * center).astype(np.float32, copy=False)
        length = math.sqrt(offset @ offset)
        if length > norm / 64:
            reaches = reaches - share * self._center_reaches
        else:  # that difference would lose too many digits
            reaches = self._directions @ offset
        if self._metric == b"L2":
            factors, weight = _COSINES * (-2 * length), 1 - margin
            constant = weight * length * length - _TINY
        else:
            factors, weight = _COSINES * -length - margin * norm, -share
            constant = 1 - along - margin * (1 + norm * math.sqrt(center_square))
        bounds: Array = factors.take(self._disagreements(reaches), mode="wrap")
        bounds *= self._lengths
        bounds += weight * self._terms
        bounds += constant
        return bounds

    def _disagreements(self, reaches: Array) -> Array:
        compared = np.abs(reaches).argpartition(-COMPARED)[-COMPARED:]
        is_positive = reaches[compared] > 0
        positive = compared[is_positive]
        order = np.concatenate([positive, compared[~is_positive]])
        lines = self._bits.take(order, 0).view(np.uint64)
        np.invert(lines[: len(positive)], out=lines[: len(positive)])
        return count_bits(lines)
