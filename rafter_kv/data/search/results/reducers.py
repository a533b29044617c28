"""The reducers of GROUPBY. Each takes the rows of one group, in their order."""

from __future__ import annotations

import math
from array import array
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from rafter_core.slices import Incremental
from rafter_kv.data.search.language.arguments import error
from rafter_kv.data.search.language.steps import Order, Reducer
from rafter_kv.data.search.language.values import NAN, Row, Value, maybe_number, rank_of, size_of
from rafter_kv.data.search.parts import RESULTS_MAX
from rafter_kv.data.values.long_sort import Selection

_PAGE: Final = 512
_ITEM_BYTES: Final = 32
"""The overhead of a value in a set."""
_ADDED_MAX: Final = 1e280
"""No sum of doubles up to this size overflows."""
_SCALE_BITS: Final = 1074
"""Every finite double is an integer after a shift by this much."""


class _Reversed:
    """Sorts in the opposite order."""

    __slots__ = ("rank",)

    def __init__(self, rank: Any) -> None:  # noqa: ANN401 - as `rank_of` has it
        self.rank = rank

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Reversed) and self.rank == other.rank

    def __hash__(self) -> int:
        return hash(self.rank)

    def __lt__(self, other: _Reversed) -> bool:
        return bool(other.rank < self.rank)


def sort_key(row: Row, order: Order) -> list[Any]:
    """Return what sorts a row. A missing value comes last in both directions."""
    key: list[Any] = []
    for name, is_descending in order:
        kind, value = rank_of(row.get(name))
        if is_descending:
            value = _Reversed(value) if kind else -value
        key.append(kind)
        key.append(value)
    return key


class Accumulator:
    """The state of a reducer for one group. This base class counts rows."""

    __slots__ = ("_count", "kept_bytes", "reducer")

    def __init__(self, reducer: Reducer) -> None:
        self.reducer = reducer
        self.kept_bytes = 0
        """The size of the values that it holds."""
        self._count = 0

    def add(self, _row: Row, /) -> None:
        """Take a row."""
        self._count += 1

    def value(self) -> Value:
        """Return the result."""
        return float(self._count)


class _Moments(Accumulator):
    """SUM, AVG and STDDEV. Sums are exact, so the order of the rows does not matter.

    The sum is that of two doubles, and of a scaled integer that takes what they cannot hold.
    """

    __slots__ = ("_beyond", "_high", "_is_deviation", "_low", "_squares", "_sum")

    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._is_deviation = reducer.function == b"STDDEV"
        self._sum = self._squares = 0
        self._high = self._low = self._beyond = 0.0

    def add(self, row: Row, /) -> None:
        found = maybe_number(row.get(self.reducer.source))
        if found is None:
            return
        number: float = found
        self._count += 1
        if math.isinf(number) or math.isnan(number):
            self._beyond += number
        elif self._is_deviation:
            numerator, shift = _scaled(number)
            self._sum += numerator << shift
            self._squares += (numerator * numerator) << (2 * shift)
        elif abs(number) > _ADDED_MAX:
            self._sum += _as_integer(number)
        else:
            self._high, rest = _two_sum(self._high, number)
            self._low, rest = _two_sum(self._low, rest)
            if rest:
                self._sum += _as_integer(rest)

    def value(self) -> Value:
        count = self._count
        if self._beyond:
            return math.nan if self._is_deviation else self._beyond
        divisor = count or 1 if self.reducer.function == b"AVG" else 1
        if not (self._is_deviation or self._sum or self._low):
            return self._high / float(divisor)
        total = self._sum + _as_integer(self._high) + _as_integer(self._low)
        try:
            if not self._is_deviation:
                return total / (divisor << _SCALE_BITS)
            spread = count * self._squares - total * total
            if not spread:
                return 0.0
            return math.sqrt(spread / ((count * (count - 1)) << (2 * _SCALE_BITS)))
        except OverflowError:
            return -math.inf if total < 0 and not self._is_deviation else math.inf


def _two_sum(one: float, other: float) -> tuple[float, float]:
    """Return the rounded sum of two doubles, and exactly what the rounding has lost."""
    total = one + other
    part = total - one
    return total, (one - (total - part)) + (other - part)


