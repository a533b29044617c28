"""Removing nodes from a group."""

from __future__ import annotations

import pytest

from rafter_core import (
    Membership,
    MessageKind,
    PeerNotFound,
    Role,
)
from rafter_core.messages import Message
from tests.core.changing import change
from tests.core.network import Network

TIMEOUT = 10


def test_a_replica_that_learns_of_a_removal_by_a_snapshot_alone_does_not_forget_it() -> None:
    """So a snapshot says which nodes are gone."""
    net = Network(count=4)
    net.campaign(1)
    net.isolate(3)
    net.change(1, change("r4"))
    net.propose(1, b"x")
    leader = net[1]
    leader.storage.create_snapshot(leader.node.applied, leader.node.membership)
    leader.storage.compact(leader.node.applied)
    net.heal()
    net.tick(1, 3)
    assert net[3].storage.snapshot().index == leader.node.applied
    assert net[3].node.membership == leader.node.membership == Membership((1, 2, 3))
    # Also as a leader it takes no answer of node 4 for one of a member.
    leader.node.transfer_leadership(3)
    net.send(*leader.pump())
    net.run()
    assert net[3].node.role is Role.LEADER
    stale = Message(
        kind=MessageKind.APPEND_RESPONSE, to=3, sender=4, term=net[3].node.term, index=1
    )
    with pytest.raises(PeerNotFound):
        net[3].node.step(stale)


def test_a_removed_node_is_sent_nothing_any_more() -> None:
    net = Network(count=4)
    net.campaign(1)
    net.change(1, change("r4"))
    net.delivered.clear()
    net.propose(1, b"x")
    net.tick(1, 3)
    assert {message.to for message in net.delivered} == {1, 2, 3}


REMOVE_3_4_5 = change("r3 r4 r5")


def separate(net: Network) -> None:
    """Cut the nodes that stay, 1 and 2, off from those that are removed."""
    for node in (3, 4, 5):
        net.cut(1, node)
        net.cut(2, node)


def test_a_removed_majority_of_which_one_knows_elects_nobody() -> None:
    """The joint configuration was left with one of them at least, who refuses the rest."""
    net = Network(count=5)
    net.campaign(1)
    for node in (4, 5):
        net.isolate(node)
    net.change(1, REMOVE_3_4_5)
    assert net[1].node.membership == Membership((1, 2))
    net.heal()
    separate(net)
    assert net.propose(1, b"kept")
    net.tick_all(10 * TIMEOUT)
    assert net.leaders() == [1]
    net.heal()
    net.tick_all(5 * TIMEOUT)
    assert net.leaders() == [1]
    assert [host.payloads for host in net.hosts.values()] == [[b"kept"], [b"kept"], [], [], []]


def test_a_majority_that_is_being_removed_elects_itself_and_removes_itself() -> None:
    """In the middle of it those who go may still lead, and can only go on with it (tikv#10352)."""
    net = Network(count=5)
    net.campaign(1)
    leader = net[1].node
    leader.propose_conf_change(REMOVE_3_4_5)
    answers = []
    for message in net[1].pump():
        if message.to in (2, 3):
            net[message.to].node.step(message)
            answers += net[message.to].pump()
    separate(net)
    for message in answers:
        leader.step(message)
    net.run()
    # In force on 1 and 2, which cannot leave it alone; not known to be committed on 3.
    assert leader.membership.voters_outgoing == (1, 2, 3, 4, 5)
    assert net[3].node.membership == Membership((1, 2, 3, 4, 5))
    assert net.propose(1, b"not yet")
    assert net[1].payloads == []
    for _ in range(3 * TIMEOUT):
        if net[3].node.is_leader:
            break
        for node in (3, 4, 5):
            net.tick(node)
    assert net[3].node.is_leader
    assert net[3].node.membership.is_joint
    assert net.propose(3, b"nor this")
    assert net[3].payloads == []
    net.heal()
    net.tick_all(10 * TIMEOUT)
    assert [net[node].node.membership for node in (1, 2, 3)] == [Membership((1, 2))] * 3
    (last,) = net.leaders()
    assert last in (1, 2)
    assert net.propose(last, b"x")
    assert net[1].applied == net[2].applied
    for host in net.hosts.values():
        assert host.applied == net[1].applied[: len(host.applied)]


@pytest.mark.parametrize("text", ["r1", "l1"])
def test_a_pair_that_loses_its_leader_may_be_unavailable(text: str) -> None:
    """The documented limit of changes that count once applied.

    Node 1 holds more than node 2 and leads no more; node 2 does not know that the change is
    committed, and needs the vote of node 1. Whoever shrinks a group must leave a majority of the
    old voters in it, and hand leadership over first; see the next test.
    """
    net = leave_pair(text)
    net.tick_all(10 * TIMEOUT)
    assert net.leaders() == []
    assert net[2].node.membership.voters == (1, 2)


@pytest.mark.parametrize("text", ["r1", "l1"])
def test_a_pair_that_loses_its_follower_lives(text: str) -> None:
    """As above, but leadership was handed over first."""
    net = Network(count=2)
    net.campaign(1)
    net[1].node.transfer_leadership(2)
    net.run()
    assert net.leaders() == [2]
    net.change(2, change(text))
    assert net[2].node.membership.voters == (2,)
    net[2].restart()
    net.tick_all(10 * TIMEOUT)
    assert net.leaders() == [2]


def leave_pair(text: str) -> Network:
    """Let leader 1 of a pair go with an entry that node 2 lacks, and without telling it so."""
    net = Network(count=2)
    net.campaign(1)
    leaving, staying = net[1], net[2]
    leaving.node.propose_conf_change(change(text))
    for message in leaving.pump():
        staying.node.step(message)
    answers = staying.pump()
    leaving.node.propose(b"more")
    leaving.pump()
    for message in answers:
        leaving.node.step(message)
    leaving.pump()
    assert leaving.node.role is Role.FOLLOWER
    assert leaving.node.last_index > staying.node.last_index
    return net
