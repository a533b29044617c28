"""Random numbers that are equal on all replicas, seeded with the index of a log entry.

Some writes, such as SPOP, make random choices. Their seed derives from the log entry and the number
of earlier random commands in it.
"""

from collections.abc import Callable
from typing import Final

from librt.strings import read_u32_be
from xxhash import xxh3_64_digest

_SEED_MASK: Final = (1 << 64) - 1
_digest: Final[Callable[[bytes, int], bytes]] = xxh3_64_digest


class SeededRandom:
    """Numbers for one command. The same seed gives the same numbers."""

    __slots__ = ("_drawn", "_seed")

    def __init__(self, seed: int) -> None:
        self._seed = seed & _SEED_MASK
        self._drawn = 0

    def below(self, limit: int) -> int:
        """Return a uniformly distributed integer from 0 to limit - 1."""
        self._drawn += 1
        data = _digest(b"%d" % self._drawn, self._seed)
        # The remainder of its 64 bits, by halves that fit native integers.
        high: int = int(read_u32_be(data, 0)) % limit
        return ((high << 32) + int(read_u32_be(data, 4))) % limit
