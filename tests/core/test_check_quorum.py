"""A leader without a quorum steps down, and followers stay with a live leader."""

from __future__ import annotations

from itertools import combinations, permutations, product
from typing import Any

import pytest

from rafter_core import Change, ChangeKind, ConfChange, Membership, Message, MessageKind, Role
from tests.core.network import Host, Network
from tests.core.support import THREE, Driven, both_modes, each_setting

FOLLOWER, CANDIDATE, LEADER, PRE_CANDIDATE = Role
TIMEOUT = 10


def timed(*timeouts: int, **config: bool) -> Network:
    """Return nodes whose next election timeouts are these."""
    network = Network(count=len(timeouts), election_timeout_ticks=TIMEOUT, **config)
    for node, timeout in enumerate(timeouts, 1):
        network[node].node._raft.election_timeout = timeout
    return network


def expire(network: Network, node: int) -> None:
    """Tick a node until its election timer expires."""
    raft = network[node].node._raft
    network.tick(node, max(0, raft.election_timeout - raft.election_elapsed))


def test_a_leader_that_hears_nobody_stays_for_one_period_and_leaves_after_the_second() -> None:
    driven = Driven(election_timeout_ticks=5)
    driven.lead_replicating()
    roles = []
    for _ in range(10):
        driven.tick()
        roles.append(driven.node.role)
    # What was heard before counts for the first period.
    assert roles == [LEADER] * 9 + [FOLLOWER]
    assert (driven.node.term, driven.node.leader, driven.node.vote) == (1, 0, 1)
    assert "quorum_lost" in driven.event_names()


def test_without_the_check_a_leader_stays_alone() -> None:
    driven = Driven(election_timeout_ticks=5, check_quorum=False)
    driven.lead_replicating()
    driven.tick(50)
    assert driven.node.is_leader


@pytest.mark.parametrize("kind", ["response", "append_response", "refusal"])
def test_any_answer_counts_as_a_sign_of_life(kind: str) -> None:
    driven = Driven(election_timeout_ticks=5)
    driven.lead_replicating()
    for _ in range(4):
        driven.tick(4)
        if kind == "response":
            driven.step(MessageKind.HEARTBEAT_RESPONSE, 3)
        elif kind == "append_response":
            driven.acknowledge(3, 1)
        else:
            driven.step(MessageKind.APPEND_RESPONSE, 3, index=1, reject=True, reject_hint=1)
        driven.tick()
        assert driven.node.is_leader


def test_learners_do_not_make_a_quorum_active() -> None:
    driven = Driven(membership=Membership((1, 2), learners=(3, 4)), election_timeout_ticks=5)
    driven.lead_replicating()
    for _ in range(10):
        driven.tick()
        for learner in (3, 4):
            driven.step(MessageKind.HEARTBEAT_RESPONSE, learner)
    assert driven.node.role is FOLLOWER


@pytest.mark.parametrize(
    ("heard", "leads"), [((2, 3), False), ((4, 5), False), ((2, 4), True), ((3, 5), True)]
)
def test_the_check_of_the_quorum_needs_both_halves(heard: tuple[int, ...], leads: bool) -> None:
    driven = Driven(membership=Membership((1, 2, 3), (1, 4, 5)), election_timeout_ticks=10)
    driven.lead_replicating()
    driven.tick(10)
    assert driven.node.is_leader
    for node in heard:
        driven.step(MessageKind.HEARTBEAT_RESPONSE, node)
    driven.tick(10)
    assert driven.node.is_leader is leads


def test_a_new_node_counts_as_active_for_a_while() -> None:
    """Else the first check after adding it could fail before it had a chance to speak."""
    driven = Driven(membership=Membership((1,)), election_timeout_ticks=5)
    driven.node.campaign()
    driven.pump()
    driven.tick(4)
    driven.change(ConfChange((Change(ChangeKind.ADD_VOTER, 2),)))
    assert driven.node.status().progress[2].recent_active
    driven.tick()
    assert driven.node.is_leader
    driven.tick(5)
    assert driven.node.role is FOLLOWER


@both_modes
def test_votes_are_refused_while_the_leader_is_alive(async_storage_writes: bool) -> None:
    network = timed(
        TIMEOUT, TIMEOUT + 1, TIMEOUT + 2, pre_vote=False, async_storage_writes=async_storage_writes
    )
    network.campaign(1)
    assert network.roles() == [LEADER, FOLLOWER, FOLLOWER]
    # 3 heard nothing for a while, 2 did.
    network.cut(1, 3)
    expire(network, 3)
    assert network.roles() == [LEADER, FOLLOWER, CANDIDATE]
    assert network[2].node.term == 1
    # Once 2 has not heard the leader either, it votes. 1 has not heard anybody by then.
    network.cut(1, 2)
    network.tick(2, TIMEOUT)
    network.campaign(3)
    assert network[3].node.is_leader


