"""The lanes on which transactions over several groups reach the leaders.

A lane has a session of its own with each group that it has led to. Lanes that were given back last
are taken first, so there are no more sessions than there have been transactions at a time.
"""

from collections.abc import Callable
from typing import Final

from rafter_kv.front_end.reply_slot import CommandSource, Replies
from rafter_kv.front_end.transaction_lanes import StepResults, TakeResults, TransactionLanes
from rafter_kv.machine.steps import FORGET, TOGETHER
from rafterd.routing.clock import Clock
from rafterd.routing.router import Router

UNUSED_SECONDS: Final = 60
"""A lane that was free for this long, or up to twice as long, keeps no sessions."""
LANES_MAX: Final = 1024
"""Transactions over several groups that one shard has under way."""
FORGOTTEN_MAX: Final = 1024
"""Transactions in one FORGET."""
NO_CLIENT: Final = CommandSource(False)
"""Where steps come from that no client waits for."""


class RouterLanes(TransactionLanes):
    """The lanes of one shard. On its loop."""

    def __init__(
        self, router: Router, clock: Clock, random_bits: Callable[[int], int], bytes_max: int
    ) -> None:
        super().__init__(bytes_max)
        self._router = router
        self._clock = clock
        self._random_bits = random_bits
        self._free: list[int] = []
        self._count = 0
        self._finished: dict[int, list[int]] = {}
        self._seconds = 0
        self._used: set[int] = set()

    @property
    def under_way(self) -> int:
        """The number of lanes that are taken."""
        return self._count - len(self._free)

    def take(self) -> int:
        """See `TransactionLanes`."""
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
        """See `TransactionLanes`."""
        self._free.append(lane)

    def new_number(self) -> int:
        """See `TransactionLanes`."""
        return self._random_bits(63) | 1

    def now_ms(self) -> int:
        """See `TransactionLanes`."""
        return self._clock.elapsed_ms() + self._clock.epoch_ms

    def submit(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        """See `TransactionLanes`."""
        self._router.submit_on_lane(lane, group, commands, slot)

    def call(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        """See `TransactionLanes`."""
        self._router.call_on_lane(lane, group, commands, slot)

    def forget(self, home: int, number: int) -> None:
        """See `TransactionLanes`."""
        self._finished.setdefault(home, []).append(number)

    def tick(self) -> None:
        """Tell the groups which of their transactions are finished."""
        for home in [*self._finished]:
            lane = self.take()
            if not lane:
                return
            numbers = self._finished[home]
            told, rest = numbers[:FORGOTTEN_MAX], numbers[FORGOTTEN_MAX:]
            if rest:
                self._finished[home] = rest
            else:
                del self._finished[home]
            words = [b"%d" % number for number in told]
            slot = StepResults(NO_CLIENT, home, 2, self._told(lane))
            self.submit(lane, home, [[TOGETHER], [FORGET, *words]], slot)

    def housekeep(self) -> None:
        """Let go of what unused lanes keep. Called once a second."""
        self._seconds += 1
        if self._seconds % UNUSED_SECONDS == 0:
            self._router.close_lanes({lane for lane in self._free if lane not in self._used})
            self._used.clear()

    def _told(self, lane: int) -> TakeResults:
        # If the answer was lost, the leader of home asks again.
        return lambda _group, _results: self.give_back(lane)
