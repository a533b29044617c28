"""The checks of Raft's properties detect violations."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from rafter_core import (
    Entry,
    EntryKind,
    HardState,
    LogContradicted,
    Membership,
    MemoryStorage,
    Message,
    MessageKind,
)
from rafter_core.log import RaftLog
from rafter_core.state_machine import Update
from rafter_core.trace import TraceEvent
from rafter_kv.data.state.slot_state import SlotState
from rafter_storage.errors import CorruptionError, Damage
from rafterd.testing.world import Violation, World
from tests.sim.checks import Checks


class FakeMachine:
    """A state machine that has the hash it is given."""

    def __init__(self, digest: int) -> None:
        self.digest = digest
        self.migration = SlotState()

    def hash(self) -> int:
        return self.digest


class FakeLog:
    """The terms of entries from index 1 on."""

    first_index = 1

    def __init__(self, terms: list[int]) -> None:
        self.terms = terms

    @property
    def last_index(self) -> int:
        return len(self.terms)

    def term(self, index: int) -> int:
        return self.terms[index - 1]


class FakeRaft:
    def __init__(self, terms: list[int]) -> None:
        self.log = FakeLog(terms)


class FakeNode:
    membership = Membership(voters=(1, 2, 3))

    def __init__(self, node: int, terms: list[int], term: int) -> None:
        self.node_id = node
        self.commit = len(terms)
        self.term = term
        self.is_leader = False
        self._raft = FakeRaft(terms)


class FakeReplica:
    """A replica of group 1 on one of nodes 1, 2 and 3."""

    def __init__(self, *terms: int, term: int = 3, node: int = 2) -> None:
        self.group = 1
        self.node = FakeNode(node, list(terms) or [1, 1, 2, 3, 3, 3, 3], term)
        self.hard_state = HardState(term=3, vote=0, commit=5)

    def lead(self, checks: Any) -> FakeReplica:
        """Be elected by another voter and itself."""
        node = self.node.node_id
        self.win(checks)
        vote = Message(
            kind=MessageKind.VOTE_RESPONSE, to=node, sender=1 + node % 3, term=self.node.term
        )
        checks.saw_message(1, vote)
        return self

    def win(self, checks: Any) -> None:
        """Lead, whoever voted."""
        self.node.is_leader = True
        event = TraceEvent(self.node.node_id, self.node.term, "became_leader", "")
        checks.saw_event(self, event)


@pytest.fixture
def checks() -> Any:
    return Checks(World(1))


def is_violated(checks: Any) -> bool:
    try:
        checks._world.run_until(checks._world.now)
        checks._world.after(0.0, int)
        checks._world.run_until(checks._world.now)
    except Violation:
        return True
    return False


def message(kind: MessageKind, sender: int = 2, **fields: Any) -> Message:
    return Message(kind=kind, to=1, sender=sender, term=3, **fields)


def test_two_leaders_in_a_term(checks: Any) -> None:
    checks.saw_message(1, message(MessageKind.APPEND))
    checks.saw_message(2, message(MessageKind.APPEND, sender=3))
    assert not is_violated(checks), "of different groups"
    checks.saw_message(1, message(MessageKind.HEARTBEAT, sender=3))
    assert is_violated(checks)


def test_two_votes_in_a_term(checks: Any) -> None:
    checks.saw_message(1, message(MessageKind.VOTE_RESPONSE))
    other = message(MessageKind.VOTE_RESPONSE)
    other.to = 4
    other.reject = True
    checks.saw_message(1, other)
    assert not is_violated(checks), "a refusal is no vote"
    other.reject = False
    checks.saw_message(1, other)
    assert is_violated(checks)


def test_a_commit_index_that_goes_back(checks: Any) -> None:
    replica = FakeReplica()
    replica.node.commit = 5
    checks.saw_replica(replica)
    replica.node.commit = 6
    checks.saw_replica(replica)
    assert not is_violated(checks)
    replica.node.commit = 4
    checks.saw_replica(replica)
    assert is_violated(checks)


def test_two_entries_committed_at_an_index(checks: Any) -> None:
    checks.saw_replica(FakeReplica(1, 1, 2, node=1))
    checks.saw_replica(FakeReplica(1, 1, 2, 3))
    assert not is_violated(checks)
    checks.saw_replica(FakeReplica(1, 1, 3, node=3))
    assert is_violated(checks)


def test_a_leader_without_a_majority_of_votes(checks: Any) -> None:
    checks.saw_replica(FakeReplica().lead(checks))
    assert not is_violated(checks)
    replica = FakeReplica(term=4, node=3)
    replica.win(checks)
    checks.saw_replica(replica)
    assert is_violated(checks)


@pytest.mark.parametrize(("outgoing", "is_enough"), [((2, 3, 1), True), ((2, 1, 5), False)])
def test_while_members_change_a_leader_needs_two_majorities_and_none_of_all(
    checks: Any, outgoing: tuple[int, ...], is_enough: bool
) -> None:
    replica = FakeReplica()
    replica.node.membership = Membership(voters=(2, 3, 4), voters_outgoing=outgoing)
    checks.saw_replica(replica.lead(checks))  # 2, elected by 3
    assert is_violated(checks) != is_enough


def test_a_leader_that_has_not_got_all_that_was_committed_before(checks: Any) -> None:
    checks.saw_replica(FakeReplica(1, 1, 2, node=1))
    complete = FakeReplica(1, 1, 2, 4, term=4).lead(checks)
    complete.node.commit = 2
    checks.saw_replica(complete)
    assert not is_violated(checks)
    short = FakeReplica(1, 1, term=5, node=3).lead(checks)
    checks.saw_replica(short)
    assert is_violated(checks)


def test_a_leader_that_commits_an_older_term_by_counting(checks: Any) -> None:
    replica = FakeReplica(1, 2, 2, 3)
    replica.node.commit = 1
    checks.saw_replica(replica.lead(checks))
    assert not is_violated(checks)
    replica.node.commit = 3
    checks.saw_replica(replica)
    assert is_violated(checks)


def test_different_entries_with_the_same_index_and_term_are_a_violation(checks: Any) -> None:
    first = Entry(3, 7, EntryKind.NORMAL, b"a")
    checks.saw_message(1, message(MessageKind.APPEND, log_term=2, entries=[first]))
    checks.saw_message(1, message(MessageKind.APPEND, log_term=2, entries=[first]))
    assert not is_violated(checks)
    other = Entry(3, 7, EntryKind.NORMAL, b"b")
    checks.saw_message(1, message(MessageKind.APPEND, log_term=2, entries=[other]))
    assert is_violated(checks)


def test_different_predecessors_of_one_entry_are_a_violation(checks: Any) -> None:
    entry = Entry(3, 7, EntryKind.NORMAL, b"a")
    checks.saw_message(1, message(MessageKind.APPEND, log_term=2, entries=[entry]))
    checks.saw_message(1, message(MessageKind.APPEND, log_term=1, entries=[entry]))
    assert is_violated(checks)


def test_a_term_that_is_forgotten(checks: Any) -> None:
    checks.saw_message(1, message(MessageKind.VOTE))
    replica = FakeReplica()
    checks.restarted(2, replica)
    assert not is_violated(checks)
    replica.hard_state = replica.hard_state._replace(term=2)
    checks.restarted(2, replica)
    assert is_violated(checks)


def test_a_node_that_lost_its_disk_may_forget_only_its_earlier_promises(
    checks: Any,
) -> None:
    checks.restarted(2, FakeReplica(term=3))
    checks.saw_message(1, message(MessageKind.VOTE_RESPONSE))
    checks.forgot(2)
    emptied = FakeReplica(term=0)
    emptied.hard_state = HardState(term=0, vote=0, commit=0)
    checks.restarted(2, emptied)
    late = message(MessageKind.VOTE_RESPONSE)
    late.to = 4
    checks.saw_message(1, late)
    assert not is_violated(checks)
    for candidate in (1, 4):
        vote = message(MessageKind.VOTE_RESPONSE)
        vote.term, vote.to = 4, candidate
        checks.saw_message(1, vote)
    assert is_violated(checks)


def test_a_pre_vote_promises_no_term(checks: Any) -> None:
    checks.saw_message(1, message(MessageKind.PRE_VOTE))
    replica = FakeReplica()
    replica.hard_state = replica.hard_state._replace(term=2)
    checks.restarted(2, replica)
    assert not is_violated(checks)


def test_two_entries_applied_at_an_index(checks: Any) -> None:
    machine: Any = FakeMachine(1)
    checks.applied(1, 1, [Update(7, b"a", None)], machine)
    checks.applied(2, 1, [Update(7, b"a", None)], machine)
    assert not is_violated(checks)
    checks.applied(3, 1, [Update(7, b"b", None)], machine)
    assert is_violated(checks)


def test_states_that_differ_at_an_index(checks: Any) -> None:
    for index in range(1, 200):
        checks.applied(1, 1, [Update(index, b"a", None)], FakeMachine(1))
        checks.applied(2, 1, [Update(index, b"a", None)], FakeMachine(1))
    assert not is_violated(checks)
    for index in range(1, 200):
        checks.applied(3, 1, [Update(index, b"a", None)], FakeMachine(2))
    assert is_violated(checks)


def test_a_log_that_lacks_what_it_has_acknowledged(checks: Any) -> None:
    rotten = Damage(Path("/log"), 5, "the record's body is damaged")
    checks.saw_damage(1, 1, CorruptionError(rotten, 1))
    assert not is_violated(checks), "a bit that has flipped is a fault of the disk"
    with pytest.raises(LogContradicted) as contradiction:
        RaftLog(MemoryStorage(Membership((1, 2, 3))), 0, 0, 1).commit_to(4)
    checks.saw_damage(1, 1, CorruptionError(Damage(Path("/log"), 0, str(contradiction.value)), 1))
    assert is_violated(checks)
