"""One host and its program: what it has after each of its ends."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from rafterd.library.api.group import Group
from rafterd.testing.determinism import determined_by
from rafterd.testing.hosts import Host
from rafterd.testing.ledger import Ledger, numbered
from rafterd.testing.network import Network
from rafterd.testing.world import World
from tests.daemon.testing.faulty import Store

SECONDS = 5.0


class Bench:
    """A world with one host, whose program proposes a command whenever it starts."""

    def __init__(self) -> None:
        self.world = World(3)
        self.ledger = Ledger(self.fail, self.fail)
        self.story: list[str] = []
        self.host = Host(
            self.world, Network(self.world, (1e-3, 2e-3)), self.ledger, 1, 1, Store, self.client,
            self.story.append,
        )  # fmt: skip

    def fail(self, found: object) -> None:
        self.world.violated(str(found))

    async def client(self, _host: Host, group: Group) -> None:
        number = len(self.ledger.commands) + 1
        await group.propose(numbered(number, b"a=1"))
        await asyncio.sleep(SECONDS)

    def wait(self, count: int) -> None:
        self.world.wait(SECONDS, lambda: len(self.ledger.commands) == count)
        assert len(self.ledger.commands) == count


@pytest.fixture
def bench() -> Iterator[Bench]:
    bench = Bench()
    with determined_by(bench.world):
        bench.host.start()
        bench.wait(1)
        yield bench
        bench.host.kill()
        bench.host.close_machines()


def test_a_crashed_program_resumes(bench: Bench) -> None:
    bench.host.kill()
    assert (bench.host.loop, bench.host.group, bench.host.machine) == (None, None, None)
    bench.host.start()
    bench.wait(2)
    assert bench.host.machine is not None
    assert bench.host.machine.machine.numbers == {"a": 2}
    assert bench.story == ["node 1 leads", "node 1 leads"]


def test_a_library_group_replaces_a_crashed_leader_within_a_tick() -> None:
    world = World(3)
    findings: list[object] = []
    network, ledger = Network(world, (1e-4, 1e-3)), Ledger(findings.append, findings.append)
    story: list[str] = []

    async def idle(_host: Host, _group: Group) -> None:
        await asyncio.sleep(SECONDS)

    hosts = [Host(world, network, ledger, n, 3, Store, idle, story.append) for n in (1, 2, 3)]
    with determined_by(world):
        for host in hosts:
            host.start()
        world.run_until(SECONDS)
        [leader] = [host for host in hosts if story[-1] == f"{host.name} leads"]
        story.clear()
        leader.kill()
        world.run_until(world.now + leader.config.tick_seconds)
        assert [line.endswith(" leads") for line in story] == [True]
        for host in hosts:
            host.kill()
            host.close_machines()
    world.raise_violation()
    assert not findings


def test_a_host_without_power_starts_nothing_and_has_what_was_synced(bench: Bench) -> None:
    bench.host.lose_power()
    bench.host.start()
    assert bench.host.loop is None
    bench.host.power_up()
    bench.wait(2)


def test_code_reads_the_clocks_of_its_host(bench: Bench) -> None:
    bench.host.clock.jump(1000.0)
    assert bench.world.clocks is None
    with bench.host.clocks():
        assert bench.world.clocks is bench.host.clock
    assert bench.world.clocks is None
