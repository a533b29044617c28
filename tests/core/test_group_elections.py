"""Elections among several nodes."""

from __future__ import annotations

from itertools import product
from typing import Any

import pytest

from rafter_core import Change, ChangeKind, ConfChange, HardState, Membership, MessageKind, Role
from tests.core.network import Host, Network
from tests.core.support import THREE, both_modes, each_setting, of_kind, with_and_without_pre_vote

FOLLOWER, CANDIDATE, LEADER, PRE_CANDIDATE = Role
Logs = tuple[tuple[int, ...] | None, ...]


def group(*logs: tuple[int, ...] | None, **config: Any) -> Network:
    """Return nodes with these terms in their logs; None stands for a node that nobody reaches."""
    membership = Membership(tuple(range(1, len(logs) + 1)))
    network = Network(
        *(Host(node, membership, terms=log or (), **config) for node, log in enumerate(logs, 1))
    )
    for node, log in enumerate(logs, 1):
        if log is None:
            network.isolate(node)
    return network


@pytest.mark.slow
@both_modes
@with_and_without_pre_vote
@pytest.mark.parametrize(
    ("logs", "role", "term"),
    [
        (((), (), ()), LEADER, 1),
        (((), (), None), LEADER, 1),
        (((), None, None), CANDIDATE, 1),
        (((), None, None, ()), CANDIDATE, 1),
        (((), None, None, (), ()), LEADER, 1),
        # Three are ahead.
        (((), (1,), (1,), (1, 1), ()), FOLLOWER, 1),
        # Two are ahead, two are not: enough.
        (((1,), (1, 1), (1, 1), (1,), ()), LEADER, 2),
        # Everybody else is behind.
        (((1,), (), (1,), (), ()), LEADER, 2),
    ],
)
def test_a_majority_of_reachable_nodes_that_are_not_ahead_elects(
    logs: Logs, role: Role, term: int, pre_vote: bool, async_storage_writes: bool
) -> None:
    network = group(*logs, pre_vote=pre_vote, async_storage_writes=async_storage_writes)
    network.campaign(1)
    if pre_vote and role is CANDIDATE:
        # It never got as far as a real election.
        role, term = PRE_CANDIDATE, term - 1
    assert (network[1].node.role, network[1].node.term) == (role, term)


@with_and_without_pre_vote
def test_each_node_can_be_elected_in_turn(pre_vote: bool) -> None:
    network = Network(count=3, pre_vote=pre_vote, check_quorum=False)
    for term, candidate in enumerate((1, 2, 3, 1), 1):
        network.campaign(candidate)
        assert network.leaders() == [candidate]
        assert [host.node.term for host in network.hosts.values()] == [term] * 3
        assert [host.node.leader for host in network.hosts.values()] == [candidate] * 3


@both_modes
@with_and_without_pre_vote
def test_a_leader_overwrites_uncommitted_entries_of_higher_terms(
    pre_vote: bool, async_storage_writes: bool
) -> None:
    """1, 2 led term 1, 3 led term 2 and reached nobody; 4 and 5 voted for 3 and hold nothing."""
    voters = Membership((1, 2, 3, 4, 5))
    config: dict[str, Any] = {"pre_vote": pre_vote, "async_storage_writes": async_storage_writes}
    network = Network(
        Host(1, voters, terms=(1,), **config),
        Host(2, voters, terms=(1,), **config),
        Host(3, voters, terms=(2,), **config),
        Host(4, voters, hard_state=HardState(2, 3, 0), **config),
        Host(5, voters, hard_state=HardState(2, 3, 0), **config),
    )
    # The first try fails: 3, 4 and 5 know term 2. But 1 learns it.
    network.campaign(1)
    assert (network[1].node.role, network[1].node.term) == (FOLLOWER, 2)
    network.campaign(1)
    assert (network[1].node.role, network[1].node.term) == (LEADER, 3)
    for host in network.hosts.values():
        assert host.log == [(1, 1, b""), (3, 2, b"")]


@both_modes
def test_without_pre_vote_a_duel_raises_the_term_of_the_leader(async_storage_writes: bool) -> None:
    network = Network(
        count=3, pre_vote=False, check_quorum=False, async_storage_writes=async_storage_writes
    )
    network.cut(1, 3)
    network.campaign(1)
    network.campaign(3)
    # 1 wins with the vote of 2; 3 was refused by 2 and does not hear of 1.
    assert network.roles() == [LEADER, FOLLOWER, CANDIDATE]
    network.heal()
    network.campaign(3)
    # Its log lacks the no-op of term 1, so it loses; but its term unseated the leader.
    assert network.roles() == [FOLLOWER, FOLLOWER, FOLLOWER]
    assert [host.node.term for host in network.hosts.values()] == [2, 2, 2]
    assert [len(host.log) for host in network.hosts.values()] == [1, 1, 0]


