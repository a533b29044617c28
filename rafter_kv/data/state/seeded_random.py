"""Random numbers that are equal on all replicas, seeded with the index of a log entry.

Some writes, such as SPOP, make random choices. Their seed derives from the log entry and the number
of earlier random commands in it.
"""

from collections.abc import Callable
from typing import Final

from xxhash import xxh3_64_intdigest

_SEED_MASK: Final = (1 << 64) - 1
_digest: Final[Callable[[bytes, int], int]] = xxh3_64_intdigest


class SeededRandom:
    """Numbers for one command. The same seed gives the same numbers."""

    __slots__ = ("_drawn", "_seed")

    def __init__(self, seed: int) -> None:
        self._seed = seed & _SEED_MASK
        self._drawn = 0

    def below(self, limit: int) -> int:
        """Return a uniformly distributed integer from 0 to limit - 1."""
        self._drawn += 1
        return _digest(b"%d" % self._drawn, self._seed) % limit
