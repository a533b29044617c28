"""Changes of the membership in force: what a leader does then, and joint configurations."""

from __future__ import annotations

import pytest

from rafter_core import (
    Entry,
    EntryKind,
    Membership,
    Message,
    MessageKind,
    ProgressMode,
    ProposalDropped,
    Role,
    Transition,
)
from rafter_core.conf_change import encode
from tests.core.changing import change, commit_all, entry_at, leader
from tests.core.support import THREE, Driven, of_kind

APPEND = MessageKind.APPEND
APPEND_RESPONSE = MessageKind.APPEND_RESPONSE
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE


# ---- what a leader does then -------------------------------------------------------------------


def test_a_smaller_quorum_commits_what_was_pending() -> None:
    driven = leader(Membership((1, 2)))
    driven.node.propose_conf_change(change("r2"))
    driven.node.propose(b"hello")
    driven.pump()
    assert driven.node.commit == 1
    # The change needs both; then one is enough for what stands behind it.
    driven.acknowledge(2, 2)
    assert (driven.node.commit, driven.node.applied) == (3, 3)
    assert driven.node.membership == Membership((1,))
    assert driven.committed[-1].payload == b"hello"


def test_a_smaller_quorum_tells_the_others_at_once() -> None:
    driven = leader(Membership((1, 2, 3, 4)))
    driven.propose(b"hello")
    driven.acknowledge(2)
    assert driven.node.commit == 1
    out = driven.node.apply_conf_change(change("r4"))
    assert out == THREE
    assert driven.node.commit == 2
    appends = of_kind(driven.pump(), APPEND)
    assert [(m.to, m.commit, len(m.entries)) for m in appends] == [(2, 2, 0), (3, 2, 0)]


def test_a_smaller_quorum_releases_reads_that_were_held() -> None:
    driven = Driven(membership=Membership((1, 2, 3, 4)), terms=[1])
    driven.lead()
    driven.acknowledge(2)
    driven.node.read_index(b"a")
    assert of_kind(driven.pump(), MessageKind.HEARTBEAT) == []
    driven.node.apply_conf_change(change("r4"))
    beats = of_kind(driven.pump(), MessageKind.HEARTBEAT)
    assert [m.to for m in beats] == [2, 3]
    driven.step(HEARTBEAT_RESPONSE, 2, context=beats[0].context)
    assert [state.index for state in driven.reads] == [2]


def test_a_new_node_is_probed_at_once_and_others_are_left_alone() -> None:
    driven = leader()
    driven.node.propose(b"x")
    driven.pump()
    driven.acknowledge(2)
    driven.acknowledge(3)
    driven.node.apply_conf_change(change("l4"))
    (append,) = driven.pump()
    assert (append.to, append.index, append.log_term) == (4, 1, 1)
    assert [item.index for item in append.entries] == [2]
    item = driven.node.status().progress[4]
    assert (item.match, item.next, item.mode) == (0, 2, ProgressMode.PROBE)
    assert (item.recent_active, item.flow_paused) == (True, True)


def test_a_follower_that_applies_a_change_sends_nothing() -> None:
    driven = Driven()
    driven.step(MessageKind.HEARTBEAT, 3, term=4)
    driven.node.apply_conf_change(change("v4"))
    assert driven.pump() == []
    assert driven.node.status().progress == {}


@pytest.mark.parametrize("text", ["r1", "l1"])
def test_a_removed_or_demoted_leader_steps_down(text: str) -> None:
    driven = leader()
    driven.change(change(text))
    driven.acknowledge(2)
    assert (driven.node.role, driven.node.term, driven.node.leader) == (Role.FOLLOWER, 1, 0)
    assert "stepped_down" in driven.event_names()
    driven.tick(100)
    assert (driven.node.role, driven.node.term) == (Role.FOLLOWER, 1)


@pytest.mark.parametrize("eager_commit", [False, True])
def test_a_leader_that_steps_down_has_told_the_others_why(eager_commit: bool) -> None:
    driven = leader(eager_commit=eager_commit)
    driven.change(change("r1"))
    appends = of_kind(driven.acknowledge(2), APPEND)
    assert driven.node.role is Role.FOLLOWER
    assert {(m.to, m.commit) for m in appends} == {(2, 2), (3, 2)}


def test_a_removed_leader_may_keep_leading_but_refuses_proposals() -> None:
    driven = leader(step_down_on_removal=False)
    driven.change(change("r1"))
    driven.propose(b"before")
    driven.acknowledge(2, 2)
    assert driven.node.is_leader
    assert driven.node.membership == Membership((2, 3))
    with pytest.raises(ProposalDropped, match="node 1 was removed from the group"):
        driven.node.propose(b"x")
    # It counts the others alone, and goes on to replicate and to beat.
    assert driven.node.commit == 2
    driven.acknowledge(3, 3)
    assert driven.node.commit == 2
    driven.acknowledge(2, 3)
    assert driven.node.commit == 3
    assert [m.to for m in of_kind(driven.tick(), MessageKind.HEARTBEAT)] == [2, 3]


def test_a_demoted_leader_leads_on_if_so_configured() -> None:
    driven = leader(step_down_on_removal=False)
    driven.change(change("l1"))
    driven.acknowledge(2)
    assert driven.node.is_leader
    assert driven.node.membership == Membership((2, 3), learners=(1,))
    assert driven.node.propose(b"x") == 3
    driven.pump()
    driven.acknowledge(2)
    assert driven.node.commit == 2
    driven.acknowledge(3)
    assert driven.node.commit == 3