def test_with_pre_vote_the_loser_of_a_duel_disturbs_nobody() -> None:
    network = Network(count=3, check_quorum=False)
    network.cut(1, 3)
    network.campaign(1)
    network.campaign(3)
    # 3 reached only 2, which holds the no-op already and refuses, in its term.
    assert network.roles() == [LEADER, FOLLOWER, FOLLOWER]
    assert (network[3].node.term, network[3].node.leader) == (1, 0)
    network.heal()
    network.campaign(3)
    assert network.roles() == [LEADER, FOLLOWER, FOLLOWER]
    assert [host.node.term for host in network.hosts.values()] == [1, 1, 1]


@with_and_without_pre_vote
def test_a_candidate_concedes_to_a_leader_and_adopts_its_log(pre_vote: bool) -> None:
    network = Network(count=3, pre_vote=pre_vote, check_quorum=False)
    network.isolate(1)
    network.campaign(1)
    network.campaign(3)
    assert network.leaders() == [3]
    assert network[1].node.role in (CANDIDATE, PRE_CANDIDATE)
    network.heal()
    # The heartbeat finds the candidate, the next append brings it up to date.
    network.tick(3)
    network.propose(3, b"force follower")
    assert network.roles() == [FOLLOWER, FOLLOWER, LEADER]
    assert (network[1].node.term, network[1].node.leader) == (1, 3)
    assert network[1].log == network[3].log == [(1, 1, b""), (1, 2, b"force follower")]


@both_modes
@with_and_without_pre_vote
def test_one_node_elects_itself(pre_vote: bool, async_storage_writes: bool) -> None:
    network = Network(count=1, pre_vote=pre_vote, async_storage_writes=async_storage_writes)
    network.campaign(1)
    assert (network[1].node.role, network[1].node.term, network[1].node.commit) == (LEADER, 1, 1)


@pytest.mark.parametrize("kind", [MessageKind.HEARTBEAT, MessageKind.APPEND])
def test_a_lagging_candidate_takes_the_term_of_the_leader_it_hears(kind: MessageKind) -> None:
    network = Network(count=3, pre_vote=False, check_quorum=False)
    network.campaign(1)
    network.isolate(3)
    network.campaign(2)
    network.campaign(1)
    network.campaign(3)
    assert (network[3].node.role, network[3].node.term) == (CANDIDATE, 2)
    assert network[1].node.term == 3
    network.heal()
    other = {MessageKind.HEARTBEAT: MessageKind.APPEND, MessageKind.APPEND: MessageKind.HEARTBEAT}
    network.lose(other[kind])
    if kind is MessageKind.HEARTBEAT:
        network.tick(1)
    else:
        network[1].node.report_unreachable(3)
        network[1].node._raft.tracker.progress[3].flow_paused = False
        network.propose(1)
    assert (network[3].node.role, network[3].node.term, network[3].node.leader) == (FOLLOWER, 3, 1)


def test_pre_candidates_that_split_the_vote_elect_in_the_next_round() -> None:
    network = Network(count=3)
    network.campaign(1)
    network.isolate(1)
    for node in (2, 3):
        network[node].node.campaign()
    network.run()
    # Both pre-votes succeeded, and each voted for itself.
    assert network.roles()[1:] == [CANDIDATE, CANDIDATE]
    assert [network[node].node.term for node in (2, 3)] == [2, 2]
    network.campaign(2)
    assert network.roles()[1:] == [LEADER, FOLLOWER]
    assert [network[node].node.term for node in (2, 3)] == [3, 3]


def upgraded_group() -> Network:
    """1 leads 2 in term 1; 3 is at term 3 with a shorter log, and has just learned of pre-votes."""
    voters = Membership((1, 2, 3))
    network = Network(
        *(
            Host(node, voters, pre_vote=node != 3, check_quorum=False, heartbeat_ticks=2)
            for node in (1, 2, 3)
        )
    )
    network.campaign(1)
    network.isolate(3)
    network.propose(1)
    network.campaign(3)
    network.campaign(3)
    network[3].restart(pre_vote=True)
    assert [host.node.term for host in network.hosts.values()] == [1, 1, 3]
    network.heal()
    return network


def test_a_pre_candidate_stuck_at_a_higher_term_is_freed_by_the_leaders_heartbeat() -> None:
    network = upgraded_group()
    network.campaign(3)
    network.campaign(3)
    # Its pre-votes are refused for the shorter log, in a term that it does not listen to any more.
    assert network.roles() == [LEADER, FOLLOWER, PRE_CANDIDATE]
    assert network[3].node.term == 3
    # The heartbeat is answered by an empty append response of the higher term: 1 gives way.
    network.tick(1, 2)
    assert network[1].node.role is FOLLOWER
    assert network[1].node.term == 3
    network.campaign(1)
    assert network.roles() == [LEADER, FOLLOWER, FOLLOWER]
    assert [host.node.term for host in network.hosts.values()] == [4, 4, 4]


