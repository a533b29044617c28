"""How a command can take far more memory than its own size: the `growth` of its declaration.

The leader follows a batch twice without executing it. The *estimate* (`machine.growth`) refuses
commands, so it must not be much too high. The *bound* (`machine.growth_bound`) only decides whether
the batch is measured in an overlay, so it must never be too low. A rule tells both about one kind
of command. In all methods, `keys` begin with the key that is written.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX
from rafter_kv.data.state.string_limit import STRING_BYTES_MAX
from rafter_kv.data.values.collection import Value
from rafter_kv.results import Arguments

UNLIMITED: Final = 1 << 60
MEMBER_BYTES_MAX: Final = 200
"""The overhead of a member in a collection that is too small to be compact."""

_SELECTED_MEMBER_BYTES: Final = 1024
_LOOSE_BYTES_MAX: Final = 2048 * MEMBER_BYTES_MAX
_LOOSE_GROWTH: Final = 64
_CONVERSION_GROWTH: Final = 4
"""From the most compact type to the least: a set that is stored as a sorted set."""
_BULK_SPEEDUP: Final = 32
"""Copying or combining whole strings is so much faster, per byte, than going through members."""
_PRINTING_GROWTH: Final = 3
"""A match takes 2 bytes or more, and printing makes JSON up to 5 times as long, as for 1e15."""


def converted_bytes_max(size_bytes: int) -> int:
    """Return the most memory that members of this size take in another value."""
    loose_bytes = min(_LOOSE_GROWTH * size_bytes, _LOOSE_BYTES_MAX)
    return min(_CONVERSION_GROWTH * size_bytes + loose_bytes, UNLIMITED)


class Estimate:
    """The likely sizes of keys, as rules see them."""

    def likely_bytes(self, key: bytes) -> int:
        """Return the size of a key after the earlier commands."""
        raise NotImplementedError

    def grow(self, key: bytes, size_bytes: int) -> None:
        """Bring a key to a size. Raises CommandError if the command has to be refused."""
        raise NotImplementedError

    def forget(self, key: bytes) -> None:
        """Keep what a key has added in the total, whatever happens to that key later."""
        raise NotImplementedError


class Bound:
    """The largest possible sizes of keys, as rules see them."""

    def __init__(self) -> None:
        self.total_bytes = 0
        """What the commands may add beyond their estimate. Rules increase it."""
        self.worked_bytes = 0
        """How much of the stored values the writes go through, member by member. Rules increase it.

        It is no bound. It tells the leader which writes may take long.
        """
        self.notes: dict[bytes, object] = {}
        """By key: what a rule remembers of the earlier commands."""

    def stored_values(self, key: bytes) -> list[Value]:
        """Return the values of a key in all databases, before the earlier commands."""
        raise NotImplementedError

    def stored_bytes(self, key: bytes) -> int:
        """Return the size of the largest of the `stored_values`."""
        raise NotImplementedError

    def may_be_replaced(self, key: bytes) -> bool:
        """Return whether the earlier commands may have stored any value in a key."""
        raise NotImplementedError

    def source_bytes(self, key: bytes) -> int:
        """Return the largest size of a key after the earlier commands."""
        raise NotImplementedError

    def store(self, key: bytes, size_bytes: int) -> None:
        """Record that a key may get a new value of this size."""
        raise NotImplementedError

    def extend(self, key: bytes, size_bytes: int) -> None:
        """Record that the value of a key may grow by so much."""
        raise NotImplementedError


class GrowthRule:
    """The base of all rules. By itself: a write that adds a fixed `overhead_bytes`."""

    def __init__(self, overhead_bytes: int = 0) -> None:
        self.overhead_bytes = overhead_bytes
        self.is_estimated = False
        """Whether `estimate` applies. Otherwise a command is expected to add its arguments."""
        self.always_expands = False
        """Whether `expands` holds for all arguments."""

    def expands(self, _command: Arguments, /) -> bool:
        """Return whether a write can add far more than its own size, so that `bound` applies."""
        return self.always_expands

    def estimate(self, estimate: Estimate, command: Arguments, keys: list[bytes], /) -> None:
        """Report the likely effect of a write. Raises CommandError to refuse it."""
        raise NotImplementedError

    def bound(self, bound: Bound, command: Arguments, keys: list[bytes], /) -> None:
        """Report the largest effect of a write. Raises CommandError if it will fail."""
        raise NotImplementedError

    def reply_repeats(self, _command: Arguments, /) -> int | None:
        """Return how often a reply may hold the value of a key; None if there is no bound."""
        return 1


class Expands(GrowthRule):
    """The base of the rules for writes that can add much, whatever their arguments are."""

    def __init__(self, is_estimated: bool, overhead_bytes: int = 0) -> None:
        super().__init__(overhead_bytes)
        self.is_estimated = is_estimated
        self.always_expands = True


class Fills(Expands):
    """A write that makes a value of at most a fixed size."""

    def __init__(self, size_bytes: int) -> None:
        super().__init__(False, size_bytes)

    def bound(self, bound: Bound, _command: Arguments, keys: list[bytes], /) -> None:
        bound.store(keys[0], self.overhead_bytes)


class Lengthens(Expands):
    """A write that brings a string to the `length` that its arguments tell."""

    def __init__(self, length: Callable[[Arguments], int]) -> None:
        super().__init__(True)
        self._length = length

    def _accepted_length(self, command: Arguments) -> int:
        length = self._length(command)
        return length if 0 <= length <= STRING_BYTES_MAX else 0

    def estimate(self, estimate: Estimate, command: Arguments, keys: list[bytes], /) -> None:
        estimate.grow(keys[0], self._accepted_length(command))

    def bound(self, bound: Bound, command: Arguments, keys: list[bytes], /) -> None:
        bound.store(keys[0], self._accepted_length(command))  # the estimate is exact


class Part(Enum):
    """What a command stores from its source keys."""

    UNION = auto()
    INTERSECTION = auto()
    LARGEST = auto()
    """As much as the largest source. The sources are copied or combined in bulk."""
    SELECTION = auto()
    """Part of the first source, all of which is read."""
    RANGE = auto()
    """Part of the first source, which is found without reading the rest."""


def _never(_command: Arguments) -> bool:
    return False


def _unknown(_command: Arguments) -> int:
    return 0


class Stores(Expands):
    """A write that stores a `part` of its sources in a destination, if it names one.

    The functions take a command. `count` returns how many members it stores at most, or 0 or less
    if it does not say. With `is_unbounded` it also stores the values of keys that it does not name.
    With `is_elsewhere` the destination may be in another database.
    """

    def __init__(
        self,
        part: Part,
        *,
        count: Callable[[Arguments], int] = _unknown,
        is_unbounded: Callable[[Arguments], bool] = _never,
        is_elsewhere: Callable[[Arguments], bool] = _never,
    ) -> None:
        super().__init__(True)
        self._part = part
        self._count = count
        self._is_unbounded = is_unbounded
        self._is_elsewhere = is_elsewhere

    def _part_bytes(self, sizes: list[int]) -> int:
        if self._part is Part.UNION:
            return sum(sizes)
        if self._part is Part.LARGEST:
            return max(sizes)
        return min(sizes) if self._part is Part.INTERSECTION else sizes[0]

    def _worked_bytes(self, sizes: list[int]) -> int:
        if self._part is Part.RANGE:
            return 0  # it may be narrow, however large its source is
        if self._part is Part.LARGEST:
            return sum(sizes) // _BULK_SPEEDUP
        return self._part_bytes(sizes)  # the other sources are only searched

    def estimate(self, estimate: Estimate, command: Arguments, keys: list[bytes], /) -> None:
        if len(keys) < 2:
            return
        size_bytes = self._part_bytes([estimate.likely_bytes(x) for x in dict.fromkeys(keys[1:])])
        if self._part in (Part.INTERSECTION, Part.SELECTION, Part.RANGE):
            # These often store a small part of a large value, so they do not count all of it.
            size_bytes, count = min(size_bytes, LEVEL_3_VALUE_BYTES_MAX), self._count(command)
            if count > 0:
                size_bytes = min(size_bytes, count * _SELECTED_MEMBER_BYTES)
        estimate.grow(keys[0], size_bytes)
        if self._is_elsewhere(command):
            estimate.forget(keys[0])

    def bound(self, bound: Bound, command: Arguments, keys: list[bytes], /) -> None:
        if len(keys) < 2:
            return
        sources = [*dict.fromkeys(keys[1:])]
        bound.worked_bytes += self._worked_bytes([bound.stored_bytes(x) for x in sources])
        size_bytes = self._part_bytes([bound.source_bytes(x) for x in sources])
        if self._is_unbounded(command):
            size_bytes = UNLIMITED
        elif self._part is not Part.LARGEST:
            size_bytes = converted_bytes_max(size_bytes)
        bound.store(keys[0], size_bytes)
        bound.total_bytes += size_bytes


class Multiplies(GrowthRule):
    """A command that may add its arguments, or return its value, once for each match of a path.

    `has_matches` returns whether a command's paths may have several.
    """

    def __init__(self, has_matches: Callable[[Arguments], bool]) -> None:
        super().__init__()
        self._has_matches = has_matches

    def expands(self, command: Arguments, /) -> bool:
        return self._has_matches(command)

    def bound(self, bound: Bound, command: Arguments, keys: list[bytes], /) -> None:
        size_bytes, each_bytes = UNLIMITED, _PRINTING_GROWTH * sum(map(len, command))
        if len(keys) == 1:
            bound.worked_bytes += bound.stored_bytes(keys[0])
            size_bytes = min(bound.source_bytes(keys[0]) * each_bytes, UNLIMITED)
        for key in keys:
            bound.extend(key, size_bytes)
        bound.total_bytes += size_bytes

    def reply_repeats(self, command: Arguments, /) -> int | None:
        return None if self._has_matches(command) else 1


class PicksEntries(GrowthRule):
    """A command that returns at most one entry of a stream for each argument from `first` on."""

    def __init__(self, first: int) -> None:
        super().__init__()
        self.first = first


class Repeats(GrowthRule):
    """A read that may return the same member as many `times` as its arguments tell."""

    def __init__(self, times: Callable[[Arguments], int]) -> None:
        super().__init__()
        self._times = times

    def reply_repeats(self, command: Arguments, /) -> int | None:
        return self._times(command)
