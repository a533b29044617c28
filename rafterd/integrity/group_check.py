"""The leader's side of one check of one group. See docs/guides/integrity.md."""

import asyncio
from collections.abc import Callable
from typing import Final

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import Result, is_error
from rafter_kv.server.front_end.in_flight.transaction_lanes import StepResults, TransactionLanes
from rafterd.integrity.examiner import FILES, KEYS, UNKNOWN, WORKING, map_query
from rafterd.kv_service.router.lanes import NO_CLIENT
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.multiraft.repair.verdict import INCOMPLETE, Verdict, judge, partition

PART_BYTES: Final = 32 << 20
"""The amount of data that is frozen at a time."""
SILENCE_SECONDS: Final = 5.0
"""A replica that shows no work for this long is left out of the check."""
POLL_SECONDS_MIN: Final = 0.005
POLL_SECONDS_MAX: Final = 0.25


class _Interrupted(Exception):
    """The check cannot be completed."""


class GroupCheck:
    """Queries all replicas. `ask(node, name)` returns False if the node is unreachable."""

    def __init__(
        self, replica: Replica, lanes: TransactionLanes, ask: Callable[[int, bytes], bool]
    ) -> None:
        self.group = replica.group
        self._replica = replica
        self._lanes = lanes
        self._ask = ask
        self._now_seconds = asyncio.get_running_loop().time
        self._term = replica.node.term
        self._membership = replica.node.membership
        # The nodes that have answered all queries so far.
        self._nodes = [*replica.members]
        self._name = b""
        self._answers: dict[int, int] = {}
        # The nodes whose answer is awaited, and when each has last shown work.
        self._awaited: dict[int, float] = {}

    def receive(self, node: int, name: bytes, answer: int) -> None:
        """Handle an answer from `Examiner`."""
        if name != self._name or node not in self._awaited or answer == UNKNOWN:
            return
        if answer == WORKING:
            self._awaited[node] = self._now_seconds()
        else:
            self._answers[node] = answer
            del self._awaited[node]

    async def run(self) -> Verdict:
        """Verify the files, compare the data, and recheck any differences.

        All parts are judged together: two replicas may be wrong in different parts.
        """
        replica = self._replica
        try:
            files = await self._gather(b"%s %d" % (FILES, self._lanes.new_number()))
            sets, differing = await self._compare(self._parts())
            if len(sets) > 1 and sets != (await self._compare(differing))[0]:
                return Verdict(INCOMPLETE, "a difference was not confirmed")
        except _Interrupted as error:
            return Verdict(INCOMPLETE, str(error))
        damaged = [node for node, is_damaged in files.items() if is_damaged]
        return judge(
            sets, damaged, members=replica.members, voters=replica.voters, leader=replica.leader
        )

    def _parts(self) -> list[range]:
        machine = self._replica.machine
        size_bytes = machine.used_bytes if isinstance(machine, KeyValueMachine) else 0
        width = max(1, BUCKET_COUNT * PART_BYTES // max(PART_BYTES, size_bytes))
        buckets = range(BUCKET_COUNT)
        return [buckets[first : first + width] for first in buckets[::width]]

    async def _compare(self, parts: list[range]) -> tuple[list[list[int]], list[range]]:
        """Return the sets of equal replicas, and the parts that differ."""
        differing: dict[range, dict[int, int]] = {}
        for part in parts:
            is_map = self.group == SYSTEM_GROUP
            name = map_query(self._replica) if is_map else await self._mark(part)
            digests = await self._gather(name)
            if len({*digests.values()}) > 1:
                differing[part] = digests
        whole = {node: tuple(each[node] for each in differing.values()) for node in self._nodes}
        return partition(whole), [*differing]

    async def _mark(self, part: range) -> bytes:
        """Commit a mark at which all replicas freeze a part, and return its name."""
        lanes, done = self._lanes, asyncio.Event()
        name = b"%s %d %d %d" % (KEYS, part.start, part.stop, lanes.new_number())
        lane = lanes.take()
        if not lane:
            raise _Interrupted("too many transactions are in progress")

        def answered(_group: int, _results: list[Result]) -> None:
            lanes.give_back(lane)
            done.set()

        results = StepResults(NO_CLIENT, self.group, 2, answered)
        lanes.submit(lane, self.group, [[TOGETHER], [b"RAFTER.MARK", name]], results)
        await done.wait()  # the router answers within the request timeout
        if is_error(results.replies[-1]):
            raise _Interrupted(str(results.replies[-1])[1:])
        return name

    async def _gather(self, name: bytes) -> dict[int, int]:
        """Return the answers to a query by node."""
        self._name, self._answers = name, {}
        self._awaited = dict.fromkeys(self._nodes, self._now_seconds())
        pause_seconds = POLL_SECONDS_MIN
        while self._awaited:
            for node, seconds in [*self._awaited.items()]:
                if self._now_seconds() - seconds > SILENCE_SECONDS or not self._ask(node, name):
                    del self._awaited[node]
            await asyncio.sleep(pause_seconds)
            pause_seconds = min(1.5 * pause_seconds, POLL_SECONDS_MAX)
            self._require_same_group()
        self._nodes = sorted(self._answers)
        if self._replica.leader not in self._nodes:
            raise _Interrupted("the leader could not examine its own replica")
        return self._answers

    def _require_same_group(self) -> None:
        node = self._replica.node
        if self._replica.is_condemned or not node.is_leader or node.term != self._term:
            raise _Interrupted("the leader has changed")
        if node.membership != self._membership or node.membership.is_joint:
            raise _Interrupted("the members are changing")
