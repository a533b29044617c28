"""A tournament tree: the exact minimum of a sequence of deadlines, without an object for each."""

from librt.vecs import vec
from mypy_extensions import i64

from rafter_kv.data.state.table.records import NEVER


class MinTree:
    """Deadlines by index, NEVER by default. A change takes logarithmic time at worst."""

    __slots__ = ("_nodes", "_width", "minimum")

    def __init__(self) -> None:
        self.minimum = NEVER
        # Node n has the children 2n and 2n + 1, and the leaves begin at `_width`.
        self._width: i64 = 0
        self._nodes = vec[i64]()

    def get(self, index: i64) -> int:
        """Return the deadline at an index."""
        if index >= self._width:
            return NEVER
        return self._nodes[self._width + index]

    def set(self, index: i64, deadline_ms: i64) -> None:
        """Set the deadline at an index."""
        if deadline_ms == self.get(index):
            return
        if index >= self._width:
            self._resize(1 << int(index).bit_length())
        nodes, node = self._nodes, self._width + index
        nodes[node] = deadline_ms
        while node > 1:
            deadline_ms = min(deadline_ms, nodes[node ^ 1])
            node >>= 1
            if nodes[node] == deadline_ms:
                return
            nodes[node] = deadline_ms
        self.minimum = deadline_ms

    def shrink(self, length: int) -> None:
        """Free memory, given that all deadlines from index `length` on are NEVER."""
        if 4 * length <= self._width:
            self._resize(self._width // 2)

    def relocate(self) -> None:
        """Move the tree in memory."""
        if self._width:
            self._nodes = self._nodes[:]

    def earliest(self, count_max: int) -> list[int]:
        """Return the lowest indexes that hold the minimum, up to `count_max`; none for NEVER."""
        found: list[int] = []
        pending = [1] if self.minimum < NEVER else []
        while pending and len(found) < count_max:
            node = pending.pop()
            if self._nodes[node] != self.minimum:
                continue
            if node >= self._width:
                found.append(node - self._width)
            else:
                pending.append(2 * node + 1)
                pending.append(2 * node)
        return found

    def _resize(self, width: i64) -> None:
        nodes = vec[i64]([NEVER] * (2 * width))
        old, new = self._width, width
        while new:
            count = min(old, new)
            for at in range(count):
                nodes[new + at] = self._nodes[old + at]
            nodes[new] = nodes[new] if count else self.minimum
            old, new = old // 2, new // 2
        self._nodes, self._width = nodes, width
