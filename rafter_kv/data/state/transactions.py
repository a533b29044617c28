"""A group's record of cross-group transactions; see docs/internals/transactions.md.

All of it is replicated state: it depends on the log alone, and the time is the log's.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from rafter_kv.results import Arguments

ABORTED_MAX: Final = 65_536
"""Aborted transactions that a group remembers. At the limit, further aborts must wait."""
ABORTED_MILLISECONDS: Final = 600_000
"""How long they are remembered, in log time. After that their sessions have expired, which
rejects late batches."""

_HOLD, _OUTCOME, _ABORTED = range(3)
HOLD_SECONDS_MAX: Final = 64


def hold_seconds(number: int) -> int:
    """Return the length of a transaction's lease: how long its coordinator may be silent.

    It is encoded as the lowest set bit of the transaction number, so every leader knows it.
    """
    return min(number & -number, HOLD_SECONDS_MAX)


def with_hold_seconds(odd_number: int, seconds: int) -> int:
    """Return a transaction number that encodes its lock duration, capped at the maximum."""
    return (odd_number << (min(seconds, HOLD_SECONDS_MAX) - 1).bit_length()) & ((1 << 63) - 1)


class Hold:
    """A prepared transaction at a participant. Its keys are locked until it ends.

    `commands` are executed if the transaction commits. `watched` has the watched keys, as database,
    key and token. `taken` has the keys whose values the transaction depends on; None for all.
    """

    __slots__ = ("commands", "coordinator", "taken", "timestamp_ms", "watched")

    def __init__(
        self,
        coordinator: int,
        timestamp_ms: int,
        commands: Sequence[Arguments],
        watched: Arguments,
        taken: Arguments | None,
    ) -> None:
        self.coordinator = coordinator
        self.timestamp_ms = timestamp_ms
        self.commands = commands
        self.watched = watched
        self.taken = taken


class CommittedTransaction:
    """A committed transaction, and the participants that may still have to finish it.

    `commands` has, by group, any commands that a participant needs to finish.
    """

    __slots__ = ("commands", "groups", "timestamp_ms")

    def __init__(
        self, timestamp_ms: int, groups: Sequence[int], commands: Mapping[int, Sequence[Arguments]]
    ) -> None:
        self.timestamp_ms = timestamp_ms
        self.groups = [*groups]
        self.commands = commands


class Transactions:
    """The holds and outcomes of one group, by the number of the transaction."""

    __slots__ = ("aborted", "holds", "outcomes", "timestamp_ms")

    def __init__(self) -> None:
        self.holds: dict[int, Hold] = {}
        self.outcomes: dict[int, CommittedTransaction] = {}
        self.aborted: OrderedDict[int, int] = OrderedDict()
        """By transaction, when this group aborted it as its coordinator."""
        self.timestamp_ms = 0
        """The time for the commands of the current batch, or 0 to use the entry's timestamp."""

    def __bool__(self) -> bool:
        return bool(self.holds or self.outcomes or self.aborted)

    def abort(self, number: int, now_ms: int) -> bool:
        """Abort a transaction; return False if there is no space to record that."""
        aborted = self.aborted
        if number in aborted:
            return True
        while aborted:
            oldest = next(iter(aborted))
            if aborted[oldest] + ABORTED_MILLISECONDS >= now_ms:
                break
            del aborted[oldest]
        if len(aborted) >= ABORTED_MAX:
            return False
        aborted[number] = now_ms
        return True

    def forget(self, numbers: Sequence[int]) -> None:
        """Forget transactions that all their groups have finished."""
        for number in numbers:
            self.outcomes.pop(number, None)

    def records(self) -> Iterator[list[Any]]:
        """Yield the whole state as lists for msgpack, identically on all replicas."""
        for number, hold in self.holds.items():
            commands = [[*command] for command in hold.commands]
            keys = [*hold.watched], None if hold.taken is None else [*hold.taken]
            yield [_HOLD, number, hold.coordinator, hold.timestamp_ms, commands, *keys]
        for number, outcome in self.outcomes.items():
            of_others = [
                [group, [[*command] for command in commands]]
                for group, commands in outcome.commands.items()
            ]
            yield [_OUTCOME, number, outcome.timestamp_ms, outcome.groups, of_others]
        for number, timestamp_ms in self.aborted.items():
            yield [_ABORTED, number, timestamp_ms]

    def restore(self, record: list[Any]) -> None:
        """Load one of the `records`. Raises ValueError or TypeError if it is invalid."""
        kind, number, *fields = record
        if kind == _HOLD:
            coordinator, timestamp_ms, commands, watched, taken = fields
            kept = [*map(tuple, commands)]
            keys = None if taken is None else tuple(taken)
            self.holds[number] = Hold(coordinator, timestamp_ms, kept, tuple(watched), keys)
        elif kind == _OUTCOME:
            timestamp_ms, groups, of_others = fields
            by_group = {group: [*map(tuple, commands)] for group, commands in of_others}
            self.outcomes[number] = CommittedTransaction(timestamp_ms, groups, by_group)
        elif kind == _ABORTED:
            (self.aborted[number],) = fields
        else:
            raise ValueError(f"{kind!r} is no part of a transaction")