# ---- joint configurations ----------------------------------------------------------------------


def test_a_commit_needs_both_halves() -> None:
    driven = leader(Membership((1, 2, 3), (1, 4, 5)))
    driven.propose(b"x")
    driven.acknowledge(2)
    driven.acknowledge(3)
    assert driven.node.commit == 1
    driven.acknowledge(5)
    assert driven.node.commit == 2


def test_an_explicit_joint_configuration_is_left_by_an_empty_change() -> None:
    driven = leader()
    driven.change(change("v4 l3", Transition.JOINT_EXPLICIT))
    commit_all(driven)
    assert driven.node.membership == Membership((1, 2, 4), (1, 2, 3), learners_next=(3,))
    driven.propose(b"x")
    commit_all(driven)
    assert driven.node.membership.is_joint
    driven.change(change(""))
    commit_all(driven)
    assert driven.node.membership == Membership((1, 2, 4), learners=(3,))


@pytest.mark.parametrize("transition", [Transition.AUTO, Transition.JOINT_IMPLICIT])
def test_an_implicit_joint_configuration_is_left_by_the_leader(transition: Transition) -> None:
    driven = leader()
    driven.change(change("v4 r3", transition))
    driven.acknowledge(2)
    driven.acknowledge(3)
    assert driven.node.membership == Membership((1, 2, 4), (1, 2, 3), auto_leave=True)
    assert driven.node.last_index == 3
    assert entry_at(driven, 3) == Entry(1, 3, EntryKind.CONFIG_CHANGE_V2, b"")
    assert driven.node.status().pending_change_index == 3
    # Anything applied meanwhile does not propose it a second time.
    driven.propose(b"x")
    driven.acknowledge(4, 3)
    driven.acknowledge(2, 3)
    assert driven.node.membership == Membership((1, 2, 4))
    assert driven.node.last_index == 4


def test_a_new_leader_leaves_a_joint_configuration_once_all_before_its_term_is_applied() -> None:
    joint = Membership((1, 2, 3), voters_outgoing=(1, 2), auto_leave=True)
    driven = Driven(membership=joint, terms=[1, 1, 1], committed_bytes_per_ready_max=1)
    driven.lead()
    driven.node.step(Message(kind=MessageKind.APPEND_RESPONSE, to=1, sender=2, term=2, index=4))
    proposed = []
    while driven.node.applied < 4:
        driven.store(driven.node.ready())
        proposed.append((driven.node.applied, driven.node.last_index))
    # The entries up to 3 might have held a change; the no-op at 4 cannot.
    assert [item for item in proposed if item[0]] == [(1, 4), (2, 4), (3, 5), (4, 5)]
    driven.pump()
    assert driven.storage.entries(5, 6, 999) == [Entry(2, 5, EntryKind.CONFIG_CHANGE_V2, b"")]


def test_leaving_waits_for_the_end_of_a_transfer() -> None:
    driven = leader()
    driven.change(change("v4 r3"))
    driven.node.transfer_leadership(2)
    driven.acknowledge(3)
    assert driven.node.membership.auto_leave
    assert driven.node.last_index == 2
    assert "auto_leave_postponed" in driven.event_names()
    driven.node.transfer_leadership(1)
    driven.propose(b"x")
    driven.acknowledge(2)
    driven.acknowledge(3)
    assert driven.node.last_index == 4
    assert entry_at(driven, 4) == Entry(1, 4, EntryKind.CONFIG_CHANGE_V2, b"")
    commit_all(driven)
    assert driven.node.membership == Membership((1, 2, 4))


def test_leaving_a_joint_configuration_is_never_refused_for_space() -> None:
    size = len(encode(change("v4 r3")))
    driven = leader(uncommitted_bytes_max=size + 100)
    driven.change(change("v4 r3"))
    driven.propose(bytes(100))
    assert driven.node.uncommitted_bytes == size + 100
    driven.acknowledge(2, 2)
    assert driven.node.membership.auto_leave
    assert entry_at(driven, 4) == Entry(1, 4, EntryKind.CONFIG_CHANGE_V2, b"")
    assert driven.node.uncommitted_bytes == 100
    with pytest.raises(ProposalDropped, match="100 bytes are uncommitted"):
        driven.node.propose(bytes(size + 1))
    assert driven.node.propose(bytes(size)) == 5


def test_entering_is_not_left_before_the_entry_is_applied() -> None:
    """With changes withheld from the machine the leader proposes nothing."""
    driven = leader()
    driven.node.propose_conf_change(change("v4 r3"))
    driven.store(driven.node.ready())
    driven.node.step(Message(kind=APPEND_RESPONSE, to=1, sender=2, term=1, index=2))
    applying = driven.node.ready()
    assert [item.index for item in applying.committed] == [2]
    driven.node.apply_conf_change(change("v4 r3"))
    assert driven.node.membership.auto_leave
    assert driven.node.last_index == 2
    driven.storage.store(applying)
    driven.node.storage_done(applying)
    assert driven.node.last_index == 2
    driven.node.apply_done(2)
    assert driven.node.last_index == 3