def test_with_the_check_the_first_election_succeeds() -> None:
    network = timed(TIMEOUT, TIMEOUT + 1, TIMEOUT + 2, pre_vote=False)
    # Nobody leads yet, so nobody is guarded.
    network.campaign(1)
    assert network.roles() == [LEADER, FOLLOWER, FOLLOWER]
    # The leader and 2 have heard nothing for an election timeout.
    network.cut(1, 2)
    network.cut(1, 3)
    network.tick(1, 2 * TIMEOUT)
    network.tick(2, TIMEOUT)
    network.heal()
    network.campaign(3)
    assert network.roles() == [FOLLOWER, FOLLOWER, LEADER]


def test_a_candidate_stuck_at_a_higher_term_is_freed_by_the_leaders_heartbeat() -> None:
    network = Network(count=3, pre_vote=False)
    network.campaign(1)
    network.isolate(1)
    network.campaign(3)
    # 2 has heard the leader: the candidate cannot win, and raises its term.
    assert (network[3].node.role, network[3].node.term) == (CANDIDATE, 2)
    network.campaign(3)
    assert (network[2].node.term, network[3].node.term) == (1, 3)
    network.heal()
    # The heartbeat of the lower term is answered with an empty append response of the higher one.
    network.tick(1)
    assert network[1].node.role is FOLLOWER
    assert network[1].node.term == network[3].node.term == 3
    network.campaign(3)
    assert network.leaders() in ([], [3])
    network.tick_all(3 * TIMEOUT)
    assert len(network.leaders()) == 1


def test_a_voter_that_does_not_know_of_its_promotion_follows_under_the_check() -> None:
    """2 is no voter in its own view, and must not block those that count it as one."""
    network = Network(
        Host(1, Membership((1, 2)), pre_vote=False), Host(2, Membership((1,)), pre_vote=False)
    )
    network.tick(2, 3 * TIMEOUT)
    assert network[2].node.role is FOLLOWER
    network.campaign(1)
    assert network.roles() == [LEADER, FOLLOWER]
    assert network[2].node.leader == 1


def test_a_follower_that_comes_back_with_a_higher_term_disturbs_the_group_without_pre_vote() -> (
    None
):
    network = timed(TIMEOUT + 2, TIMEOUT + 2, TIMEOUT + 1, pre_vote=False)
    network.campaign(1)
    # 3 misses the heartbeats and times out, at the wrong moment.
    network.lose(MessageKind.HEARTBEAT)
    expire(network, 3)
    assert (network[3].node.role, network[3].node.term) == (CANDIDATE, 2)
    # Its request was ignored by the others: they are still in term 1.
    assert [network[node].node.term for node in (1, 2)] == [1, 1]
    network.heal()
    network.tick(1)
    assert [network[node].node.role for node in (1, 2)] == [FOLLOWER, FOLLOWER]
    assert network[1].node.term == 2


def test_a_follower_that_comes_back_disturbs_nobody_with_pre_vote() -> None:
    network = timed(TIMEOUT + 2, TIMEOUT + 2, TIMEOUT + 1)
    network.campaign(1)
    network.lose(MessageKind.HEARTBEAT)
    expire(network, 3)
    assert (network[3].node.role, network[3].node.term) == (PRE_CANDIDATE, 1)
    network.heal()
    network.tick(1)
    assert network.roles() == [LEADER, FOLLOWER, FOLLOWER]
    assert [host.node.term for host in network.hosts.values()] == [1, 1, 1]


@each_setting
def test_the_others_elect_after_the_death_of_the_leader(settings: dict[str, Any]) -> None:
    """The stale leader id must not make them refuse each other (etcd#8334, tikv/raft-rs#84)."""
    net = Network(count=3, **settings)
    net.campaign(1)
    net.isolate(1)
    net.tick_all(4 * TIMEOUT)
    assert len([node for node in net.leaders() if node != 1]) == 1


