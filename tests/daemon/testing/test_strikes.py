"""Faults that strike one after the other, and end."""

from __future__ import annotations

import pytest

from rafterd.testing.administrator import Administrator
from rafterd.testing.determinism import determined_by
from rafterd.testing.hosts import Host
from rafterd.testing.ledger import Ledger
from rafterd.testing.network import Network
from rafterd.testing.report import ALL
from rafterd.testing.strikes import Strikes
from rafterd.testing.world import World
from tests.daemon.testing.faulty import Store


async def idle(*_: object) -> None:
    """Ask for nothing."""


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_fault_kinds_are_equally_frequent_and_all_nodes_are_up_at_the_end(seed: int) -> None:
    world = World(seed)
    network = Network(world, (1e-3, 2e-3))
    story: list[str] = []
    ledger = Ledger(lambda _: None, lambda _: None)
    hosts = [Host(world, network, ledger, node, 3, Store, idle, story.append) for node in (1, 2, 3)]
    with determined_by(world):
        for host in hosts:
            host.start()
        spare = Host(world, network, ledger, 4, 4, Store, idle, story.append)
        administrator = Administrator(world, hosts, spare)
        strikes = Strikes(world, network, hosts, administrator, ALL, story.append)
        strikes.start()
        world.run_until(10.0)
        strikes.end()
        struck = strikes.tally.total()
        world.run_until(20.0)
        assert strikes.tally.total() == struck
        counts = [strikes.tally[kind] for kind in ALL]
        assert max(counts) - min(counts) <= 1
        assert all(host.group is not None for host in hosts)
        assert administrator.is_finished()
        spare.kill()
        while hosts:
            hosts.pop().kill()
