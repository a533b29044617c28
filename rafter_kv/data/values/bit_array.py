"""Bits that are set at scattered positions, in copy-on-write blocks.

A `LongString` copies a block for every write. Here only the first write after a clone does. Blocks
are grouped in *runs*, so a clone costs one pointer per MiB. Unwritten blocks and runs are shared.
"""

from __future__ import annotations

from collections.abc import Sized
from typing import Final

from mypy_extensions import i64

from rafter_kv.costs import BYTES_PER_STEP, COPIES
from rafter_kv.data.values.relocation import Relocation
from rafter_kv.data.values.untracked import untracked

_BLOCK_SHIFT: Final = 12
_BLOCK_BYTES: Final = 1 << _BLOCK_SHIFT
_RUN_SHIFT: Final = 8
_RUN_BLOCKS: Final = 1 << _RUN_SHIFT
_RUN_BYTES: Final = _RUN_BLOCKS * _BLOCK_BYTES
_BLOCK_OVERHEAD_BYTES: Final = 90


class _Run:
    """Blocks, with a flag for each one that no other run has. Only its `owner` changes it."""

    __slots__ = ("blocks", "is_private", "owner")

    def __init__(self, blocks: list[bytearray], owner: object) -> None:
        self.blocks = untracked(blocks) if len(blocks) == _RUN_BLOCKS else blocks
        self.is_private = bytearray(len(blocks))
        self.owner = owner


_ZEROS: Final = bytearray(_BLOCK_BYTES)
_ZERO_RUN: Final = _Run([_ZEROS] * _RUN_BLOCKS, None)


def memory_of_bits(size_bytes: int) -> int:
    """Return the memory that an array takes once all its blocks are written."""
    return size_bytes + _BLOCK_OVERHEAD_BYTES * (size_bytes >> _BLOCK_SHIFT)


class BitArray:
    """Bit `n` is `1 << n % 8` of byte `n // 8`. Callers stay within its length."""

    __slots__ = ("_length", "_runs", "_token")

    def __init__(self) -> None:
        self._length = 0
        self._runs: list[_Run] = []
        self._token = object()

    def has(self, position: i64) -> bool:
        """Return whether a bit is set."""
        number = position >> (_BLOCK_SHIFT + 3)
        block = self._runs[number >> _RUN_SHIFT].blocks[number & (_RUN_BLOCKS - 1)]
        byte: i64 = block[(position >> 3) & (_BLOCK_BYTES - 1)]
        return (byte >> (position & 7)) & 1 != 0

    def set(self, position: i64) -> None:
        """Set a bit."""
        block = self._private_block(position >> (_BLOCK_SHIFT + 3))
        at = (position >> 3) & (_BLOCK_BYTES - 1)
        byte: i64 = block[at]
        block[at] = byte | (1 << (position & 7))

    def _block(self, number: int) -> bytearray:
        return self._runs[number >> _RUN_SHIFT].blocks[number & (_RUN_BLOCKS - 1)]

    def _private_block(self, number: i64) -> bytearray:
        run, at = self._runs[number >> _RUN_SHIFT], number & (_RUN_BLOCKS - 1)
        if run.owner is not self._token:
            run = _Run(run.blocks.copy(), self._token)
            self._runs[number >> _RUN_SHIFT] = run
            COPIES.cost += len(run.blocks) >> 4
        if not run.is_private[at]:
            run.blocks[at] = bytearray(run.blocks[at])
            run.is_private[at] = 1
            COPIES.cost += len(run.blocks[at]) // BYTES_PER_STEP
        return run.blocks[at]

    def lengthen(self, length: int) -> None:
        """Append zeros, up to a length in bytes."""
        blocks = self._runs.pop().blocks.copy() if self._length % _RUN_BYTES else []
        for begin in range(len(self._runs) * _RUN_BYTES, length, _RUN_BYTES):
            size_bytes = min(length - begin, _RUN_BYTES)
            is_zero = size_bytes == _RUN_BYTES and not blocks
            self._runs.append(_ZERO_RUN if is_zero else self._padded(blocks, size_bytes))
            blocks = []
        self._length = length

    def _padded(self, blocks: list[bytearray], size_bytes: int) -> _Run:
        if blocks:
            rest = size_bytes - (len(blocks) - 1) * _BLOCK_BYTES
            blocks[-1] = blocks[-1].ljust(min(rest, _BLOCK_BYTES), b"\0")
        for begin in range(len(blocks) * _BLOCK_BYTES, size_bytes, _BLOCK_BYTES):
            rest = size_bytes - begin
            blocks.append(_ZEROS if rest >= _BLOCK_BYTES else bytearray(rest))
        return _Run(blocks, self._token)

    def read(self, begin: int, end: int) -> bytes:
        """Return the bytes from `begin` up to `end`, which is greater."""
        first, last = begin >> _BLOCK_SHIFT, (end - 1) >> _BLOCK_SHIFT
        blocks = [self._block(number) for number in range(first, last + 1)]
        blocks[-1] = blocks[-1][: end - last * _BLOCK_BYTES]
        blocks[0] = blocks[0][begin - first * _BLOCK_BYTES :]
        return b"".join(blocks)

    def write(self, begin: int, data: bytes) -> None:
        """Overwrite bytes. A block that this does not change stays shared."""
        done = 0
        while done < len(data):
            number, at = (begin + done) >> _BLOCK_SHIFT, (begin + done) & (_BLOCK_BYTES - 1)
            chunk = data[done : done + _BLOCK_BYTES - at]
            if not self._block(number).startswith(chunk, at):
                self._private_block(number)[at : at + len(chunk)] = chunk
            done += len(chunk)

    def fork(self) -> BitArray:
        """Return a clone. Neither array sees the later changes of the other."""
        other = BitArray()
        other._length, other._runs = self._length, self._runs.copy()
        self._token = object()
        return other

    def relocating(self) -> Relocation:
        """Move the written blocks in memory, also for the clones that share their runs."""
        for number in range(len(self._runs)):
            blocks = self._runs[number].blocks
            blocks[:] = [each if each is _ZEROS else bytearray(each) for each in blocks]
            yield None

    def allocations(self) -> list[Sized]:
        """Return its components, to be freed incrementally."""
        return [run.blocks for run in self._runs if run is not _ZERO_RUN]
