"""The shape of a Bloom filter: all but its bits, with the arithmetic and the header of RedisBloom.

A filter is a list of *layers*. Items go to the last one; when that is full, another follows.
Everything here is part of the state machine.
"""

from __future__ import annotations

import math
import struct
from decimal import ROUND_HALF_EVEN, Context, Decimal
from functools import lru_cache
from typing import Final

from rafter_kv.results import CommandError

FILTER_BYTES_MAX: Final = 4 << 30
LAYERS_MAX: Final = 1024
SCALING: Final = 5
NOT_SCALING: Final = 13
"""The flags of filters with 64-bit hashes and unrounded sizes. Others have other arithmetic."""
LN_2_SQUARED: Final = 0.480453013918201
_LN_2: Final = 0.693147180559945
"""Both are shortened as in RedisBloom, since sizes depend on the last digit."""
_HASHES_MAX: Final = 1100
"""More than the lowest possible rate needs."""
_ITEMS_MAX: Final = 1 << 50

FULL: Final = "-ERR non scaling filter is full"
OLD_FORMAT: Final = "-ERR the Bloom filter has the format of an old RedisBloom, which is not read"
TOO_MANY_LAYERS: Final = (
    "-ERR the Bloom filter would exceed 1024 layers; use a higher capacity or expansion"
)
_TOO_LARGE: Final = (
    "-ERR the Bloom filter would exceed 4 GiB; use a lower capacity or expansion, or several keys"
)
_RATE_TOO_LOW: Final = "-ERR the error rate is too low for another layer of the Bloom filter"

_HEAD: Final = struct.Struct("<QIII")
_LAYER: Final = struct.Struct("<QQQddIQB")


def damaged(what: str) -> CommandError:
    """Return the error for a header or dump that no server has written."""
    return CommandError(f"-ERR the Bloom filter is damaged: {what}")


@lru_cache(2 * LAYERS_MAX)
def _bits_per_item(rate: float) -> float:
    # The last digit of `math.log` depends on the C library, so replicas would differ.
    logarithm = Context(prec=40, rounding=ROUND_HALF_EVEN).ln(Decimal(rate))
    return -float(logarithm) / LN_2_SQUARED


class Layer:
    """A layer, which has the bytes from `begin` up to `end` of its filter. Only `count` changes."""

    __slots__ = ("begin", "bits", "capacity", "count", "end", "hashes", "per_item", "rate")

    def __init__(
        self,
        begin: int,
        bits: int,
        count: int,
        rate: float,
        per_item: float,
        hashes: int,
        capacity: int,
    ) -> None:
        self.begin = begin
        self.end = begin + bits // 8
        self.bits = bits
        self.count = count
        self.rate = rate
        self.per_item = per_item
        self.hashes = hashes
        self.capacity = capacity


class Shape:
    """The layers of a filter, and how it grows. Methods that raise CommandError change nothing."""

    __slots__ = ("expansion", "flags", "layers", "size_bytes")

    def __init__(self, flags: int, expansion: int) -> None:
        self.flags = flags
        self.expansion = expansion
        self.layers: list[Layer] = []
        self.size_bytes = 0
        """Of the bits of all layers."""

    def count(self) -> int:
        """Return the number of items that were added."""
        return sum([layer.count for layer in self.layers])

    def layer_at(self, offset: int) -> Layer | None:
        """Return the layer that has a byte."""
        for layer in self.layers:
            if layer.begin <= offset < layer.end:
                return layer
        return None

    def grow(self) -> None:
        """Append the next layer. Raises CommandError."""
        if self.flags != SCALING:
            raise CommandError(FULL)
        last = self.layers[-1]
        self.append_empty(last.capacity * self.expansion, last.rate / 2)

    def append_empty(self, capacity: int, rate: float) -> None:
        """Append a new layer. Raises CommandError."""
        if rate <= 0:
            raise CommandError(_RATE_TOO_LOW)
        per_item = _bits_per_item(rate)
        bits = (int(float(capacity) * per_item) + 63) // 64 * 64
        hashes = math.ceil(_LN_2 * per_item)
        self._append(Layer(self.size_bytes, bits, 0, rate, per_item, hashes, capacity))

    def append_loaded(self, layer: Layer, size_bytes: int, power: int) -> None:
        """Append a layer from outside, given its two redundant fields. Raises CommandError."""
        if power or self.flags not in (SCALING, NOT_SCALING):
            raise CommandError(OLD_FORMAT)
        if not size_bytes or layer.bits != 8 * size_bytes:
            raise damaged(f"a layer has {layer.bits} bits in {size_bytes} bytes")
        if not 0 < layer.hashes <= _HASHES_MAX:
            raise damaged(f"a layer has {layer.hashes} hash functions")
        if not (0 < layer.rate < 1 and 0 < layer.per_item < math.inf):
            raise damaged("a layer has no valid error rate")
        if not 0 < layer.capacity <= _ITEMS_MAX or layer.count > _ITEMS_MAX:
            raise damaged(f"a layer has {layer.count} of {layer.capacity} items")
        self._append(layer)

    def check_loaded(self, count: int) -> None:
        """After the last `append_loaded`, check the total number of items. Raises CommandError."""
        if not self.layers or count != self.count():
            raise damaged("its layers do not add up to its number of items")
        if self.expansion >= 1 << 32 or (self.flags == SCALING and not self.expansion):
            raise damaged(f"it has the expansion {self.expansion}")

    def _append(self, layer: Layer) -> None:
        if layer.end > FILTER_BYTES_MAX:
            raise CommandError(_TOO_LARGE)
        if len(self.layers) == LAYERS_MAX:
            raise CommandError(TOO_MANY_LAYERS)
        self.layers.append(layer)
        self.size_bytes = layer.end

    def copy(self) -> Shape:
        """Return a shape that changes independently."""
        other, last = Shape(self.flags, self.expansion), self.layers[-1]
        other.layers, other.size_bytes = self.layers.copy(), self.size_bytes
        other.layers[-1] = Layer(
            last.begin, last.bits, last.count, last.rate, last.per_item, last.hashes, last.capacity
        )
        return other

    def header(self) -> bytes:
        """Return the first chunk of BF.SCANDUMP."""
        layers = [
            _LAYER.pack(x.bits // 8, x.bits, x.count, x.rate, x.per_item, x.hashes, x.capacity, 0)
            for x in self.layers
        ]
        return _HEAD.pack(self.count(), len(layers), self.flags, self.expansion) + b"".join(layers)


def new_shape(rate: float, capacity: int, expansion: int, is_scaling: bool) -> Shape:
    """Return the shape of an empty filter. Raises CommandError."""
    shape = Shape(SCALING if is_scaling else NOT_SCALING, expansion)
    shape.append_empty(capacity, rate / 2 if is_scaling else rate)
    return shape


def parse_header(header: bytes) -> Shape:
    """Reverse `Shape.header`. Raises CommandError."""
    if len(header) < _HEAD.size:
        raise damaged("its header is too short")
    count, layers, flags, expansion = _HEAD.unpack_from(header)
    if len(header) != _HEAD.size + layers * _LAYER.size:
        raise damaged(f"a header of {len(header)} bytes cannot have {layers} layers")
    shape = Shape(flags, expansion)
    for fields in _LAYER.iter_unpack(memoryview(header)[_HEAD.size :]):
        size_bytes, bits, items, rate, per_item, hashes, capacity, power = fields
        layer = Layer(shape.size_bytes, bits, items, rate, per_item, hashes, capacity)
        shape.append_loaded(layer, size_bytes, power)
    shape.check_loaded(count)
    return shape
