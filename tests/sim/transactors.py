"""Clients of a simulation that run transactions over several groups: those of the nemesis.

They transfer between accounts, append to mirrored strings, count under WATCH, and set keys by MSET,
JSON.MSET, COPY and scripts (`tests/nemesis/workload.py`). Others renew and observe a lease that
expires, or use the keys and the stream of a change feed (`tests/nemesis/feed_audit.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection

from rafterd.testing.loops import SimLoop
from rafterd.testing.world import NANOSECONDS, World
from tests.linear.history import History, Outcome
from tests.nemesis.clients import RETRY_SECONDS, Address, Client, Connection, LostError, Recorder
from tests.nemesis.feed_audit import FeedAudit
from tests.nemesis.judge import READERS_FROM, read_all
from tests.nemesis.workload import LEASES, OF_SEVERAL_GROUPS, Object, Team, keys_of
from tests.sim.gateways import Entrances
from tests.sim.plans import CLIENT_PORT, Plan, host_of

CLIENTS = 4
FIRST_CLIENT = 100
"""Their numbers in the history are above those of all other clients."""
TURNS = (20, 100)
"""How often each begins an operation in a run, if nothing holds it up: at least, and at most."""
WRITES = ("write_many", "append", "add")
EXECUTED = "transactions executed"
"""Counted for each write that was acknowledged and needed the keys of several groups."""
LEASE_THINK_SECONDS = 0.025
LEASES_ACQUIRED = "leases acquired"
"""Nobody releases a lease, so all but the first follow an expiration."""
FEED_THINK_SECONDS = 0.15
AUDITED = "feed entries checked"


class Transactors:
    """Some clients that compete for the same objects until the last fault, and what they saw."""

    def __init__(
        self,
        world: World,
        loop: SimLoop,
        plan: Plan,
        entrances: Entrances,
        group_of: Callable[[bytes], int],
    ) -> None:
        self._world = world
        self._loop = loop
        self._plan = plan
        self._entrances = entrances
        self._group_of = group_of
        sorts = world.draw.sample(OF_SEVERAL_GROUPS, len(OF_SEVERAL_GROUPS))
        self._team = Team(int(plan.databases > 1), world.draw, sorts)
        if plan.has_observers:
            self._team = Team(0, world.draw, ["spread"], at_a_time=1)
        self._recorder = Recorder(lambda: int(world.now * NANOSECONDS))
        self._audit = FeedAudit(self._any_address, world.draw, FEED_THINK_SECONDS)
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def history(self) -> History:
        return self._recorder.history

    def begin(self) -> None:
        if self._plan.has_observers:
            self._start(self._team, 1, LEASE_THINK_SECONDS)
            self._start(self._team.observers(), CLIENTS, LEASE_THINK_SECONDS / 5)
            return
        turns = min(max(self._plan.operations // 100, TURNS[0]), TURNS[1])
        think_seconds = self._plan.work_seconds / turns
        self._start(self._team, CLIENTS, think_seconds)
        draw = self._world.draw
        leases = Team(self._team.database, draw, draw.sample(LEASES, len(LEASES)), at_a_time=1)
        self._start(leases, 2, LEASE_THINK_SECONDS)
        self._start(leases.observers(), 2, LEASE_THINK_SECONDS)
        self._tasks.append(self._loop.create_task(self._work(self._audit)))

    def _start(self, team: Team, count: int, think_seconds: float) -> None:
        anywhere, first = [(host_of(1), CLIENT_PORT)], FIRST_CLIENT + len(self._tasks)
        for number in range(first, first + count):
            client = Client(
                number, team, anywhere, self._recorder, self._world.draw, think_seconds,
                lambda _address: Connection.open(self._any_address()),
            )  # fmt: skip
            self._tasks.append(self._loop.create_task(self._work(client)))

    def _any_address(self) -> Address:
        return self._entrances[self._world.draw.choice(sorted(self._entrances))].host, CLIENT_PORT

    async def _work(self, client: Client | FeedAudit) -> None:
        """Run a client, but for the times in which all rest."""
        while self._world.now < self._plan.work_seconds:
            is_resting = asyncio.Event()
            self._loop.call_later(self._plan.busy_seconds(self._world.now), is_resting.set)
            await client.run(is_resting)
            await asyncio.sleep(self._plan.rest_seconds(self._world.now) + RETRY_SECONDS)

    def finish(self, seconds: float) -> None:
        """Let the clients have their last answers."""
        for task in self._tasks:
            self._await(task, seconds, "a client of transactions does not end")
        for error in self._recorder.errors:
            # These clients give up sooner than a slow cluster answers.
            is_unexpected = self._plan.expects_no_errors and error != "no answer in time"
            if is_unexpected or error.startswith("RAFTER."):
                self._world.violated(f"a transaction failed with {error}")
        self._world.tally[LEASES_ACQUIRED] += sum(
            each.kind == "acquire" and each.result is True for each in self.history.operations
        )
        wide = {each.name for each in self._team.objects if len(self._groups_of(each)) > 1}
        self._world.tally[EXECUTED] += sum(
            each.key in wide and each.outcome is Outcome.OK and each.kind in WRITES
            for each in self.history.operations
        )

    def check_feed(self, seconds: float) -> None:
        """Compare the entries of the feed with the history. All groups must be live."""
        self._await(self._loop.create_task(self._audit.check()), seconds, "a feed cannot be read")
        self._world.tally[AUDITED] += len(self._audit.entries)
        for problem in self._audit.problems:
            self._world.violated(f"a change feed is wrong: {problem}")

    def read_back(self, live: Collection[int], seconds: float) -> None:
        """Read each object whose groups are all `live`."""
        objects = [each for each in self._team.objects if self._groups_of(each) <= {*live}]
        self._read(objects, seconds)

    def read_like(self, others: Transactors, seconds: float) -> None:
        """Read here the objects of another cluster."""
        self._read(others._team.objects, seconds)

    def _groups_of(self, target: Object) -> set[int]:
        return {*map(self._group_of, keys_of(target.sort, target.name))}

    def _read(self, objects: list[Object], seconds: float) -> None:
        async def insist(target: Object) -> None:
            while True:
                with contextlib.suppress(LostError):
                    address = self._any_address()
                    if await read_all(
                        address, READERS_FROM, target.database, [target], self._recorder
                    ):
                        return
                await asyncio.sleep(RETRY_SECONDS)

        tasks = {target.name: self._loop.create_task(insist(target)) for target in objects}
        for name, task in tasks.items():
            self._await(task, seconds, f"{name} cannot be read")

    def _await(self, task: asyncio.Task[None], seconds: float, otherwise: str) -> None:
        self._world.wait(seconds, task.done)
        for strange in self._recorder.strange:
            self._world.violated(f"a transaction was seen in part, or answered wrongly: {strange}")
        if not task.done():
            self._world.violated(otherwise)
        self._world.raise_violation()
        task.result()
