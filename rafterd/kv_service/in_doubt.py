"""Recovers in-doubt transactions, whose coordinating process may have died.

When the lease of a prepared part expires, the leader of its group asks the transaction's
coordinator group, which aborts the transaction unless it has committed. For an old outcome, the
coordinator group's leader finishes the participants and then forgets it. All steps are idempotent.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from rafter_kv.data.machine.steps import (
    TOGETHER,
    UNKNOWN,
    Ending,
    FinishStep,
    ResolveStep,
    decode_resolution,
    timing,
)
from rafter_kv.data.state.transactions import CommittedTransaction
from rafter_kv.results import OK, Arguments, Result
from rafter_kv.server.front_end.in_flight.transaction_lanes import (
    StepResults,
    TakeResults,
    TransactionLanes,
)
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.kv_service.router.lanes import NO_CLIENT

OUTCOME_MILLISECONDS: Final = 5000
"""The age at which an unfinished outcome is recovered. It blocks nothing, and is checked once a
second."""
DRIVER_MILLISECONDS: Final = 500
"""For so long after a commit, finishing is left to the shard that drives the transaction: only its
own FINISH brings it the results. A lease may well expire just then, as a failover takes as long."""


class InDoubtTransactions:
    """Recovers the in-doubt transactions of the groups that one shard leads. On its loop."""

    def __init__(self, lanes: TransactionLanes, services: Mapping[int, KvService]) -> None:
        self._lanes = lanes
        self._services = services
        self._in_flight: set[tuple[int, int]] = set()
        # The groups with leases at the last check. No other lease expires before the next.
        self._leasing: list[int] = []
        self.locking_count = 0
        """The number of transactions that held locks at the last check."""
        self.waiting_count = 0
        """Batches that waited for such keys then."""

    def poll(self) -> None:
        """Start recovering the transactions that are overdue. Called once a second."""
        self.locking_count = self.waiting_count = 0
        self._leasing = []
        for group, service in self._services.items():
            locks = service.locked_keys
            if service.is_settled and locks.has_transactions:
                self.locking_count += locks.prepared_count
                self.waiting_count += locks.waiting_count
                if locks.prepared_count:
                    self._leasing.append(group)
                self._resolve_expired(group, service)
                for number, outcome in locks.old_outcomes(OUTCOME_MILLISECONDS, service.now_ms()):
                    if recovery := self._begin(group, number):
                        recovery.finish(outcome, outcome.timestamp_ms - service.time.ahead_ms)

    def tick(self) -> None:
        """Start resolving the prepared parts whose leases have expired since the last check."""
        for group in self._leasing:
            service = self._services.get(group)
            if service is not None and service.is_settled and service.locked_keys.prepared_count:
                self._resolve_expired(group, service)

    def _resolve_expired(self, group: int, service: KvService) -> None:
        for number, coordinator in service.locked_keys.expired(service.now_ms()):
            if recovery := self._begin(group, number):
                recovery.resolve(coordinator)

    def _begin(self, group: int, number: int) -> "_Recovery | None":
        """Return a new recovery, unless one is in flight."""
        if (group, number) in self._in_flight:
            return None
        self._in_flight.add((group, number))
        end = partial(self._in_flight.discard, (group, number))
        return _Recovery(self._lanes, self._lanes.take(), group, number, end)


@dataclass(slots=True, eq=False, repr=False)
class _Recovery:
    """The recovery of one transaction, by a group that has its prepared part or its outcome."""

    _lanes: TransactionLanes
    _lane: int
    _group: int
    _number: int
    _end: Callable[[], None]
    _timestamp_ms: int = 0
    _others: list[int] = field(default_factory=list)
    _commands: Mapping[int, Sequence[Arguments]] = field(default_factory=dict)

    def resolve(self, coordinator: int) -> None:
        """Query the coordinator group about a prepared part, and commit or abort it."""
        words = ResolveStep.encode(self._number, self._group)
        self._submit(coordinator, words, self._resolved)

    def _resolved(self, _coordinator: int, results: list[Result]) -> None:
        resolution = decode_resolution(results)
        if resolution is None or (
            resolution.ending is not Ending.ABORTED
            and abs(self._lanes.now_ms() - resolution.timestamp_ms) < DRIVER_MILLISECONDS
        ):  # no leader, or no space: the next check begins again
            self._leave()
        else:
            self._timestamp_ms = resolution.timestamp_ms
            words = FinishStep.encode(self._number, resolution.ending)
            self._submit(self._group, words, self._freed, resolution.commands)

    def _freed(self, _group: int, _results: list[Result]) -> None:
        self._leave()

    def finish(self, outcome: CommittedTransaction, timestamp_ms: int) -> None:
        """Tell the other groups that the transaction was executed, and forget it."""
        self._timestamp_ms = timestamp_ms
        self._others = [*outcome.groups]
        self._commands = outcome.commands
        self._finish_next()

    def _finish_next(self) -> None:
        if self._others:
            group = self._others[-1]
            commands = [[*command] for command in self._commands.get(group, ())]
            words = FinishStep.encode(self._number, Ending.AWAITED)
            self._submit(group, words, self._finished, commands)
        else:
            self._lanes.forget(self._group, self._number)
            self._leave()

    def _finished(self, _group: int, results: list[Result]) -> None:
        if results[0] in (OK, UNKNOWN):
            self._others.pop()
            self._finish_next()
        else:
            self._leave()

    def _submit(
        self,
        group: int,
        step: list[bytes],
        take: TakeResults,
        commands: Sequence[list[bytes]] = (),
    ) -> None:
        if self._lane:
            commands = [timing(self._timestamp_ms), *commands]
            slot = StepResults(NO_CLIENT, group, 2 + len(commands), take)
            self._lanes.submit(self._lane, group, [[TOGETHER], step, *commands], slot)
        else:
            self._end()

    def _leave(self) -> None:
        if self._lane:
            self._lanes.give_back(self._lane)
        self._end()
