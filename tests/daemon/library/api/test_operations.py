"""Repair, recovery, import and deletion of library groups."""

import asyncio
import itertools
from functools import partial

import pytest

from rafter_storage.errors import StorageError
from rafterd import GroupFailed, NotExecuted, ReplicasDiffer, import_group, recover_groups
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter, Digested, Ledger
from tests.support.waiting import until


@pytest.mark.slow
@pytest.mark.parametrize(
    ("values", "kept"), [((1, 1, 99), 1), ((99, 1, 1), 1), ((7, 8, 9), 7)], ids=str
)
@with_nodes
async def test_replicas_that_differ_get_the_state_of_the_majority_or_else_the_leader(
    nodes, values, kept
):
    groups = await nodes.three(Digested)
    await groups[0].transfer(1)
    assert (await groups[0].check()).equal == [[1, 2, 3]]
    events = nodes[1].events()
    for node, value in enumerate(values, 1):
        nodes[node].machine_of(1).machine.value = value
    await groups[0].check()
    assert "the data differs" in (await first_difference(events)).detail
    for group in groups:
        await group.wait_for("value", kept.__eq__, timeout=30)
    await until(lambda: not any(group.status().warning for group in groups))
    assert (await groups[0].check()).equal == [[1, 2, 3]]
    await nodes.stop(1)
    assert await groups[2].propose(b"1", timeout=30) == kept + 1


@pytest.mark.slow
@with_nodes
async def test_a_machine_on_disk_that_cannot_be_reset_is_not_discarded(nodes, caplog):
    class Odd(Ledger):
        def digest(self):
            return int(self is made[3])

    made = {n: Odd(nodes.path / f"ledger{n}") for n in (1, 2, 3)}
    groups = [await nodes.open(n, partial(made.get, n)) for n in made]
    await groups[0].propose(b"a", timeout=30)
    await groups[0].check()
    await until(lambda: "rebuild it by hand" in caplog.text)
    assert not groups[2].status().failure


async def first_difference(events):
    async with asyncio.timeout(30):
        return await anext(each async for each in events if isinstance(each, ReplicasDiffer))


@pytest.mark.slow
@with_nodes
async def test_the_first_report_of_a_difference_names_the_wrong_replica(nodes):
    one, _, _ = await nodes.three(Digested)
    streams = [nodes[node].events() for node in (1, 2, 3)]
    nodes[3].machine_of(1).machine.value = 99
    await one.check()
    for events in streams:
        assert "rebuild the replica on node 3" in (await first_difference(events)).detail


@with_nodes
async def test_a_member_without_a_digest_does_not_hide_a_difference(nodes, monkeypatch):
    monkeypatch.setattr("rafterd.library.api.integrity.WAIT_SECONDS", 0.1)
    one, _, _ = await nodes.three(Digested)
    events = nodes[1].events()
    nodes[2].machine_of(1).machine.digest = lambda: 1 / 0
    nodes[3].machine_of(1).machine.value = 99
    check = asyncio.create_task(one.check())
    assert "no answer from node 2" in (await first_difference(events)).detail
    check.cancel()


@pytest.mark.slow
@with_nodes
async def test_a_new_group_does_not_inherit_the_difference_of_a_deleted_one(nodes):
    old = await nodes.three(Digested)
    nodes[3].machine_of(1).machine.value = 99
    await old[0].check()
    await until(lambda: all(group.status().warning for group in old))
    await nodes[1].delete_group(1)
    for group in old:
        with pytest.raises(GroupFailed, match="deleted"):
            await group.propose(b"1")
    for group in await asyncio.gather(*(nodes[n].create_group(1, Counter) for n in (1, 2, 3))):
        await group.propose(b"1", timeout=30)
        assert "differs" not in group.status().warning


@pytest.mark.slow
@with_nodes
async def test_a_nondeterministic_machine_is_detected_without_a_call(nodes):
    numbers = itertools.count()

    class Random(Digested):
        def apply(self, commands):
            return super().apply([b"%d" % next(numbers) for _ in commands])

    for node in (1, 2, 3):
        group = await (await nodes.start(node, check_seconds=0.2)).open_group(1, Random)
    await group.propose(b"")
    await until(lambda: group.status().warning)


@pytest.mark.slow
@with_nodes
async def test_a_replica_with_a_corrupt_log_is_rebuilt(nodes):
    one, _, three = await nodes.three()
    for count, command in enumerate([b"0" * 99, b"0", b"0"], 2):
        await one.propose(command)
        await three.wait_for("commands", count.__eq__)
    await nodes.stop(3)
    for path in nodes.configs[3].data.rglob("*"):
        if path.is_file():
            with path.open("r+b") as file:
                if (at := file.read(1 << 20).find(b"0" * 99)) > 0:
                    file.seek(at)
                    file.write(b"1")
    with pytest.raises(GroupFailed):
        await nodes.open(3)
    three = await nodes[3].rebuild_group(1)
    await nodes.stop(1)
    assert await three.propose(b"1", timeout=30) == 2


