"""Wiped disks, new nodes and membership changes never lose or split a group's data."""

import asyncio

import pytest

from rafterd import GroupFailed, NotExecuted, OutcomeUnknown
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter, Ledger
from tests.support.waiting import until


@pytest.mark.slow
@pytest.mark.parametrize("how", ["open_group", "create_group"])
@with_nodes
async def test_a_wiped_node_votes_only_after_it_is_replaced(nodes, how):
    one, _, _ = await nodes.three(how=how)
    await nodes.stop(3)
    assert await one.propose(b"1", timeout=30) == 2
    await nodes.stop(1)
    await nodes.wipe(2)
    three, two = await nodes.open(3), await nodes.open(2)
    await until(lambda: "replace_node(2)" in three.status().warning)
    with pytest.raises(NotExecuted, match="node 2 has lost its data"):
        await three.read("value", timeout=1)
    one = await nodes.open(1)
    assert await one.read("value", timeout=30) == 2
    await nodes[1].replace_node(2)
    await nodes.stop(1)
    assert await two.propose(b"1", timeout=30) == 3
    assert not three.status().warning


@pytest.mark.slow
@with_nodes
async def test_a_majority_of_empty_nodes_waits_for_the_member_that_has_the_data(nodes):
    await nodes.three()
    await nodes.stop(1)
    await nodes.wipe(2, 3)
    two, _ = await nodes.open(2), await nodes.open(3)
    await until(lambda: "waiting for nodes 1 to open" in two.status().warning)
    for call in two.propose(b"5", timeout=1), two.read("value", stale=True, timeout=0.1):
        with pytest.raises(NotExecuted):
            await call
    one = await nodes.open(1)
    await until(lambda: "replace_node(2)" in one.status().warning)
    assert not one.status().failure


@pytest.mark.slow
@with_nodes
async def test_a_member_may_join_a_group_that_the_others_open(nodes):
    one, _ = await nodes.open(1), await nodes.open(2)
    three = await nodes.open(3, how="join_group", timeout=30)
    assert (await three.propose(b"1", timeout=30), one.members.voters) == (1, (1, 2, 3))


@pytest.mark.slow
@with_nodes
async def test_new_nodes_without_members_do_not_bootstrap_a_second_group(nodes):
    one = await nodes.open(1, peers=[1])
    await one.propose(b"7")
    two, three = await nodes.open(2), await nodes.open(3)
    with pytest.raises(NotExecuted):
        await two.propose(b"1", timeout=1)
    for node in (2, 3):
        await one.add(node, nodes.address(node))
    assert await three.propose(b"1") == 8
    assert await two.wait_for("value", lambda value: value == 8)


@pytest.mark.slow
@with_nodes
async def test_join_never_bootstraps_and_create_waits_for_all_members(nodes):
    for node in (1, 2, 3):
        await nodes.start(node)
    with pytest.raises(NotExecuted, match="no node offers group 1"):
        await nodes[2].join_group(1, Counter, timeout=0.1)
    joining = asyncio.create_task(nodes[2].join_group(1, Counter))
    with pytest.raises(OutcomeUnknown, match="not all members"):
        await nodes[1].create_group(1, Counter, timeout=0.5)
    one, two, _ = await asyncio.gather(
        nodes[1].create_group(1, Counter), joining, nodes[3].join_group(1, Counter)
    )
    assert await two.propose(b"4") == 4
    await until(lambda: one.members.voters == (1, 2, 3))


@pytest.mark.slow
@with_nodes
async def test_a_separate_group_with_the_same_number_is_not_merged(nodes):
    one, two = await nodes.open(1, peers=[1]), await nodes.open(2, peers=[2])
    assert (await one.propose(b"1"), await two.propose(b"20")) == (1, 20)
    await nodes.stop(2)
    two = await nodes.open(2, peers=[1])
    with pytest.raises(OutcomeUnknown):
        await one.add(2, nodes.address(2), timeout=1)
    assert (await one.read("value"), await two.read("value")) == (1, 20)


@with_nodes
async def test_a_new_replica_refuses_a_machine_that_would_skip_commands(nodes):
    ledger = Ledger(nodes.path / "ledger")
    ledger.apply_at(30, [b"old"])
    with pytest.raises(GroupFailed, match=r"applied index 30.*import_group"):
        await nodes.open(1, lambda: ledger, peers=[1])
    assert ledger.is_closed


@pytest.mark.slow
@with_nodes
async def test_a_member_catches_up_from_a_leader_added_while_it_was_down(nodes):
    one, _, _ = await nodes.three()
    await nodes.stop(3)
    joining = asyncio.create_task(nodes.open(4, how="join_group"))
    await one.add(4, nodes.address(4))
    await one.transfer(4)
    await (await joining).propose(b"1")
    three = await nodes.open(3)
    await three.wait_for("value", lambda value: value == 2, timeout=30)
    assert three.members.voters == (1, 2, 3, 4)


@pytest.mark.slow
@with_nodes
async def test_a_failed_add_does_not_block_later_changes(nodes):
    one, _, _ = await nodes.three()
    with pytest.raises(OutcomeUnknown):
        await one.add(4, nodes.address(4), timeout=0.3)
    await nodes.open(5)
    await one.add(5, nodes.address(5))
    await one.remove(4)
    assert one.members.nodes == (1, 2, 3, 5)


@pytest.mark.slow
@pytest.mark.parametrize("leader", [1, 2])
@with_nodes
async def test_a_node_removes_itself_and_can_return(nodes, leader):
    one, two, _ = await nodes.three()
    await one.transfer(leader)
    await one.remove(1, timeout=20)
    assert (one.members.voters, one.status().role) == ((2, 3), "non-member")
    assert await one.propose(b"1") == 2
    await two.add(1, nodes.address(1))
    await one.wait_for("value", lambda value: value == 2, timeout=30)
