"""A long string in blocks, so that overwriting a part copies only one block.

Clients, snapshots and digests see a plain string. This form exists only in memory, from the first
partial write until the value is replaced or used whole.
"""

from __future__ import annotations

from collections.abc import Sized
from typing import Final

from xxhash import xxh3_64

from rafter_kv.data.values.collection import Collection

LONG_BYTES: Final = 32 << 10
"""A string that is longer than this may be kept in blocks."""
BLOCK_BYTES: Final = 16 << 10
_ZEROS: Final = bytes(BLOCK_BYTES)


class LongString(Collection):
    """A string of more than LONG_BYTES. All blocks but the last have BLOCK_BYTES."""

    __slots__ = ("_blocks", "_length")

    def __init__(self, value: bytes = b"") -> None:
        super().__init__()
        self._blocks = [
            value[begin : begin + BLOCK_BYTES] for begin in range(0, len(value), BLOCK_BYTES)
        ]
        self._length = len(value)

    def __len__(self) -> int:
        return self._length

    @property
    def size_bytes(self) -> int:
        return self._length

    def whole(self) -> bytes:
        """Return the string. Copies all of it."""
        return b"".join(self._blocks)

    def part(self, begin: int, end: int) -> bytes:
        """Return the bytes from `begin` up to `end`, or to the end of the string if it is shorter.

        0 <= begin.
        """
        end = min(end, self._length)
        if begin >= end:
            return b""
        first, last = begin // BLOCK_BYTES, (end - 1) // BLOCK_BYTES
        offset = begin - first * BLOCK_BYTES
        if first == last:
            return self._blocks[first][offset : end - first * BLOCK_BYTES]
        return b"".join(
            (
                self._blocks[first][offset:],
                *self._blocks[first + 1 : last],
                self._blocks[last][: end - last * BLOCK_BYTES],
            )
        )

    def block_around(self, begin: int, end: int) -> tuple[bytes, int]:
        """Return bytes that contain `part(begin, end)`, and its offset in them. Seldom copies."""
        number = begin // BLOCK_BYTES
        if number < len(self._blocks) and end <= (number + 1) * BLOCK_BYTES:
            return self._blocks[number], begin - number * BLOCK_BYTES
        return self.part(begin, end), 0

    def write(self, begin: int, patch: bytes) -> None:
        """Overwrite the bytes from `begin` on. A gap before them is filled with zero bytes."""
        if begin > self._length:
            self._fill(begin)
        end = begin + len(patch)
        first = begin // BLOCK_BYTES
        blocks: list[bytes] = []
        done = 0
        for number in range(first, (end + BLOCK_BYTES - 1) // BLOCK_BYTES):
            old = self._blocks[number] if number < len(self._blocks) else b""
            offset = begin + done - number * BLOCK_BYTES
            piece = patch[done : done + BLOCK_BYTES - offset]
            done += len(piece)
            blocks.append(b"".join((old[:offset], piece, old[offset + len(piece) :])))
        self._blocks[first : first + len(blocks)] = blocks
        self._length = max(self._length, end)

    def _fill(self, length: int) -> None:
        """Lengthen it with zero bytes. Whole blocks of them are shared."""
        if self._blocks:
            last = self._blocks.pop()
            room = length - len(self._blocks) * BLOCK_BYTES
            self._blocks.append(last.ljust(min(room, BLOCK_BYTES), b"\0"))
        while (rest := length - len(self._blocks) * BLOCK_BYTES) > 0:
            self._blocks.append(_ZEROS if rest >= BLOCK_BYTES else bytes(rest))
        self._length = length

    def digest(self, seed: int) -> int:
        """Return the xxh3 hash of the string, with a seed."""
        digest = xxh3_64(seed=seed)
        for block in self._blocks:
            digest.update(block)
        value: int = digest.intdigest()
        return value

    def fork(self) -> LongString:
        other = LongString()
        other._blocks = self._blocks.copy()
        other._length = self._length
        return other

    def blocks(self) -> list[bytes]:
        """Return the blocks of the string. Do not modify the list."""
        return self._blocks

    def allocations(self) -> list[Sized]:
        return [*self._blocks]
