"""When a node grants, refuses or ignores a vote request. See also tests/paper."""

from __future__ import annotations

import pytest

from rafter_core import (
    HardState,
    Membership,
    MessageKind,
    Role,
)
from rafter_core.messages import CAMPAIGN_TRANSFER
from tests.core.support import THREE, Driven

VOTE = MessageKind.VOTE
VOTE_RESPONSE = MessageKind.VOTE_RESPONSE
PRE_VOTE = MessageKind.PRE_VOTE
PRE_VOTE_RESPONSE = MessageKind.PRE_VOTE_RESPONSE
HEARTBEAT = MessageKind.HEARTBEAT
APPEND = MessageKind.APPEND


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "log_term", "index", "vote", "rejected"),
    [
        (Role.FOLLOWER, 0, 0, 0, True),
        (Role.FOLLOWER, 1, 0, 0, True),
        (Role.FOLLOWER, 2, 0, 0, True),
        (Role.FOLLOWER, 3, 0, 0, False),
        (Role.FOLLOWER, 0, 1, 0, True),
        (Role.FOLLOWER, 1, 1, 0, True),
        (Role.FOLLOWER, 2, 1, 0, True),
        (Role.FOLLOWER, 3, 1, 0, False),
        (Role.FOLLOWER, 0, 2, 0, True),
        (Role.FOLLOWER, 1, 2, 0, True),
        (Role.FOLLOWER, 2, 2, 0, False),
        (Role.FOLLOWER, 3, 2, 0, False),
        (Role.FOLLOWER, 0, 3, 0, True),
        (Role.FOLLOWER, 1, 3, 0, True),
        (Role.FOLLOWER, 2, 3, 0, False),
        (Role.FOLLOWER, 3, 3, 0, False),
        (Role.FOLLOWER, 3, 2, 2, False),
        (Role.FOLLOWER, 3, 2, 3, True),
        (Role.LEADER, 3, 3, 1, True),
        (Role.PRE_CANDIDATE, 3, 3, 1, True),
        (Role.CANDIDATE, 3, 3, 1, True),
    ],
)
@pytest.mark.parametrize("kind", [VOTE, PRE_VOTE])
def test_in_one_term_a_vote_needs_a_log_and_a_voter_that_is_free(
    kind: MessageKind, role: Role, log_term: int, index: int, vote: int, rejected: bool
) -> None:
    """Node 1 holds two entries of term 2 and is in the term of the request already."""
    term = max(2, log_term)
    driven = Driven(
        terms=[2, 2],
        hard_state=HardState(term - (role in (Role.CANDIDATE, Role.LEADER)), vote, 0),
        pre_vote=role is Role.PRE_CANDIDATE,
    )
    if role is Role.LEADER:
        driven.lead()
    elif role is not Role.FOLLOWER:
        driven.node.campaign()
        driven.pump()
    assert (driven.node.role, driven.node.term, driven.node.vote) == (role, term, vote)
    (answer,) = driven.step(kind, 2, term=term, log_term=log_term, index=index)
    assert (answer.kind.name, answer.to) == (kind.name + "_RESPONSE", 2)
    assert (answer.reject, answer.term) == (rejected, term)
    granted = kind is VOTE and not rejected
    assert driven.node.vote == (2 if granted else vote)


@pytest.mark.parametrize("kind", [VOTE, PRE_VOTE])
@pytest.mark.parametrize("role", Role)
def test_in_any_role_a_vote_for_a_higher_term_is_granted(role: Role, kind: MessageKind) -> None:
    driven = Driven(pre_vote=role is Role.PRE_CANDIDATE, check_quorum=False)
    if role is Role.LEADER:
        driven.lead()
    elif role is not Role.FOLLOWER:
        driven.node.campaign()
        driven.pump()
    before = driven.node.status()
    term = before.term + 1
    (answer,) = driven.step(kind, 2, term=term, log_term=term, index=42)
    assert (answer.reject, answer.term) == (False, term)
    node = driven.node
    if kind is VOTE:
        assert (node.role, node.term, node.vote, node.leader) == (Role.FOLLOWER, term, 2, 0)
    else:
        # A pre-vote promises nothing.
        assert node.status() == before