@pytest.mark.slow
@pytest.mark.parametrize("check_quorum", [True, False])
@pytest.mark.parametrize("pre_votes", list(product((True, False), repeat=2)), ids=str)
def test_a_partitioned_node_rejoins(check_quorum: bool, pre_votes: tuple[bool, bool]) -> None:
    """Whether it asks for pre-votes or not, and the others too (etcd#8501)."""
    own, others = pre_votes
    network = Network(
        *(
            Host(node, THREE, pre_vote=own if node == 3 else others, check_quorum=check_quorum)
            for node in (1, 2, 3)
        )
    )
    network.campaign(1)
    network.isolate(3)
    network.propose(1, b"x")
    network.tick_all(10 * TIMEOUT)
    assert (network.leaders(), network[1].node.term) == ([1], 1)
    network.heal()
    network.tick_all(10 * TIMEOUT)
    (leader,) = network.leaders()
    assert [host.node.leader for host in network.hosts.values()] == [leader] * 3
    assert network.propose(leader, b"y")
    assert [host.payloads for host in network.hosts.values()] == [[b"x", b"y"]] * 3
    if own:
        assert (leader, network[1].node.term) == (1, 1)


@pytest.mark.parametrize(("pre_vote", "check_quorum"), [(True, True), (True, False), (False, True)])
def test_a_node_unaware_of_its_removal_does_not_depose_the_leader(
    pre_vote: bool, check_quorum: bool
) -> None:
    """Elsewhere its high term unseated one leader after the other (logcabin#56).

    With neither of the two settings nothing helps, as the paper says.
    """
    net = Network(count=4, pre_vote=pre_vote, check_quorum=check_quorum)
    net.campaign(1)
    net.isolate(4)
    net.change(1, ConfChange((Change(ChangeKind.REMOVE_NODE, 4),)))
    net.propose(1, b"x")
    net.tick(4, 10 * TIMEOUT)
    term = net[1].node.term
    net.heal()
    for _ in range(10 * TIMEOUT):
        net.tick_all()
        assert net.leaders() == [1]
    assert net[1].node.term == term
    assert net[4].node.membership.voters == (1, 2, 3, 4)


def links(count: int) -> list[tuple[int, int]]:
    return list(permutations(range(1, count + 1), 2))


def check_stable(net: Network) -> None:
    """Check that within the bound there is a leader with a quorum, and that it stays."""
    net.tick_all(10 * TIMEOUT)
    before = [(node, net[node].node.term) for node in net.leaders()]
    assert len(before) == 1
    leader = before[0][0]
    applied = len(net[leader].applied)
    assert net.propose(leader, b"x")
    net.tick_all(5 * TIMEOUT)
    assert [(node, net[node].node.term) for node in net.leaders()] == before
    assert len(net[leader].applied) == applied + 1


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("is_one_way", [True, False])
def test_one_broken_link_leaves_a_stable_leader(count: int, is_one_way: bool) -> None:
    """Whichever link, whoever leads when it breaks: Cloudflare's outage of 2020."""
    pairs = links(count) if is_one_way else list(combinations(range(1, count + 1), 2))
    for one, other in pairs:
        for leader in (one, other):
            net = Network(count=count)
            net.campaign(leader)
            net.cut(one, other, one_way=is_one_way)
            check_stable(net)


@pytest.mark.slow
def test_any_topology_of_three_has_a_stable_leader_if_two_can_talk() -> None:
    """All 64 sets of one-way links."""
    stable = 0
    every = links(3)
    for mask in range(1 << len(every)):
        up = {link for bit, link in enumerate(every) if mask >> bit & 1}
        if not any((other, one) in up for one, other in up):
            continue
        net = Network(count=3)
        net.cut_links.update(set(every) - up)
        check_stable(net)
        stable += 1
    assert stable == 64 - 27


def test_a_leader_that_can_send_but_not_receive_is_replaced() -> None:
    """All links to it are broken, all from it work: the followers must not wait forever."""
    network = Network(count=3)
    network.campaign(1)
    for node in (2, 3):
        network.cut(node, 1, one_way=True)
    network.tick_all(8 * TIMEOUT)
    (leader,) = network.leaders()
    assert leader in (2, 3)
    assert network.propose(leader, b"x")


def test_a_message_of_a_guarded_election_changes_no_timer() -> None:
    driven = Driven(pre_vote=False)
    driven.step(MessageKind.HEARTBEAT, 2, term=1)
    driven.tick(5)
    before = driven.node.status()
    driven.node.step(Message(kind=MessageKind.VOTE, to=1, sender=3, term=9))
    assert driven.node.status() == before
    assert driven.node._raft.election_elapsed == 5
    assert not driven.node.has_ready()
