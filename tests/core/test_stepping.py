"""Ticks, and what happens to every message before its handler gets it."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_core import (
    Membership,
    Message,
    MessageKind,
    NotLeader,
    ProposalDropped,
    ReadDropped,
    Role,
    Snapshot,
    StepError,
)
from tests.core.support import Driven, entry

APPEND = MessageKind.APPEND
SNAPSHOT = MessageKind.SNAPSHOT
FOLLOWER, CANDIDATE, LEADER, PRE_CANDIDATE = Role


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"to": 2, "sender": 3}, "not from a peer to node 1"),
        ({"sender": 1}, "not from a peer"),
        ({"sender": 0}, "not from a peer"),
        ({"term": 0}, "not from a peer"),
        ({"kind": MessageKind.STORAGE_APPEND_RESPONSE}, "never leaves its node"),
        ({"entries": [entry(1, 2)]}, "do not continue"),
        ({"entries": [entry(1, 1), entry(1, 3)]}, "do not continue"),
        ({"entries": [entry(2, 1)]}, "do not continue"),
        ({"index": 4, "log_term": 2, "entries": [entry(1, 5)], "term": 2}, "do not continue"),
        ({"entries": [entry(1, 1), entry(1, 2), entry(1, 2)]}, "do not continue"),
        ({"entries": [entry(2, 1), entry(1, 2)], "term": 2}, "do not continue"),
        ({"kind": MessageKind.PROPOSE}, "not from a peer"),
        ({"kind": MessageKind.READ_INDEX}, "not from a peer"),
        ({"kind": MessageKind.PROPOSE, "term": 0}, "proposes nothing"),
        ({"kind": MessageKind.VOTE, "sender": -1}, "not from a peer"),
        ({"kind": SNAPSHOT}, "not a snapshot to restore: there is none"),
        (
            {"kind": SNAPSHOT, "snapshot": Snapshot(5, 1, Membership((2, 1)))},
            "not a snapshot to restore: voters .* do not ascend",
        ),
    ],
)
def test_invalid_peer_messages_are_refused_without_effect(
    fields: dict[str, Any], text: str
) -> None:
    driven = Driven()
    before = driven.node.status()
    message: dict[str, Any] = {"kind": APPEND, "to": 1, "sender": 2, "term": 1}
    with pytest.raises(StepError, match=text):
        driven.node.step(Message(**(message | fields)))
    assert driven.node.status() == before
    assert not driven.node.has_ready()


@pytest.mark.parametrize(
    ("index", "log_term", "entries"),
    [
        (0, 0, []),
        (0, 0, [entry(3, 1)]),
        (1, 2, [entry(2, 2)]),
        (1, 2, [entry(2, 2), entry(3, 3), entry(3, 4)]),
    ],
)
def test_entries_that_continue_with_rising_terms_are_taken(
    index: int, log_term: int, entries: list[Any]
) -> None:
    driven = Driven(terms=[2] * index)
    (answer,) = driven.step(APPEND, 2, term=3, index=index, log_term=log_term, entries=entries)
    assert (answer.reject, answer.index) == (False, index + len(entries))


def test_a_node_without_a_leader_refuses_every_request() -> None:
    for role in (FOLLOWER, CANDIDATE, PRE_CANDIDATE):
        driven = Driven(pre_vote=role is PRE_CANDIDATE)
        if role is not FOLLOWER:
            driven.node.campaign()
            driven.pump()
        assert driven.node.role is role
        with pytest.raises(ProposalDropped, match="node 1 knows no leader of term"):
            driven.node.propose(b"x")
        with pytest.raises(ReadDropped, match="node 1 knows no leader of term"):
            driven.node.read_index(b"x")
        with pytest.raises(NotLeader, match="node 1 knows no leader of term"):
            driven.node.transfer_leadership(2)
        assert driven.pump() == []


@pytest.mark.parametrize("role", [FOLLOWER, CANDIDATE, LEADER, PRE_CANDIDATE])
def test_only_a_leader_sends_heartbeats(role: Role) -> None:
    driven = Driven(pre_vote=role is PRE_CANDIDATE, heartbeat_ticks=1, election_timeout_ticks=10)
    if role is LEADER:
        driven.lead()
    elif role is not FOLLOWER:
        driven.node.campaign()
        driven.pump()
    beats = [(message.kind, message.to) for message in driven.tick()]
    expected = [(MessageKind.HEARTBEAT, 2), (MessageKind.HEARTBEAT, 3)]
    assert beats == (expected if role is LEADER else [])


def test_ticks_of_a_leader_never_start_an_election() -> None:
    driven = Driven(check_quorum=False)
    driven.lead_replicating()
    driven.tick(100)
    assert driven.node.is_leader


def test_a_candidate_tries_again_in_a_new_term() -> None:
    driven = Driven(pre_vote=False)
    driven.tick(19)
    assert (driven.node.role, driven.node.term) == (Role.CANDIDATE, 1)
    driven.tick(19)
    assert (driven.node.role, driven.node.term) == (Role.CANDIDATE, 2)
