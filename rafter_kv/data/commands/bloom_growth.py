"""The memory that commands on Bloom filters may take: see `rafter_kv.data.growth_rules`.

One item can add a layer that is larger than the whole filter, but only if it is new. So additions
have only a bound, and the leader measures those that might not fit.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from rafter_kv.data.bloom_shape import FILTER_BYTES_MAX, LAYERS_MAX, LN_2_SQUARED, SCALING, Shape
from rafter_kv.data.growth_rules import UNLIMITED, Bound, Estimate, Expands
from rafter_kv.data.values.bloom_filter import BLOOM_KIND, BloomFilter, memory_of_filter
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.results import Arguments, CommandError


class _Forecast:
    """Follows the growth of the filter that a key may have; of several, until one is full."""

    def __init__(self) -> None:
        self._free_items = UNLIMITED
        self._shapes = self._capacity = self._expansion = 0
        self._per_item = 0.0

    def include(self, shape: Shape) -> None:
        if shape.flags == SCALING:
            last = shape.layers[-1]
            self._free_items = min(self._free_items, max(0, last.capacity - last.count))
            self._capacity, self._expansion = last.capacity, shape.expansion
            self._per_item = -math.log(last.rate) / LN_2_SQUARED
            self._shapes += 1

    def add(self, items: int) -> int:
        """Return the most memory that further items add."""
        self._free_items -= items
        size_bytes = layers = 0
        while self._free_items < 0:
            if self._shapes > 1 or layers == LAYERS_MAX or self._capacity > 8 * FILTER_BYTES_MAX:
                return UNLIMITED
            self._capacity *= self._expansion
            self._free_items += self._capacity
            self._per_item += 1.45  # half the rate takes 1 / ln 2 more bits
            size_bytes += int(self._capacity * self._per_item) // 8 + 8
            layers += 1
        return min(memory_of_filter(size_bytes, layers), UNLIMITED) if layers else 0


def _forecast(bound: Bound, key: bytes) -> _Forecast:
    known = bound.notes.get(key)
    if isinstance(known, _Forecast):
        return known
    forecast = _Forecast()
    bound.notes[key] = forecast
    for stored in bound.stored_values(key):
        value = stored
        if isinstance(stored, PackedCollection) and stored.number == BLOOM_KIND:
            value = stored.unpack()
        if isinstance(value, BloomFilter):
            forecast.include(value.shape)
    return forecast


def _memory(shape: Shape) -> int:
    return memory_of_filter(shape.size_bytes, len(shape.layers))


class FilterGrowth(Expands):
    """A write that `adds` up to an item for each argument, or `creates` a filter, or both.

    `creates` returns the shape for a missing key, and may raise CommandError. A filter with the
    default sizes needs none: it grows by less than the arguments of its commands.
    """

    def __init__(
        self, adds: bool, creates: Callable[[Arguments], Shape | None] | None = None
    ) -> None:
        super().__init__(not adds)
        self._adds = adds
        self._creates = creates

    def _created(self, command: Arguments) -> Shape | None:
        if self._creates is None:
            return None
        try:
            return self._creates(command)
        except CommandError:
            return None  # the command reports it

    def estimate(self, estimate: Estimate, command: Arguments, keys: list[bytes], /) -> None:
        shape = None if estimate.likely_bytes(keys[0]) else self._created(command)
        if shape is not None:
            estimate.grow(keys[0], _memory(shape))

    def bound(self, bound: Bound, command: Arguments, keys: list[bytes], /) -> None:
        key, size_bytes = keys[0], 0
        forecast, shape = _forecast(bound, key), self._created(command)
        if shape is not None:  # even for an existing key, which may be deleted or expire first
            forecast.include(shape)
            size_bytes = _memory(shape)
        if self._adds:
            size_bytes += (
                UNLIMITED if bound.may_be_replaced(key) else forecast.add(len(command) - 2)
            )
        if size_bytes:
            bound.extend(key, size_bytes)
            bound.total_bytes += size_bytes
