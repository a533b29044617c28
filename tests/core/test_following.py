"""How a follower appends, rejects and commits. See also tests/paper."""

from __future__ import annotations

import pytest

from rafter_core import HardState, InvariantError, Message, MessageKind, Role, StepError
from tests.core.support import THREE, Driven, entry, log_of

APPEND = MessageKind.APPEND
APPEND_RESPONSE = MessageKind.APPEND_RESPONSE
HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE


def test_an_append_is_acknowledged_after_it_is_durable() -> None:
    driven = Driven()
    driven.node.step(Message(kind=APPEND, to=1, sender=2, term=1, entries=[entry(1, 1)], commit=1))
    ready = driven.node.ready()
    assert ready.messages == []
    assert ready.hard_state == HardState(1, 0, 1)
    assert ready.committed == []
    (answer,) = ready.messages_after_sync
    assert (answer.kind, answer.to, answer.index, answer.reject) == (APPEND_RESPONSE, 2, 1, False)
    driven.store(ready)
    assert [e.index for e in driven.node.ready().committed] == [1]


@pytest.mark.parametrize(("commit", "expected"), [(3, 3), (2, 2), (1, 2)])
def test_a_heartbeat_never_lowers_the_commit_index(commit: int, expected: int) -> None:
    driven = Driven(terms=[1, 2, 3], hard_state=HardState(3, 0, 2))
    (answer,) = driven.step(HEARTBEAT, 2, commit=commit)
    assert (answer.kind, answer.to, answer.term) == (HEARTBEAT_RESPONSE, 2, 3)
    assert driven.node.commit == expected


@pytest.mark.parametrize("count", [0, 3, 5])
def test_an_append_from_the_beginning_after_compaction_applies_nothing_twice(count: int) -> None:
    """Elsewhere it did (RedisLabs/raft#49)."""
    driven = Driven(terms=(1, 1, 1, 1), hard_state=HardState(1, 0, 3))
    driven.pump()
    assert driven.committed == log_of(1, 1, 1)
    driven.storage.create_snapshot(3, THREE)
    driven.storage.compact(3)
    (answer,) = driven.step(
        APPEND, 2, term=1, index=0, entries=log_of(1, 1, 1, 1, 1)[:count], commit=count
    )
    assert (answer.kind, answer.index, answer.reject) == (MessageKind.APPEND_RESPONSE, 3, False)
    assert driven.committed == log_of(1, 1, 1)
    assert (driven.node.commit, driven.node.last_index) == (3, 4)
    driven.step(APPEND, 2, term=1, index=3, log_term=1, entries=log_of(1, 1, 1, 1, 1)[3:], commit=5)
    assert driven.committed == log_of(1, 1, 1, 1, 1)


def test_a_lost_log_is_noticed_by_the_leaders_commit_index() -> None:
    driven = Driven()
    with pytest.raises(InvariantError, match="truncated or lost"):
        driven.step(HEARTBEAT, 2, term=1, commit=5)


def test_the_answer_to_the_first_heartbeat_of_a_term_waits_for_the_term() -> None:
    driven = Driven()
    driven.node.step(Message(kind=HEARTBEAT, to=1, sender=2, term=1))
    first = driven.node.ready()
    assert first.messages == []
    assert first.messages_after_sync[0].kind is HEARTBEAT_RESPONSE
    driven.node.step(Message(kind=HEARTBEAT, to=1, sender=2, term=1))
    second = driven.node.ready()
    assert second.messages == []
    driven.store(first)
    driven.store(second)
    driven.node.step(Message(kind=HEARTBEAT, to=1, sender=2, term=1))
    assert driven.node.ready().messages[0].kind is HEARTBEAT_RESPONSE


@pytest.mark.parametrize("kind", [APPEND, HEARTBEAT])
def test_a_candidate_concedes_to_the_leader_of_its_term(kind: MessageKind) -> None:
    for pre_vote in (False, True):
        driven = Driven(pre_vote=pre_vote, terms=[1])
        driven.node.campaign()
        driven.pump()
        driven.step(kind, 3)
        assert (driven.node.role, driven.node.leader) == (Role.FOLLOWER, 3)


@pytest.mark.parametrize("kind", [APPEND, HEARTBEAT])
def test_a_second_leader_of_a_term_is_refused(kind: MessageKind) -> None:
    driven = Driven()
    driven.step(HEARTBEAT, 2, term=1)
    with pytest.raises(StepError, match="node 2 leads term 1"):
        driven.step(kind, 3)
    leader = Driven()
    leader.lead()
    with pytest.raises(StepError, match="node 1 leads term 1 itself"):
        leader.step(kind, 3)
    assert leader.node.is_leader


@pytest.mark.parametrize("pre_vote", [False, True])
@pytest.mark.parametrize("check_quorum", [False, True])
@pytest.mark.parametrize("kind", [APPEND, HEARTBEAT])
def test_a_deposed_leader_learns_the_term(
    pre_vote: bool, check_quorum: bool, kind: MessageKind
) -> None:
    driven = Driven(hard_state=HardState(5, 0, 0), pre_vote=pre_vote, check_quorum=check_quorum)
    answers = driven.step(kind, 2, term=4)
    if pre_vote or check_quorum:
        assert [(m.kind, m.term, m.index) for m in answers] == [(APPEND_RESPONSE, 5, 0)]
    else:
        assert answers == []
    assert driven.node.leader == 0


def test_hearing_the_leader_restarts_the_timer() -> None:
    driven = Driven()
    for _ in range(30):
        driven.tick(5)
        driven.step(HEARTBEAT, 2, term=1)
    assert driven.node.role is Role.FOLLOWER
