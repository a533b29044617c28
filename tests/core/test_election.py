"""When a node campaigns and how it counts votes. See also tests/paper."""

from __future__ import annotations

import pytest

from rafter_core import (
    Change,
    ChangeKind,
    ConfChange,
    Entry,
    EntryKind,
    HardState,
    Membership,
    Message,
    MessageKind,
    Role,
    StepError,
)
from rafter_core.conf_change import encode
from tests.core.support import THREE, Driven, both_modes, entry, of_kind, with_and_without_pre_vote

VOTE = MessageKind.VOTE
VOTE_RESPONSE = MessageKind.VOTE_RESPONSE
PRE_VOTE = MessageKind.PRE_VOTE
PRE_VOTE_RESPONSE = MessageKind.PRE_VOTE_RESPONSE
HEARTBEAT = MessageKind.HEARTBEAT
NORMAL = EntryKind.NORMAL


@with_and_without_pre_vote
def test_only_a_transfer_asks_for_votes_in_the_leaders_name(pre_vote: bool) -> None:
    driven = Driven(pre_vote=pre_vote)
    votes = of_kind(driven.campaign(), VOTE)
    assert [message.context for message in votes] == [b"", b""]


def test_a_campaign_asks_every_other_voter_in_ascending_order() -> None:
    driven = Driven(membership=Membership((1, 2, 3, 5)), pre_vote=False, terms=[1, 2])
    votes = driven.campaign()
    assert [m.to for m in votes] == [2, 3, 5]
    assert all((m.kind, m.term, m.log_term, m.index) == (VOTE, 3, 2, 2) for m in votes)
    assert driven.storage.initial_state()[0] == HardState(3, 1, 0)


@both_modes
@with_and_without_pre_vote
def test_one_voter_elects_itself_after_its_sync(pre_vote: bool, async_storage_writes: bool) -> None:
    driven = Driven(
        membership=Membership((1,)), pre_vote=pre_vote, async_storage_writes=async_storage_writes
    )
    driven.node.campaign()
    assert not driven.node.is_leader
    driven.pump()
    assert driven.node.is_leader
    assert driven.node.commit == 1


def test_requests_leave_before_the_sync_if_messages_do_not_wait_for_the_term() -> None:
    driven = Driven(pre_vote=False, messages_wait_for_term=False)
    driven.node.campaign()
    ready = driven.node.ready()
    assert ready.hard_state == HardState(1, 1, 0)
    assert [(m.kind, m.to) for m in ready.messages] == [(VOTE, 2), (VOTE, 3)]
    assert ready.messages_after_sync == []


def test_a_candidate_with_a_majority_leads_only_once_its_own_vote_is_durable() -> None:
    driven = Driven(pre_vote=False, messages_wait_for_term=False)
    driven.node.campaign()
    ready = driven.node.ready()
    for voter in (2, 3):
        driven.node.step(Message(kind=VOTE_RESPONSE, to=1, sender=voter, term=1))
    assert driven.node.leader == 0
    driven.storage.store(ready)
    driven.node.storage_done(ready)
    assert driven.node.is_leader


def test_requests_for_votes_wait_for_the_entries_that_they_describe() -> None:
    driven = Driven(pre_vote=False, messages_wait_for_term=False)
    driven.node.step(
        Message(kind=MessageKind.APPEND, to=1, sender=2, term=1, entries=[entry(1, 1)])
    )
    driven.node.ready()
    driven.node.campaign()
    ready = driven.node.ready()
    assert ready.messages == []
    assert [(m.kind, m.index) for m in ready.messages_after_sync] == [(VOTE, 1), (VOTE, 1)]


def test_votes_wait_for_the_sync_though_messages_do_not_wait_for_the_term() -> None:
    driven = Driven(messages_wait_for_term=False)
    driven.node.step(Message(kind=VOTE, to=1, sender=2, term=3))
    ready = driven.node.ready()
    assert ready.messages == []
    assert [(m.kind, m.to, m.reject) for m in ready.messages_after_sync] == [
        (VOTE_RESPONSE, 2, False)
    ]


@with_and_without_pre_vote
def test_in_a_joint_configuration_every_voter_is_asked_once(pre_vote: bool) -> None:
    driven = Driven(
        membership=Membership((1, 2, 5), voters_outgoing=(1, 3, 5), learners=(6,)),
        pre_vote=pre_vote,
    )
    driven.node.campaign()
    kind = PRE_VOTE if pre_vote else VOTE
    assert [(m.kind, m.to, m.term) for m in driven.pump()] == [
        (kind, 2, 1),
        (kind, 3, 1),
        (kind, 5, 1),
    ]


