"""After `catch_up`, the local replica has every acknowledged command."""

import asyncio

import pytest

from rafterd import NotExecuted
from rafterd.library.api.read_barrier import ReadBarrier
from rafterd.testing import SimulationFailed, simulate
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter
from tests.support.waiting import until


@pytest.mark.parametrize("threaded", [False, pytest.param(True, marks=pytest.mark.slow)])
@with_nodes
async def test_each_node_reads_its_own_writes_locally_but_not_without_a_quorum(nodes, threaded):
    async def work(group):
        for _ in range(5):
            written = await group.propose(b"1", timeout=30)
            await group.catch_up(timeout=30)
            assert await group.read("value", stale=True) >= written

    groups = await nodes.three(threaded=threaded)
    await asyncio.gather(*map(work, groups * 4))
    await nodes.stop(2, 3)
    with pytest.raises(NotExecuted, match="not caught up"):
        await groups[0].catch_up(timeout=0.1)


@pytest.mark.slow
@with_nodes
async def test_a_learner_catches_up_and_a_removed_replica_refuses(nodes):
    one, _, three = await nodes.three()
    await one.add(3, nodes.address(3), learner=True)
    await one.propose(b"1", timeout=30)
    await three.catch_up(timeout=30)
    assert await three.read("value", stale=True) == 2
    await one.remove(3)
    await until(lambda: "was removed" in three.status().warning)
    with pytest.raises(NotExecuted, match="was removed"):
        await three.catch_up()


def test_the_simulator_finds_a_barrier_that_does_not_wait(monkeypatch):
    monkeypatch.setattr(ReadBarrier, "wait", lambda *_: asyncio.sleep(0))
    with pytest.raises(SimulationFailed, match="caught up without"):
        simulate(Counter, lambda _: b"1", seeds=range(20))
