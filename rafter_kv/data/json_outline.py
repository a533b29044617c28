"""What a replica remembers of a long document, so that a scan need not read most of it again.

An outline only saves time. Replicas have different ones, so no result and no `Budget` may depend
on it, and it is not part of a document's size. It takes less than 2 % of the text's length.
"""

from __future__ import annotations

from typing import Final, final

from librt.vecs import append, extend, vec
from mypy_extensions import i64

OUTLINED_BYTES_MIN: Final = 8 << 10
BLOCK_BYTES: Final = 2 << 10
"""Every block but the last has at least half this length, and each has less than twice."""
UNKNOWN: Final = -1


@final
class Outline:
    """Divides a text into blocks. A `Cursor` stores the summary of each block that it crosses.

    A summary depends only on the bytes of its block, so it holds wherever an edit moves these.
    """

    __slots__ = ("bounds", "summaries")

    def __init__(self, text_bytes: int = 0) -> None:
        self.bounds = vec[i64]([0])
        """Where each block begins, and where the last one ends."""
        self.summaries = vec[i64]()
        self.extend(text_bytes)

    def block_at(self, at: i64) -> i64:
        """Return the number of the block that has a position."""
        bounds = self.bounds
        low: i64 = 0
        high: i64 = len(bounds) - 1
        while high - low > 1:
            middle = (low + high) >> 1
            if bounds[middle] <= at:
                low = middle
            else:
                high = middle
        return low

    def extend(self, end: i64) -> None:
        """Add blocks without summaries, up to a position."""
        at = self.bounds[len(self.summaries)]
        while at < end:
            at = at + BLOCK_BYTES if end - at >= 2 * BLOCK_BYTES else end
            self._add(at, UNKNOWN)

    def adopt(self, other: Outline, begin: i64, end: i64, shift: i64) -> None:
        """Add the blocks of another text from `begin` to `end`, which have moved by `shift`."""
        bounds, first, last = other.bounds, other.block_at(begin), other.block_at(end)
        if bounds[last + 1] <= end:
            last += 1
        while first < last:
            gap = bounds[first] + shift - self.bounds[len(self.summaries)]
            if bounds[first] >= begin and (gap == 0 or gap >= BLOCK_BYTES // 2):
                break
            first += 1
        if first >= last:
            return
        self.extend(bounds[first] + shift)
        moved = bounds[first + 1 : last + 1]
        for at in range(len(moved)):
            moved[at] += shift
        self.bounds = extend(self.bounds, moved)
        self.summaries = extend(self.summaries, other.summaries[first:last])

    def _add(self, end: i64, summary: i64) -> None:
        self.bounds = append(self.bounds, end)
        self.summaries = append(self.summaries, summary)