@pytest.mark.slow
@with_nodes
async def test_a_replica_that_the_quorum_needs_is_not_discarded(nodes):
    one, _, _ = await nodes.three()
    await nodes.stop(2)
    with pytest.raises(NotExecuted, match="no quorum without this replica"):
        await nodes[3].rebuild_group(1, timeout=0.5)
    assert await one.propose(b"1", timeout=30) == 2


@pytest.mark.slow
@with_nodes
async def test_another_node_replaces_a_lost_one_in_all_groups(nodes):
    await nodes.three()
    for node in (1, 2, 3):
        second = await nodes[node].open_group(2, Counter)
    await second.propose(b"5")
    await nodes.wipe(3)
    await nodes.start(4, peers=[1, 2])
    joining = asyncio.gather(*(nodes[4].join_group(number, Counter) for number in (1, 2)))
    await nodes[1].replace_node(3, by=4, address=nodes.address(4))
    assert [status.voters for status in nodes[1].status()] == [(1, 2, 4)] * 2
    assert [await group.wait_for("value") for group in await joining] == [1, 5]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["open_group", "create_group"])
@with_nodes
async def test_one_survivor_recovers_a_group_and_an_abandoned_replica_stops(nodes, how):
    one, _, _ = await nodes.three(how=how)
    await one.snapshot()
    await one.propose(b"1")
    await one.wait_for("value", lambda value: value == 2)
    with pytest.raises(StorageError):
        recover_groups(nodes.configs[1].data, [1])
    await nodes.wipe(2)
    await nodes.stop(1, 3)
    assert [each.abandoned for each in recover_groups(nodes.configs[1].data, [1])] == [(2, 3)]
    one = await nodes.open(1, how=how)
    assert await one.propose(b"1") == 3
    two, three = await nodes.open(2, how=how), await nodes.open(3, how=how)
    await until(lambda: "rebuild_group(1)" in three.status().failure)
    await nodes[3].rebuild_group(1)
    await until(lambda: two.members.voters == (1, 2, 3))
    await nodes.stop(1)
    assert await three.propose(b"1", timeout=30) == 4


@pytest.mark.slow
@with_nodes
async def test_a_recovery_leaves_the_groups_alone_that_still_have_a_quorum(nodes):
    await nodes.three()
    pair = [await nodes[n].open_group(2, Counter, members=[1, 2]) for n in (1, 2)]
    await pair[0].propose(b"1", timeout=30)
    await nodes.stop(1, 2, 3)
    with pytest.raises(ValueError, match="no healthy group"):
        recover_groups(nodes.configs[1].data)
    assert [each.group for each in recover_groups(nodes.configs[1].data, lost=[2])] == [2]


@pytest.mark.slow
@with_nodes
async def test_create_group_opens_a_recovered_group_without_its_lost_members(nodes):
    await nodes.three(how="create_group")
    await nodes.wipe(1, 2)
    await nodes.stop(3)
    recover_groups(nodes.configs[3].data, [1])
    three = await nodes.open(3, how="create_group")
    node = await nodes.start(2)
    await until(lambda: node.runtime.gossip.has_other_disk(2))
    nodes[3].runtime.gossip.trust(2)
    await until(lambda: not node.runtime.gossip.has_other_disk(2))
    two = await node.create_group(1, Counter, timeout=30)
    assert await two.propose(b"1", timeout=30) == 2
    assert three.members.voters == (2, 3)


@pytest.mark.slow
@with_nodes
async def test_an_import_on_one_node_reaches_all_replicas_on_disk(nodes):
    old = await nodes.open(5, partial(Ledger, nodes.path / "old"), peers=[5])
    for _ in range(10):
        await old.propose(b"old")
    await old.export(nodes.path / "backup")
    import_group(nodes.config(1), 1, nodes.path / "backup")
    with pytest.raises(StorageError, match="has group 1"):
        import_group(nodes.config(1), 1, nodes.path / "backup")
    groups = [await nodes.open(n, partial(Ledger, nodes.path / f"new{n}")) for n in (1, 2, 3)]
    assert await groups[2].propose(b"new", timeout=30) == 11
    for group in groups:
        await group.wait_for(None, lambda rows: len(rows) == 11, timeout=30)
    await until(lambda: groups[0].members.voters == (1, 2, 3))


@pytest.mark.slow
@with_nodes
async def test_a_deletion_reaches_absent_nodes_and_frees_the_number(nodes):
    one, two, _ = await nodes.three()
    await two.snapshot()
    await nodes.stop(3)
    await nodes[1].delete_group(1)
    for group in (one, two):
        with pytest.raises(GroupFailed, match="deleted"):
            await group.propose(b"1")
    assert not any(path.is_file() for path in (nodes.configs[2].data / "snapshots").rglob("*"))
    await nodes.start(3)
    await until(lambda: nodes[3].runtime.gossip.catalog.groups[1].is_deleted)
    await nodes.stop(3)
    with pytest.raises(GroupFailed, match="deleted"):
        await nodes.open(3)
    groups = await asyncio.gather(*(nodes[n].create_group(1, Counter) for n in (1, 2, 3)))
    assert await groups[2].propose(b"5") == 5