def test_a_learner_campaigns_once_it_is_promoted() -> None:
    membership = Membership((1,), learners=(2,))
    network = Network(Host(1, membership), Host(2, membership))
    network.campaign(1)
    network.tick(2, 40)
    assert network.leaders() == [1]
    network.change(1, ConfChange((Change(ChangeKind.ADD_VOTER, 2),)))
    assert network[2].node.membership == Membership((1, 2))
    network.tick(2, 19)
    network.campaign(2)
    assert network.leaders() == [1]  # The leader is alive and does not vote.
    network.tick(1, 9)
    network.cut(1, 2)
    network.tick(1, 20)
    network.heal()
    network.campaign(2)
    assert network.roles() == [FOLLOWER, LEADER]


def test_a_lost_answer_does_not_cost_the_election() -> None:
    net = Network(count=2, pre_vote=False)
    net.lose(MessageKind.VOTE_RESPONSE)
    net.campaign(1)
    assert net.leaders() == []
    net.heal()
    net.send(*of_kind(net.delivered, MessageKind.VOTE))
    assert net.leaders() == [1]


@pytest.mark.parametrize("check_quorum", [True, False])
@pytest.mark.parametrize("pre_votes", list(product((True, False), repeat=2)), ids=str)
def test_long_log_and_high_term_elect_when_pre_vote_is_being_switched_on(
    check_quorum: bool, pre_votes: tuple[bool, bool]
) -> None:
    """The third node is down, and neither may refuse the other for good (etcd#8501)."""
    common: dict[str, Any] = {"check_quorum": check_quorum}
    net = Network(
        Host(1, THREE, terms=(1, 1), pre_vote=pre_votes[0], **common),
        Host(2, THREE, terms=(1,), hard_state=HardState(7, 0, 0), pre_vote=pre_votes[1], **common),
    )
    assert net.settle() == 1
    assert net[2].payloads == net[1].payloads
    assert net.propose(1, b"x")
    assert net[2].payloads == [b"x"]


@each_setting
def test_long_log_and_high_term_elect_in_the_middle_of_a_change(settings: dict[str, Any]) -> None:
    """Of four voters the leader is gone, and one has just joined (databendlabs/openraft#1796)."""
    hosts = [Host(node, THREE, **settings) for node in (1, 2, 3)]
    net = Network(*hosts)
    net.campaign(1)
    net.isolate(3)
    if not settings["pre_vote"]:
        net.tick(3, 50)
        assert net[3].node.term > net[1].node.term
    net.add(Host(4, THREE, **settings))
    net.cut(3, 4)
    net.change(1, ConfChange((Change(ChangeKind.ADD_VOTER, 4),)))
    net.tick_all(2)
    assert net[2].node.membership.voters == (1, 2, 3, 4)
    net.heal()
    net.isolate(1)
    leader = net.settle(gone=1)
    assert leader != 3
    assert net.propose(leader, b"x")
    net.tick_all(2)
    assert [net[node].payloads for node in (2, 3, 4)] == [[b"x"]] * 3


@each_setting
def test_three_of_four_elect_although_one_restarted_in_an_old_term(
    settings: dict[str, Any],
) -> None:
    """Its vote is needed (canonical/raft#279)."""
    four = Membership((1, 2, 3, 4))
    hosts = [
        Host(node, four, terms=(1, 5), hard_state=HardState(5, 0, 0), **settings) for node in (1, 2)
    ]
    stale = Host(3, four, terms=(1,), hard_state=HardState(1, 0, 0), **settings)
    net = Network(*hosts, stale)
    leader = net.settle()
    assert leader in (1, 2)
    assert net[3].node.term == net[leader].node.term
    assert net.propose(leader, b"x")
    assert net[3].node.last_index == net[leader].node.last_index


@each_setting
def test_a_learner_that_does_not_know_of_its_promotion_votes(settings: dict[str, Any]) -> None:
    """The group lives on the vote of a node that takes itself for a learner (etcd#10998)."""
    founding = Membership((1, 2), learners=(3,))
    net = Network(*(Host(node, founding, **settings) for node in (1, 2, 3)))
    net.campaign(1)
    net.isolate(3)
    net.change(1, ConfChange((Change(ChangeKind.ADD_VOTER, 3),)))
    assert net[2].node.membership.voters == (1, 2, 3)
    assert net[3].node.membership == founding
    net.heal()
    net.isolate(1)
    assert net.settle(gone=1) == 2
    assert net.propose(2, b"x")
    assert net[3].payloads == [b"x"]
    assert net[3].node.membership.voters == (1, 2, 3)
