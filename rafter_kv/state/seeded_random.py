"""Random numbers that are equal on all replicas, seeded with the index of a log entry.

Some commands choose at random and change the state, such as SPOP. What they draw follows from the
entry that they are in and from how many commands before them have drawn.
"""

from typing import Final

from xxhash import xxh3_64_intdigest

_SEED_MASK: Final = (1 << 64) - 1


class SeededRandom:
    """Numbers for one command. The same seed gives the same numbers."""

    __slots__ = ("_drawn", "_seed")

    def __init__(self, seed: int) -> None:
        self._seed = seed & _SEED_MASK
        self._drawn = 0

    def below(self, limit: int) -> int:
        """Return a uniformly distributed integer from 0 to limit - 1."""
        self._drawn += 1
        return xxh3_64_intdigest(b"%d" % self._drawn, seed=self._seed) % limit