def test_a_joint_election_needs_both_majorities() -> None:
    driven = Driven(membership=Membership((1, 2, 3), voters_outgoing=(1, 4, 5)), pre_vote=False)
    driven.campaign()
    driven.step(VOTE_RESPONSE, 2)
    driven.step(VOTE_RESPONSE, 3)
    assert driven.node.role is Role.CANDIDATE
    driven.step(VOTE_RESPONSE, 4)
    assert driven.node.is_leader


def test_a_joint_election_is_lost_with_either_majority() -> None:
    driven = Driven(membership=Membership((1, 2, 3), voters_outgoing=(1, 4, 5)), pre_vote=False)
    driven.campaign()
    roles = [driven.node.role]
    for voter in (4, 5):
        driven.step(VOTE_RESPONSE, voter, reject=True)
        roles.append(driven.node.role)
    assert roles == [Role.CANDIDATE, Role.CANDIDATE, Role.FOLLOWER]


@pytest.mark.parametrize("pre_vote", [False, True])
def test_a_late_own_vote_of_a_lost_election_is_ignored(pre_vote: bool) -> None:
    driven = Driven(pre_vote=pre_vote)
    driven.node.campaign()
    first = driven.node.ready()
    driven.node.step(Message(kind=HEARTBEAT, to=1, sender=2, term=5))
    driven.node.campaign()
    second = driven.node.ready()
    driven.store(first)
    role = Role.PRE_CANDIDATE if pre_vote else Role.CANDIDATE
    assert driven.node.role is role
    kind = PRE_VOTE_RESPONSE if pre_vote else VOTE_RESPONSE
    driven.node.step(Message(kind=kind, to=1, sender=3, term=6))
    assert driven.node.role is role
    driven.store(second)
    assert driven.node.role is (Role.CANDIDATE if pre_vote else Role.LEADER)


def test_a_stale_own_pre_vote_is_not_counted_as_a_vote() -> None:
    driven = Driven()
    driven.node.campaign()
    pre_vote = driven.node.ready()
    for sender in (2, 3):
        driven.node.step(Message(kind=PRE_VOTE_RESPONSE, to=1, sender=sender, term=1))
    assert driven.node.role is Role.CANDIDATE
    driven.store(pre_vote)
    assert driven.node.role is Role.CANDIDATE


def test_a_majority_of_refusals_ends_the_election_in_the_same_term() -> None:
    driven = Driven(pre_vote=False)
    driven.campaign()
    driven.step(VOTE_RESPONSE, 2, reject=True)
    assert driven.node.role is Role.CANDIDATE
    driven.step(VOTE_RESPONSE, 3, reject=True)
    assert (driven.node.role, driven.node.term, driven.node.vote) == (Role.FOLLOWER, 1, 1)


def test_late_and_repeated_votes_do_not_count() -> None:
    """Elsewhere those of an older term did (andreev-io/little-raft#44)."""
    driven = Driven(membership=Membership((1, 2, 3, 4, 5)), pre_vote=False)
    driven.campaign()
    driven.node.campaign()
    driven.pump()
    assert driven.node.term == 2
    for sender in (2, 3, 4, 5):
        driven.step(VOTE_RESPONSE, sender, term=1)
    assert driven.node.role is Role.CANDIDATE
    driven.step(VOTE_RESPONSE, 2)
    driven.step(VOTE_RESPONSE, 2)
    assert driven.node.role is Role.CANDIDATE
    driven.step(VOTE_RESPONSE, 3)
    assert driven.node.is_leader


def test_a_late_pre_vote_grant_of_the_own_term_counts_as_in_etcd() -> None:
    """A pre-vote promises nothing, so it is harmless that the grant was for an older campaign."""
    driven = Driven(terms=[1])
    driven.node.campaign()
    driven.pump()
    driven.step(PRE_VOTE_RESPONSE, 2, term=1)
    assert (driven.node.role, driven.node.term) == (Role.CANDIDATE, 2)


def test_a_pre_vote_refusal_teaches_the_term() -> None:
    driven = Driven()
    driven.node.campaign()
    driven.pump()
    driven.step(PRE_VOTE_RESPONSE, 2, term=7, reject=True)
    assert (driven.node.term, driven.node.role) == (7, Role.FOLLOWER)


def test_a_pre_candidate_keeps_its_timer() -> None:
    driven = Driven()
    driven.tick(3)
    raft = driven.node._raft
    timeout = raft.election_timeout
    driven.node.campaign()
    driven.pump()
    assert driven.node.role is Role.PRE_CANDIDATE
    assert (raft.election_elapsed, raft.election_timeout) == (3, timeout)


