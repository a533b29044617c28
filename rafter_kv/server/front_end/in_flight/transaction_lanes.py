"""The channels that carry cross-group transactions to group leaders."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from mypy_extensions import mypyc_attr

from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies

TakeResults: TypeAlias = Callable[[int, list[Result]], None]
"""Receives the group that has executed a step, and the results."""


class StepResults(Replies):
    """Where the results of one step arrive."""

    __slots__ = ("_group", "_take")

    def __init__(self, source: CommandSource, group: int, count: int, take: TakeResults) -> None:
        super().__init__(source, count)
        self._group = group
        self._take = take

    def complete(self) -> None:
        self._take(self._group, self.replies)


@mypyc_attr(allow_interpreted_subclasses=True)
class TransactionLanes:
    """Lanes from this shard to all groups; `rafterd.kv_service.router.lanes` implements them.

    A step may wait at its group for keys that another transaction holds. So each transaction that
    is in flight has a lane of its own, where its steps keep their order and delay no others.
    """

    def __init__(self, bytes_max: int = 32 << 20) -> None:
        self.bytes_max = bytes_max
        """The limit on the values that one command copies from its groups, or sends back."""
        self.executing_bytes = 0
        """The size of the copied values that are being processed."""
        self.conflict_ms: dict[int, int] = {}
        """By group, the time of its last lock conflict."""

    def take(self) -> int:
        """Return a free lane, or 0 at the limit of concurrent transactions.

        Groups whose slots change from now on answer its requests for locks with MOVED.
        """
        raise NotImplementedError

    def give_back(self, lane: int) -> None:
        """Release a lane once all its requests are answered."""
        raise NotImplementedError

    def new_number(self) -> int:
        """Return an odd number of 63 bits that no transaction has had."""
        raise NotImplementedError

    def now_ms(self) -> int:
        """Return the wall-clock time."""
        raise NotImplementedError

    def submit(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        """Have a group execute a step; the results fill `slot` from the beginning.

        `commands` begin with TOGETHER. Like `Groups.submit`, it never raises.
        """
        raise NotImplementedError

    def call(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        """Send one of the DIRECT_REQUESTS at once. `slot` may be complete before this returns."""
        raise NotImplementedError

    def forget(self, coordinator: int, number: int) -> None:
        """Eventually tell a coordinator group that all participants have finished a transaction."""
        raise NotImplementedError
