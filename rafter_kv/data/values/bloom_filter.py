"""A scalable Bloom filter, with the same bits as in RedisBloom."""

from __future__ import annotations

from collections.abc import Iterator, Sized
from typing import Any, Final

from mypy_extensions import i64

from rafter_kv.costs import COPIES
from rafter_kv.data.bloom_shape import SCALING, Shape, parse_header
from rafter_kv.data.values.bit_array import BitArray, memory_of_bits
from rafter_kv.data.values.collection import PART_BYTES, Collection
from rafter_kv.data.values.murmur import FACTOR, murmur_word
from rafter_kv.data.values.relocation import Relocation
from rafter_kv.results import CommandError

BLOOM_KIND: Final = 8
"""The type code in pages and snapshots."""
_PACKED_BYTES_MAX: Final = 2040
"""A filter of this nominal size fits in a record of a page."""
_OBJECT_BYTES: Final = 700
_LAYER_BYTES: Final = 110
_LAYER_COST: Final = 512
"""To compute the size of a layer."""
_NO_SHAPE: Final = Shape(SCALING, 0)


def memory_of_filter(size_bytes: int, layers: int) -> int:
    """Return the memory of a filter whose bits have this size, even if they are still shared."""
    return _OBJECT_BYTES + _LAYER_BYTES * layers + memory_of_bits(size_bytes)


def _remainder(word: i64, divisor: i64) -> i64:
    """Divide the lowest 64 bits of a word as an unsigned number: see `murmur_word`."""
    rest = ((word >> 1) & 0x7FFFFFFFFFFFFFFF) % divisor * 2 + (word & 1)
    return rest - divisor if rest >= divisor else rest


class BloomFilter(Collection):
    """A filter, whose length is the number of added items. Its work is counted in `COPIES`."""

    __slots__ = ("bits", "shape")

    def __init__(self, shape: Shape | None = None) -> None:
        """Make one with no bit set; without a shape, only for `take_part`."""
        super().__init__()
        self.shape = _NO_SHAPE if shape is None else shape
        self.bits = BitArray()
        self.bits.lengthen(self.shape.size_bytes)

    def __len__(self) -> int:
        return self.shape.count()

    @property
    def is_to_stay(self) -> bool:
        return True

    @property
    def size_bytes(self) -> int:
        """As BF.INFO reports it."""
        return 32 + 64 * len(self.shape.layers) + self.shape.size_bytes

    @property
    def memory_bytes(self) -> int:
        return memory_of_filter(self.shape.size_bytes, len(self.shape.layers))

    @property
    def is_packable(self) -> bool:
        return self.size_bytes <= _PACKED_BYTES_MAX

    @property
    def needs_rest(self) -> bool:
        return self.is_packable

    def has(self, item: bytes) -> bool:
        """Return whether an item may have been added."""
        first = murmur_word(item, FACTOR)
        return self._has(first, murmur_word(item, first))

    def _has(self, first: i64, step: i64) -> bool:
        array = self.bits
        for layer in reversed(self.shape.layers):
            begin: i64 = 8 * layer.begin
            bits: i64 = layer.bits
            hashes: i64 = layer.hashes
            at: i64 = 0
            while at < hashes and array.has(begin + _remainder(first + at * step, bits)):
                at += 1
            COPIES.cost += 1 + int(at >> 2)
            if at == hashes:
                return True
        return False

    def add(self, item: bytes) -> bool:
        """Add an item unless the filter `has` it. Raises CommandError if there is no space."""
        first = murmur_word(item, FACTOR)
        step = murmur_word(item, first)
        if self._has(first, step):
            return False
        layer, array = self.shape.layers[-1], self.bits
        if layer.count >= layer.capacity:
            self.shape.grow()
            array.lengthen(self.shape.size_bytes)
            layer = self.shape.layers[-1]
            COPIES.cost += _LAYER_COST
        begin: i64 = 8 * layer.begin
        bits: i64 = layer.bits
        for at in range(i64(layer.hashes)):
            array.set(begin + _remainder(first + at * step, bits))
        layer.count += 1
        COPIES.cost += layer.hashes >> 2
        return True

    def fork(self) -> BloomFilter:
        other = BloomFilter()
        other.shape, other.bits = self.shape.copy(), self.bits.fork()
        return other

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield the header, an offset and the bytes from there on."""
        header, end = self.shape.header(), self.shape.size_bytes
        for begin in range(0, end, PART_BYTES):
            yield [header, begin, self.bits.read(begin, min(begin + PART_BYTES, end))]

    def take_part(self, part: list[Any]) -> None:
        header, begin, data = part
        if self.shape is _NO_SHAPE:
            try:
                self.shape = parse_header(header)
            except CommandError as error:
                raise ValueError(error.line.removeprefix("-ERR ")) from None
            self.bits.lengthen(self.shape.size_bytes)
        if not 0 <= begin <= self.shape.size_bytes - len(data):
            raise ValueError("a part of a Bloom filter lies outside of it")
        self.bits.write(begin, data)

    def relocating(self) -> Relocation:
        return self.bits.relocating()

    def allocations(self) -> list[Sized]:
        return self.bits.allocations()
