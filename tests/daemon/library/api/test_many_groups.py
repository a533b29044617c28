"""The work for many groups is proportional to their number. It is counted, not timed."""

import asyncio
import cProfile

import pytest

from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.snapshot_store import SnapshotStore
from rafterd import NodeClosed
from rafterd.library.api import founding
from rafterd.library.api.replicas import CHANGES_MAX, Replicas
from rafterd.library.catalog.records import GroupIdentity, GroupRecord
from rafterd.testing.determinism import determined_by
from rafterd.testing.hosts import BareHost
from rafterd.testing.network import Network
from rafterd.testing.run import DELAY_SECONDS, outside_of_loops
from rafterd.testing.world import World
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter
from tests.storage.snapshot_support import open_store, take
from tests.support.waiting import until


@with_nodes
async def test_all_who_wait_for_a_write_of_the_catalog_continue_together(nodes):
    gossip, saved = (await nodes.start(1, [1])).runtime.gossip, []

    async def save(group):
        gossip.put(group, GroupRecord(GroupIdentity(), 1))
        await gossip.save()
        saved.append(group)
        await asyncio.sleep(0)
        return len(saved)

    assert await asyncio.gather(*map(save, range(1, 101))) == [100] * 100


@pytest.mark.slow
@with_nodes
async def test_replicas_that_wait_for_their_members_are_not_ticked(nodes):
    one, numbers = await nodes.start(1, (1, 2)), range(1, 6)
    creating = asyncio.gather(*(one.create_group(n, Counter) for n in numbers))
    engine = one.runtime.host.engine
    await until(lambda: len(engine.replicas) == 5 and not engine.active)
    two = await nodes.start(2, (1, 2))
    await asyncio.gather(*(two.join_group(n, Counter) for n in numbers))
    assert {group.members.voters for group in await creating} == {(1, 2)}


@with_nodes
async def test_openings_take_turns_and_those_that_wait_end_with_the_node(nodes):
    node, made = await nodes.start(1, [1]), []

    def make():
        made.append(True)
        return Counter()

    calls = [asyncio.create_task(node.open_group(n, make)) for n in range(1, 3 * CHANGES_MAX)]
    await asyncio.sleep(0)
    await nodes.stop(1)
    assert {*map(type, await asyncio.gather(*calls, return_exceptions=True))} == {NodeClosed}
    assert len(made) <= CHANGES_MAX


def watch_creation(how, count, seconds):
    """Open groups on three simulated nodes, and return those that node 1 leads at each tick."""
    world, seen, finished = World(0), [], []
    network = Network(world, DELAY_SECONDS)

    class Host(BareHost):
        async def _serve(self, node, _loop):
            call = node.create_group if self.node == 1 else getattr(node, how)
            await asyncio.sleep(0.5)
            await asyncio.gather(*(call(number, Counter) for number in range(1, count + 1)))
            finished.append(self.node)
            await asyncio.Future()

    with determined_by(world), outside_of_loops():
        hosts = [Host(world, network, node, 3) for node in (1, 2, 3)]
        for host in hosts:
            host.start()
        try:
            for tick in range(10, 20 * seconds):
                world.run_until(tick / 20)
                seen.append([each for each in hosts[0].program.status() if each.role == "leader"])
        finally:
            for host in hosts:
                host.kill()
    world.raise_violation()
    assert len(finished) == 3
    return seen


@pytest.mark.slow
def test_groups_add_their_members_a_few_at_a_time(monkeypatch):
    monkeypatch.setattr(founding, "FOUNDINGS_MIN", 2)
    monkeypatch.setattr(founding, "FOUNDINGS_MAX", 3)
    seen = watch_creation("join_group", 12, 5)
    assert max(sum(len(each.voters) < 3 for each in groups) for groups in seen) == 3


@pytest.mark.slow
def test_in_a_burst_each_group_is_founded_once_by_the_node_that_should_lead_it(monkeypatch):
    monkeypatch.setattr("rafterd.library.api.replicas.CHANGES_MAX", 2)
    monkeypatch.delattr(Replicas, "discard")
    groups = watch_creation("create_group", 24, 3)[-1]
    assert [each.group for each in groups] == [*range(3, 25, 3)]


def test_groups_that_are_stuck_give_up_their_turns():
    turns, count = founding.Foundings(lambda _: True), founding.FOUNDINGS_MIN
    assert [*map(turns.take_turn, range(count + 1))] == [True] * count + [False]
    assert not any(turns.tick(is_late=True) for _ in range(founding.TURN_TICKS))
    assert turns.tick(is_late=True) == [count]


@with_nodes
async def test_a_slow_tick_leaves_time_for_messages(nodes, monkeypatch):
    node, loop = await nodes.start(1, [1]), asyncio.get_running_loop()
    clock, began, seconds = loop.time, [], 10 * node.config.tick_seconds
    monkeypatch.setattr(loop, "time", lambda: clock() + seconds * len(began))
    monkeypatch.setattr(node.runtime.admission, "poll", lambda: began.append(clock()))
    await until(lambda: len(began) > 4)
    assert began[4] - began[0] > 4 * 2 * node.config.tick_seconds


def calls_for(count):
    """Return the function calls with which three nodes create, reopen and delete groups."""
    world = World(0)
    network, numbers, finished = Network(world, DELAY_SECONDS), range(1, count + 1), []

    async def use(node, number):
        group = await node.create_group(number, Counter)
        await group.propose(b"1", timeout=60)
        await group.snapshot()

    async def delete(node, number):
        if node.config.node_id == 1:
            await node.delete_group(number)

    class Host(BareHost):
        async def _serve(self, node, _loop):
            for step in steps:
                await asyncio.gather(*(step(node, number) for number in numbers))
                finished.append(self.node)
                total = len(finished) + -len(finished) % 3
                while len(finished) < total:  # noqa: ASYNC110 - in virtual time
                    await asyncio.sleep(0.01)
            await asyncio.Future()

    def run_until(total):
        with cProfile.Profile() as profile:
            world.wait(120, lambda: len(finished) >= total)
        world.raise_violation()
        assert len(finished) >= total
        return sum(function.callcount for function in profile.getstats())

    calls = []
    with determined_by(world), outside_of_loops():
        hosts = [Host(world, network, node, 3) for node in (1, 2, 3)]
        for steps in ([use], [use, delete]):
            for host in hosts:
                host.start()
            try:
                for _ in steps:
                    calls.append(run_until(3 * (len(calls) + 1)))
            finally:
                for host in hosts:
                    host.kill()
    return calls


@pytest.mark.long
@pytest.mark.interpreted
def test_creating_reopening_and_deleting_take_the_same_work_for_each_of_more_groups():
    few, many = calls_for(16), calls_for(64)
    assert all(more < 1.5 * 4 * less for less, more in zip(few, many, strict=True))


def test_opening_a_group_does_not_list_the_snapshots_of_all(tmp_path):
    listed = []

    class Listing:
        def __getattr__(self, name):
            return getattr(REAL_FILE_SYSTEM, name)

        def names(self, path):
            listed.append(path)
            return REAL_FILE_SYSTEM.names(path)

    first = open_store(REAL_FILE_SYSTEM, tmp_path)
    for group in (1, 2, 3):
        take(first, 10, group=group)
    (leftover,) = first.remove_group(3).paths
    store = SnapshotStore(first.root, files=Listing())
    assert [[*store.open([group])] for group in (1, 2, 3, 4)] == [[1], [2], [], []]
    assert (listed.count(store.root), leftover.exists()) == (1, False)
