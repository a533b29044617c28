"""Orders for a group that its leader carries out: founders in the log, and members."""

from __future__ import annotations

import asyncio
from typing import Any

from rafterd.library.api.session_machine import FOUND, SessionMachine, Wanted
from rafterd.library.api.settling import Settler
from tests.daemon.library.machines import Counter


class FakeReplica:
    group = 1
    is_leader = True

    def __init__(self) -> None:
        self.machine = SessionMachine(1, Counter(), (1, 2, 3), lambda *_: None)


class Keeper:
    """Counts its steps, and is done after two."""

    steps = 0

    def look_at(self, _replica: object, wanted: dict[int, Wanted]) -> bool:
        assert wanted == {4: Wanted("host:1", "voter")}
        self.steps += 1
        return self.steps == 2


class Bench:
    def __init__(self) -> None:
        self.replica = FakeReplica()
        self.submitted: list[tuple[int, list[bytes], asyncio.Future[Any]]] = []
        self.keeper = Keeper()
        replicas: Any = {1: self.replica}
        keeper: Any = self.keeper
        self.settler = Settler(replicas, keeper, self.submit)
        self.settler.add(1)
        self.settler.add(2)  # it is not open, and passed over

    def submit(self, group: int, command: list[bytes]) -> asyncio.Future[Any]:
        outcome = asyncio.get_running_loop().create_future()
        self.submitted.append((group, command, outcome))
        return outcome


def test_a_leader_writes_down_the_initial_members_until_the_log_has_them() -> None:
    async def main() -> None:
        bench = Bench()
        bench.replica.is_leader = False
        bench.settler.poll()
        assert not bench.submitted
        bench.replica.is_leader = True
        bench.settler.poll()
        bench.settler.poll()
        ((group, command, outcome),) = bench.submitted
        assert (group, command) == (1, [FOUND, b"1,2,3"])
        outcome.set_result("-TIMEOUT nobody knows")
        bench.settler.poll()
        assert len(bench.submitted) == 2

    asyncio.run(main())


def test_a_group_is_looked_at_until_its_members_are_as_ordered() -> None:
    async def main() -> None:
        bench = Bench()
        bench.replica.machine.initial_members = b"1,2,3"
        bench.replica.machine.wanted = {4: Wanted("host:1", "voter")}
        for _ in range(4):
            bench.settler.poll()
        assert bench.keeper.steps == 2
        assert not bench.submitted

    asyncio.run(main())