def _scaled(number: float) -> tuple[int, int]:
    """Return an integer, and the shift that makes it a double times 2 ** _SCALE_BITS."""
    numerator, denominator = number.as_integer_ratio()
    return numerator, _SCALE_BITS + 1 - denominator.bit_length()


def _as_integer(number: float) -> int:
    numerator, shift = _scaled(number)
    return numerator << shift


class _Extreme(Accumulator):
    """MIN and MAX."""

    __slots__ = ("_best", "_is_least")

    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._is_least = reducer.function == b"MIN"
        self._best = math.inf if self._is_least else -math.inf

    def add(self, row: Row, /) -> None:
        number = maybe_number(row.get(self.reducer.source))
        if number is not None and (number < self._best if self._is_least else number > self._best):
            self._best = number

    def value(self) -> Value:
        return self._best


class _Distinct(Accumulator):
    """TOLIST, and the exact count of both COUNT_DISTINCT and COUNT_DISTINCTISH."""

    __slots__ = ("_values",)

    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._values: dict[Value, None] = {}

    def add(self, row: Row, /) -> None:
        value = row.get(self.reducer.source)
        for each in value if isinstance(value, tuple) else (value,):
            item = each if each == each else NAN
            if item is not None and item not in self._values:
                self._values[item] = None
                self.kept_bytes += _ITEM_BYTES + size_of(item)
        if len(self._values) > RESULTS_MAX and self.reducer.function == b"TOLIST":
            raise error(f"TOLIST would have more than {RESULTS_MAX} values")

    def value(self) -> Value:
        return (*self._values,) if self.reducer.function == b"TOLIST" else float(len(self._values))


class _First(Accumulator):
    """FIRST_VALUE."""

    __slots__ = ("_key", "_value")

    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._key: list[Any] | None = None
        self._value: Value = None

    def add(self, row: Row, /) -> None:
        key = sort_key(row, self.reducer.order)
        if self._key is None or key < self._key:
            self._key, self._value = key, row.get(self.reducer.source)
            self.kept_bytes = size_of(self._value)

    def value(self) -> Value:
        return self._value


class _Sample(Accumulator):
    """RANDOM_SAMPLE. The same rows give the same sample. A list stands for its values."""

    __slots__ = ("_values",)

    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._values: list[Value] = []

    def add(self, row: Row, /) -> None:
        value = row.get(self.reducer.source)
        for each in value if isinstance(value, tuple) else (value,):
            if each is not None:
                self._offer(each)

    def _offer(self, value: Value) -> None:
        self._count += 1
        if len(self._values) < self.reducer.number:
            self._values.append(value)
            self.kept_bytes += _ITEM_BYTES + size_of(value)
        elif (at := xxh3_64_intdigest(b"%d" % self._count) % self._count) < len(self._values):
            self.kept_bytes += size_of(value) - size_of(self._values[at])
            self._values[at] = value

    def value(self) -> Value:
        return tuple(self._values)


class Quantile(Accumulator):
    """QUANTILE, exactly and by nearest rank."""

    __slots__ = ("_numbers",)

    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._numbers = array("d")

    def add(self, row: Row, /) -> None:
        number = maybe_number(row.get(self.reducer.source))
        if number is not None and not math.isnan(number):
            self._numbers.append(number)
            self.kept_bytes += self._numbers.itemsize

    def finishing(self) -> Incremental[Value]:
        """Return the result, in place of `value`, since that takes long."""
        rank = max(1, math.ceil(len(self._numbers) * self.reducer.number))
        selection = Selection(rank, False)
        for begin in range(0, len(self._numbers), _PAGE):
            selection.add(self._numbers[begin : begin + _PAGE].tolist())
            yield _PAGE // 4
        for page in (yield from selection.ordered()):
            if rank <= len(page):
                return float(page[rank - 1])
            rank -= len(page)
        return math.nan


ACCUMULATORS: Final[dict[bytes, type[Accumulator]]] = {
    b"COUNT": Accumulator,
    b"SUM": _Moments,
    b"AVG": _Moments,
    b"STDDEV": _Moments,
    b"MIN": _Extreme,
    b"MAX": _Extreme,
    b"COUNT_DISTINCT": _Distinct,
    b"COUNT_DISTINCTISH": _Distinct,
    b"TOLIST": _Distinct,
    b"FIRST_VALUE": _First,
    b"RANDOM_SAMPLE": _Sample,
    b"QUANTILE": Quantile,
}
