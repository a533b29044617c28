"""Many clients of one shard write their own keys in several groups, while a node fails."""

from __future__ import annotations

import asyncio
import contextlib
from itertools import combinations, count

import pytest

from rafter_kv.slots import group_by_slot, slot_of
from tests.nemesis.clients import Connection, LostError
from tests.sim.load import Application
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, bring_back, let_pass, scripted
from tests.sim.simulation import Cluster
from tests.support.scale import scaled

GROUPS = (1, 2, 3, 4)
_OWNERS = group_by_slot(len(GROUPS))
TURNS = 8


class Writer:
    """Increments a counter in each of some groups, in TURNS transactions."""

    def __init__(self, cluster: Cluster, node: int, groups: tuple[int, ...]) -> None:
        names = (b"%s:%d" % (bytes(groups).hex().encode(), number) for number in count())
        self.keys = [next(key for key in names if _OWNERS[slot_of(key)] == g) for g in groups]
        self.groups = groups
        self.acknowledged = 0
        self.seconds = 0.0
        self.task = cluster._make_loop("of a test").create_task(self._write(cluster, node))

    async def _write(self, cluster: Cluster, node: int) -> None:
        commands = [(b"MULTI",), *[(b"INCR", key) for key in self.keys], (b"EXEC",)]
        connection = await Connection.open((cluster.nodes[node].host, CLIENT_PORT))
        began = asyncio.get_running_loop().time()
        with contextlib.closing(connection), contextlib.suppress(LostError):
            for turn in range(1, TURNS + 1):
                connection.send(commands)
                replies = [await connection.receive(20.0) for _ in commands]
                if replies[-1] != [turn] * len(self.keys):
                    break
                self.acknowledged = turn
        self.seconds = asyncio.get_running_loop().time() - began


def write_through_crash(cluster: Cluster, front: int, lost: int) -> list[Writer]:
    """Run writers, and check that each transaction took effect in all of its groups or none."""
    spans = [*combinations(GROUPS, 2), *combinations(GROUPS, 3)]
    writers = [Writer(cluster, front, groups) for groups in spans]
    while not all(each.acknowledged for each in writers):
        let_pass(cluster, cluster.world.draw.uniform(0, 0.01))
        assert not all(each.task.done() for each in writers)
    cluster.nodes[lost].is_kept_down = True
    cluster.nodes[lost].kill()
    cluster.world.wait(60.0, lambda: all(each.task.done() for each in writers))
    bring_back(cluster.nodes[lost])
    let_pass(cluster, 4.0)
    for writer in writers:
        writer.task.result()
        (value,) = {*ask(cluster, front, *[f"GET {key.decode()}" for key in writer.keys])}
        assert int(value) - writer.acknowledged in (0, 1)
    return writers


@pytest.mark.parametrize("seed", range(scaled(4, 24)))
def test_a_lost_group_fails_no_transaction_that_does_not_use_it(seed: int) -> None:
    group = GROUPS[seed % len(GROUPS)]
    with scripted(nodes=4, replication=1, groups=len(GROUPS), seed=seed) as cluster:
        (lost,) = cluster.live_replicas(group)
        for writer in write_through_crash(cluster, lost % 4 + 1, lost):
            if group not in writer.groups:
                assert writer.acknowledged == TURNS
                assert writer.seconds < 1


@pytest.mark.parametrize("seed", range(scaled(2, 12)))
def test_shared_commits_stay_atomic_when_their_shard_or_a_leader_crashes(seed: int) -> None:
    with scripted(groups=len(GROUPS), seed=seed) as cluster:
        write_through_crash(cluster, 1, 1 + seed % 2)


@pytest.mark.parametrize(
    "trigger", [[b"MGET"], [b"EVAL", b"redis.call('MGET', unpack(KEYS))", b"4"]]
)
def test_one_read_across_groups_does_not_chain_the_scripts_of_its_keys_for_ever(trigger):
    keys = [b"b", b"c", b"d", b"a"]
    assert {_OWNERS[slot_of(key)] for key in keys} == {*GROUPS}
    with scripted(nodes=1, groups=len(GROUPS)) as cluster:
        cluster.nodes[1].disk.sync_seconds = (0.06, 0.06)
        limiter, reader = Application(cluster, "limiter"), Application(cluster, "reader")
        for at in range(700):
            limiter.send([(b"EVAL", b"return redis.call('INCR', KEYS[1])", b"1", keys[at % 4])])
            if at in (40, 60, 80):
                reader.send([(*trigger, *keys)])
            let_pass(cluster, 0.005)
        assert "cross_group" not in ask(cluster, 1, "CLIENT LIST")[0]
        assert (limiter.finish(), reader.finish()) == ({"ok": 700}, {"ok": 3})