@pytest.mark.parametrize(
    "membership",
    [THREE, Membership((1, 2, 3), learners=(4,)), Membership((4,), witnesses=(4,))],
    ids=["stranger", "learner", "witness"],
)
@with_and_without_pre_vote
def test_a_node_that_cannot_lead_never_campaigns(membership: Membership, pre_vote: bool) -> None:
    """Learners did elsewhere (redpanda#8495)."""
    driven = Driven(node_id=4, membership=membership, pre_vote=pre_vote)
    assert driven.tick(50) == []
    driven.node.campaign()
    assert driven.pump() == []
    driven.step(HEARTBEAT, 2, term=1)
    assert driven.step(MessageKind.TIMEOUT_NOW, 2) == []
    assert (driven.node.role, driven.node.term) == (Role.FOLLOWER, 1)
    assert "campaign_refused" in driven.event_names()


@with_and_without_pre_vote
def test_campaigning_as_leader_does_nothing(pre_vote: bool) -> None:
    driven = Driven(pre_vote=pre_vote)
    driven.lead()
    term = driven.node.term
    driven.node.campaign()
    assert driven.pump() == []
    assert (driven.node.is_leader, driven.node.term) == (True, term)


def test_an_answer_of_an_unknown_node_is_refused() -> None:
    driven = Driven(pre_vote=False)
    driven.campaign()
    for term in (1, 9):
        with pytest.raises(StepError, match="no member"):
            driven.step(VOTE_RESPONSE, 7, term=term)
    assert (driven.node.term, driven.node.role) == (1, Role.CANDIDATE)


def with_change(applied: int, *, is_v1: bool = False) -> Driven:
    """Return a node of 1, 2, 3 with entries 1 and 3, and between them a change; all committed."""
    change = ConfChange((Change(ChangeKind.REMOVE_NODE, 3),), is_v1=is_v1)
    driven = Driven(terms=[1], committed_bytes_per_ready_max=1)
    driven.storage.append(
        [Entry(1, 2, change.entry_kind, encode(change)), Entry(1, 3, NORMAL, b"x")]
    )
    driven.storage.set_hard_state(HardState(1, 0, 3))
    driven.restart(applied=applied)
    return driven


@pytest.mark.parametrize("is_v1", [False, True])
def test_a_change_that_is_committed_and_not_applied_forbids_to_campaign(is_v1: bool) -> None:
    """Wherever it stands among them: they are looked through page by page (etcd#12133)."""
    driven = with_change(applied=0, is_v1=is_v1)
    driven.node.campaign()
    driven.node.step(Message(kind=MessageKind.TIMEOUT_NOW, to=1, sender=2, term=1))
    assert (driven.node.role, driven.node.term) == (Role.FOLLOWER, 1)
    assert driven.event_names().count("campaign_refused") == 2
    driven.pump()
    assert driven.node.applied == 3
    driven.node.campaign()
    assert driven.node.role is Role.PRE_CANDIDATE


def test_a_change_that_is_applied_or_not_committed_forbids_nothing() -> None:
    driven = with_change(applied=2)
    driven.node.campaign()
    assert driven.node.role is Role.PRE_CANDIDATE
    driven = with_change(applied=0)
    driven.storage.set_hard_state(HardState(1, 0, 1))
    driven.restart()
    driven.node.campaign()
    assert driven.node.role is Role.PRE_CANDIDATE


def test_forgetting_the_leader_keeps_the_timer_and_frees_the_vote() -> None:
    driven = Driven()
    driven.step(HEARTBEAT, 2, term=1)
    driven.tick(4)
    assert driven.step(PRE_VOTE, 3, term=2) == []
    driven.node.forget_leader()
    assert driven.node._raft.election_elapsed == 4
    (answer,) = driven.step(PRE_VOTE, 3, term=2)
    assert not answer.reject
    driven.step(HEARTBEAT, 2)
    assert driven.node.leader == 2


@pytest.mark.parametrize("role", [Role.CANDIDATE, Role.PRE_CANDIDATE, Role.LEADER])
def test_only_a_follower_forgets_its_leader(role: Role) -> None:
    driven = Driven(pre_vote=role is Role.PRE_CANDIDATE)
    if role is Role.LEADER:
        driven.lead()
    else:
        driven.node.campaign()
        driven.pump()
    before = driven.node.status()
    driven.node.forget_leader()
    assert driven.node.status() == before
    assert "leader_forgotten" not in driven.event_names()