@pytest.mark.parametrize("kind", [VOTE, PRE_VOTE])
def test_a_node_that_knows_the_leader_grants_no_vote_in_that_term(kind: MessageKind) -> None:
    driven = Driven(terms=[1])
    driven.step(HEARTBEAT, 2)
    assert driven.node.vote == 0
    (answer,) = driven.step(kind, 3, log_term=1, index=9)
    assert answer.reject
    assert driven.node.vote == 0


def test_a_pre_vote_that_is_refused_in_term_zero_is_not_answered() -> None:
    """There is no term to teach, and no peer may send a message without one."""
    driven = Driven(priority=1)
    assert driven.step(PRE_VOTE, 2, term=1) == []
    (answer,) = driven.step(PRE_VOTE, 2, term=1, priority=1)
    assert (answer.reject, answer.term) == (False, 1)


@pytest.mark.parametrize(
    "membership",
    [THREE, Membership((2, 3), learners=(1,)), Membership((2, 3))],
    ids=["voter", "learner", "removed"],
)
def test_a_voter_compares_against_its_whole_log(membership: Membership) -> None:
    """A removed node too: what lies behind its removal may be committed with its own answer."""
    driven = Driven(membership=membership, terms=[1, 2, 2], hard_state=HardState(3, 0, 2))
    driven.restart(applied=2)
    (answer,) = driven.step(VOTE, 2, term=4, log_term=2, index=2)
    assert answer.reject


def test_no_second_vote_is_given_after_an_old_heartbeat() -> None:
    """Elsewhere it lowered the term (vesoft-inc/nebula#2405)."""
    driven = Driven()
    (answer,) = driven.step(VOTE, 2, term=5)
    assert not answer.reject
    driven.step(HEARTBEAT, 3, term=4)
    (answer,) = driven.step(VOTE, 3, term=5)
    assert answer.reject
    assert driven.node.vote == 2


def test_the_own_vote_of_the_real_election_counts_and_is_stored() -> None:
    """Elsewhere it was forgotten after a pre-vote (vesoft-inc/nebula#3415)."""
    driven = Driven()
    driven.campaign()
    assert driven.storage.initial_state()[0] == HardState(1, 1, 0)
    (answer,) = driven.step(VOTE, 2, index=9, log_term=0)
    assert (answer.kind, answer.reject) == (VOTE_RESPONSE, True)


@pytest.mark.parametrize("kind", [APPEND, HEARTBEAT])
def test_stepping_down_in_the_same_term_keeps_the_vote(kind: MessageKind) -> None:
    """Elsewhere a second one was given (microsoft/CCF#8094)."""
    driven = Driven(pre_vote=False)
    driven.campaign()
    driven.step(kind, 2)
    assert (driven.node.role, driven.node.vote, driven.node.leader) == (Role.FOLLOWER, 1, 2)
    driven.node.forget_leader()
    (answer,) = driven.step(VOTE, 3, index=9, log_term=1)
    assert answer.reject


def test_a_pre_candidate_has_no_leader_any_more_and_supports_others() -> None:
    """A leader id that is stale must not make it refuse them (etcd#8334)."""
    driven = Driven()
    driven.step(HEARTBEAT, 2, term=1)
    assert driven.step(PRE_VOTE, 3, term=2) == []
    driven.tick(20)
    assert (driven.node.role, driven.node.leader) == (Role.PRE_CANDIDATE, 0)
    (answer,) = driven.step(PRE_VOTE, 3, term=2)
    assert (answer.kind, answer.reject) == (PRE_VOTE_RESPONSE, False)


def test_a_leader_guards_itself_unless_it_asked_for_the_election() -> None:
    driven = Driven()
    driven.lead_replicating()
    term = driven.node.term
    assert driven.step(VOTE, 2, term=term + 1, index=9, log_term=term) == []
    assert driven.node.is_leader
    (answer,) = driven.step(
        VOTE, 2, term=term + 1, index=9, log_term=term, context=CAMPAIGN_TRANSFER
    )
    assert not answer.reject
    assert driven.node.vote == 2
