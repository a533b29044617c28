"""The lanes on which cross-group transactions reach the leaders.

A lane has its own session with each group that it has used. The most recently released lane is
reused first, so the number of sessions is bounded by the peak of concurrent transactions.

The lanes also renew the leases of the transactions that are prepared on them.
"""

from collections.abc import Callable
from typing import Final

from rafter_kv.data.machine.direct_requests import Lease
from rafter_kv.data.machine.steps import (
    TOGETHER,
    DecideStep,
    FinishStep,
    ForgetStep,
    HoldStep,
    decode_unit,
    is_commit_step,
)
from rafter_kv.data.state.transactions import HOLD_SECONDS_MAX
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from rafter_kv.server.front_end.in_flight.transaction_lanes import (
    StepResults,
    TakeResults,
    TransactionLanes,
)
from rafterd.kv_service.router.kv_router import KvRouter
from rafterd.multiraft.routing.clock import Clock

UNUSED_SECONDS: Final = 60
"""A lane that was free for this long, or up to twice as long, keeps no sessions."""
LANES_MAX: Final = 1024
"""Cross-group transactions that one shard has in flight."""
FORGOTTEN_MAX: Final = 1024
"""Transactions in one FORGET."""
NO_CLIENT: Final = CommandSource(False)
"""The source of steps that no client waits for."""
RENEWAL_MILLISECONDS: Final = 200
"""Leases are renewed this often. Most transactions end sooner, and need no renewal."""
_LEASE_LANE: Final = -1


class _Lease:
    """A transaction that may have locks, and its last step in each group."""

    __slots__ = ("began_ms", "is_preparing", "number", "steps")

    def __init__(self, number: int, began_ms: int) -> None:
        self.number = number
        self.began_ms = began_ms
        self.is_preparing = True
        """Whether the last step was a HOLD."""
        self.steps: dict[int, Replies] = {}


class RouterLanes(TransactionLanes):
    """The lanes of one shard. On its loop."""

    def __init__(
        self, router: KvRouter, clock: Clock, random_bits: Callable[[int], int], bytes_max: int
    ) -> None:
        super().__init__(bytes_max)
        self._router = router
        self._clock = clock
        self._random_bits = random_bits
        self._free: list[int] = []
        self._count = 0
        self._finished: dict[int, list[int]] = {}
        # The groups that have had a FORGET in this second. Each costs a log entry.
        self._told_lately: set[int] = set()
        self._seconds = 0
        self._used: set[int] = set()
        self._leases: dict[int, _Lease] = {}
        self._renewed_ms = 0

    @property
    def in_flight(self) -> int:
        """The number of lanes in use."""
        return self._count - len(self._free)

    def take(self) -> int:
        if self._free:
            lane = self._free.pop()
            self._used.add(lane)
        elif self._count < LANES_MAX:
            lane = self._count = self._count + 1
        else:
            return 0
        self._router.begin_lane(lane)
        return lane

    def give_back(self, lane: int) -> None:
        self._leases.pop(lane, None)
        self._free.append(lane)

    def new_number(self) -> int:
        return self._random_bits(63) | 1

    def now_ms(self) -> int:
        return self._clock.elapsed_ms() + self._clock.epoch_ms

    def submit(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        step = decode_unit(commands) if is_commit_step(commands) else None
        lease = self._leases.get(lane)
        if isinstance(step, HoldStep) and (lease is None or lease.number != step.number):
            lease = self._leases[lane] = _Lease(step.number, self._clock.elapsed_ms())
        if lease is not None and isinstance(step, (HoldStep, DecideStep, FinishStep)):
            lease.is_preparing, lease.steps[group] = isinstance(step, HoldStep), slot
        self._router.submit_on_lane(lane, group, commands, slot)

    def call(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        self._router.call_on_lane(lane, group, commands, slot)

    def forget(self, coordinator: int, number: int) -> None:
        self._finished.setdefault(coordinator, []).append(number)

    def tick(self) -> None:
        """Renew leases, and tell the groups which of their transactions are finished."""
        if self._leases:
            self._renew(self._clock.elapsed_ms())
        for coordinator in [*self._finished]:
            numbers = self._finished[coordinator]
            if coordinator in self._told_lately and len(numbers) < FORGOTTEN_MAX:
                continue
            lane = self.take()
            if not lane:
                return
            self._told_lately.add(coordinator)
            told, rest = numbers[:FORGOTTEN_MAX], numbers[FORGOTTEN_MAX:]
            if rest:
                self._finished[coordinator] = rest
            else:
                del self._finished[coordinator]
            slot = StepResults(NO_CLIENT, coordinator, 2, self._told(lane))
            self.submit(lane, coordinator, [[TOGETHER], ForgetStep.encode(told)], slot)

    def _renew(self, now_ms: int) -> None:
        if now_ms < self._renewed_ms + RENEWAL_MILLISECONDS:
            return
        self._renewed_ms = now_ms
        due: dict[int, list[int]] = {}
        for lane, lease in self._leases.items():
            is_due = RENEWAL_MILLISECONDS <= now_ms - lease.began_ms < 1000 * HOLD_SECONDS_MAX
            if is_due and self._is_in_progress(lane, lease):
                for group in lease.steps:
                    due.setdefault(group, []).append(lease.number)
        for group, numbers in due.items():
            slot = StepResults(NO_CLIENT, group, 1, lambda _group, _results: None)
            self.call(_LEASE_LANE, group, [Lease.encode(numbers)], slot)

    def _is_in_progress(self, lane: int, lease: _Lease) -> bool:
        """Return whether a transaction may keep its locks: not while a group has failed."""
        unanswered = [group for group, slot in lease.steps.items() if slot.waiting]
        if not lease.is_preparing:
            return bool(unanswered)
        return not any(self._router.is_unreachable(lane, group) for group in unanswered)

    def housekeep(self) -> None:
        """Free what unused lanes keep, and allow the next FORGET. Called once a second."""
        self._told_lately.clear()
        self._seconds += 1
        if self._seconds % UNUSED_SECONDS == 0:
            self._router.close_lanes({lane for lane in self._free if lane not in self._used})
            self._used.clear()

    def _told(self, lane: int) -> TakeResults:
        # If the answer was lost, the leader of the coordinator group asks again.
        return lambda _group, _results: self.give_back(lane)
