"""Sine, cosine and arc sine: fast versions for reads, and deterministic ones for writes.

The C library's results differ in the last digit between versions and processors, which would make
replicas diverge. So writes compute with high-precision integers and round once.
"""

import math
from collections.abc import Callable
from functools import lru_cache
from typing import Final, NamedTuple

_BITS: Final = 128
"""Fractional bits; small angles need this many."""
_ONE: Final = 1 << _BITS


class Trigonometry(NamedTuple):
    """The functions that distances on the Earth need. Angles are in radians."""

    sin: Callable[[float], float]
    cos: Callable[[float], float]
    asin: Callable[[float], float]


def _fixed(value: float) -> int:
    return int(math.ldexp(value, _BITS))


def _rounded(value: int) -> float:
    return math.ldexp(float(value), -_BITS)


def _series(angle: int, term: int, factor: int) -> int:
    """Add up a Taylor series from its first term on, which is not negative.

    Each further term is the last one times -angle² / (factor * (factor + 1)).
    """
    square = (angle * angle) >> _BITS
    total = 0
    while term:
        total += term
        term = ((term * square) >> _BITS) // (factor * (factor + 1))
        total -= term
        factor += 2
        term = ((term * square) >> _BITS) // (factor * (factor + 1))
        factor += 2
    return total


def _sine(angle: int) -> int:
    return _series(angle, angle, 2) if angle >= 0 else -_series(angle, -angle, 2)


def _cosine(angle: int) -> int:
    return _series(angle, _ONE, 1)


def _exact_sin(angle: float) -> float:
    return _rounded(_sine(_fixed(angle)))


@lru_cache(16)
def _exact_cos(angle: float) -> float:
    """Return the cosine. Half of a search's calls are for its centre."""
    return _rounded(_cosine(_fixed(angle)))


def _exact_asin(value: float) -> float:
    guess = math.asin(value)
    if abs(value) == 1.0:
        return guess
    # One Newton step removes any dependence on the initial guess.
    angle = _fixed(guess)
    return _rounded(angle + (_fixed(value) - _sine(angle)) * _ONE // _cosine(angle))


QUICK: Final = Trigonometry(math.sin, math.cos, math.asin)
"""The platform's functions, for reads that only one replica executes."""

SAME_EVERYWHERE: Final = Trigonometry(_exact_sin, _exact_cos, _exact_asin)
"""Correctly rounded on every machine, for logged commands. Angles may be up to 2π."""
