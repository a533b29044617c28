"""Changes of the membership on one node: what is admitted, and when it is in force."""

from __future__ import annotations

import pytest

from rafter_core import (
    ConfChange,
    Entry,
    EntryKind,
    HardState,
    InvariantError,
    Membership,
    Message,
    MessageKind,
    PeerNotFound,
    Role,
    Transition,
)
from rafter_core.conf_change import encode
from tests.core.changing import NO_OP, change, commit_all, entry_at, leader
from tests.core.support import THREE, Driven, of_kind

APPEND = MessageKind.APPEND
APPEND_RESPONSE = MessageKind.APPEND_RESPONSE


# ---- admitted ----------------------------------------------------------------------------------


@pytest.mark.parametrize("is_v1", [False, True])
def test_a_change_is_appended_and_remembered_as_pending(is_v1: bool) -> None:
    driven = leader()
    proposal = change("v4", is_v1=is_v1)
    assert driven.node.propose_conf_change(proposal) == 2
    kind = EntryKind.CONFIG_CHANGE if is_v1 else EntryKind.CONFIG_CHANGE_V2
    assert entry_at(driven, 2) == Entry(1, 2, kind, encode(proposal))
    status = driven.node.status()
    assert (status.pending_change_index, status.membership) == (2, THREE)
    appends = of_kind(driven.pump(), APPEND)
    assert [(m.to, len(m.entries)) for m in appends] == [(2, 1), (3, 1)]


def test_a_second_change_meanwhile_becomes_an_empty_entry() -> None:
    driven = leader()
    driven.node.propose_conf_change(change("v4"))
    assert driven.node.propose_conf_change(change("v5")) == 3
    assert entry_at(driven, 3) == Entry(1, 3, *NO_OP)
    assert driven.node.status().pending_change_index == 2
    (refusal,) = [event for event in driven.events if event.name == "conf_change_refused"]
    assert refusal.detail == "one may be unapplied at 2, applied is 1"
    commit_all(driven)
    assert driven.node.membership == Membership((1, 2, 3, 4))
    driven.node.propose_conf_change(change("v5"))
    assert driven.node.status().pending_change_index == 4
    assert entry_at(driven, 4).kind is EntryKind.CONFIG_CHANGE_V2


def test_of_several_changes_in_one_batch_the_first_is_admitted() -> None:
    driven = leader()
    payload = encode(change("v4"))
    v2 = EntryKind.CONFIG_CHANGE_V2
    entries = [
        Entry(0, 0, EntryKind.NORMAL, b"a"),
        Entry(0, 0, v2, payload),
        Entry(0, 0, v2, encode(change("v5"))),
        Entry(0, 0, EntryKind.NORMAL, b"b"),
    ]
    driven.step(MessageKind.PROPOSE, 2, term=0, entries=entries)
    assert [entry_at(driven, index)[2:] for index in range(2, 6)] == [
        (EntryKind.NORMAL, b"a"),
        (v2, payload),
        NO_OP,
        (EntryKind.NORMAL, b"b"),
    ]
    assert driven.node.status().pending_change_index == 3


JOINT = Membership((1, 2), (1, 3))


@pytest.mark.parametrize(
    ("membership", "proposal", "why"),
    [
        (JOINT, change("v4"), "the configuration is joint and must be left first"),
        (
            JOINT,
            change("v4", Transition.JOINT_EXPLICIT),
            "the configuration is joint and must be left first",
        ),
        (JOINT, change("", Transition.JOINT_EXPLICIT), "config is already joint"),
        (THREE, change(""), "the configuration is not joint, there is nothing to leave"),
        (
            THREE,
            change("", Transition.JOINT_IMPLICIT),
            "the configuration is not joint, there is nothing to leave",
        ),
        (THREE, change("r1 r2 r3"), "removed all voters"),
        (Membership((1,)), change("r1"), "removed all voters"),
        (
            Membership((1, 2), witnesses=(2,)),
            change("r1"),
            "no voter is left that stores payloads",
        ),
        (
            Membership((1, 2, 3), witnesses=(3,)),
            change("r1"),
            "with witnesses a leader is not removed, leadership has to be handed over first",
        ),
        (
            Membership((1, 2, 3), witnesses=(3,)),
            change("l1 v4"),
            "with witnesses a leader is not removed, leadership has to be handed over first",
        ),
    ],
)
def test_a_change_that_does_not_fit_becomes_an_empty_entry(
    membership: Membership, proposal: ConfChange, why: str
) -> None:
    driven = leader(membership)
    index = driven.node.propose_conf_change(proposal)
    assert entry_at(driven, index) == Entry(1, index, *NO_OP)
    (refusal,) = [event for event in driven.events if event.name == "conf_change_refused"]
    assert refusal.detail == why
    assert driven.node.status().pending_change_index == 0
    commit_all(driven)
    assert driven.node.membership == membership


@pytest.mark.parametrize("text", ["r2", "r3", "v4", "l1 v1"])
def test_with_witnesses_other_changes_are_admitted(text: str) -> None:
    driven = leader(Membership((1, 2, 3), witnesses=(3,)))
    driven.change(change(text))
    assert entry_at(driven, 2).kind is EntryKind.CONFIG_CHANGE_V2
    assert "conf_change_refused" not in driven.event_names()


def test_the_reasons_are_looked_at_in_order() -> None:
    driven = leader(JOINT)
    driven.node.propose_conf_change(change(""))
    driven.node.propose_conf_change(change("v4"))
    (refusal,) = [event for event in driven.events if event.name == "conf_change_refused"]
    assert refusal.detail == "one may be unapplied at 2, applied is 1"


def test_without_validation_only_unappliable_changes_are_refused() -> None:
    driven = leader(validate_conf_changes=False)
    for text in ("v4", "v5", "", "r1 r2 r3"):
        index = driven.node.propose_conf_change(change(text))
        assert entry_at(driven, index).kind is EntryKind.CONFIG_CHANGE_V2
        assert driven.node.status().pending_change_index == index
    driven.step(
        MessageKind.PROPOSE,
        2,
        term=0,
        entries=[Entry(0, 0, EntryKind.CONFIG_CHANGE_V2, b"\xc1")],
    )
    assert entry_at(driven, 6) == Entry(1, 6, *NO_OP)
    assert driven.node.status().pending_change_index == 5


@pytest.mark.parametrize("kind", [EntryKind.CONFIG_CHANGE, EntryKind.CONFIG_CHANGE_V2])
def test_an_undecodable_change_becomes_an_empty_entry(kind: EntryKind) -> None:
    driven = leader()
    driven.step(MessageKind.PROPOSE, 2, term=0, entries=[Entry(0, 0, kind, b"\xc1")])
    assert entry_at(driven, 2) == Entry(1, 2, *NO_OP)
    (refusal,) = [event for event in driven.events if event.name == "conf_change_refused"]
    assert refusal.detail.startswith("a configuration change is not msgpack")


def test_a_follower_passes_a_change_on() -> None:
    driven = Driven()
    driven.step(MessageKind.HEARTBEAT, 3, term=4)
    assert driven.node.propose_conf_change(change("v4")) == 0
    entries = [Entry(0, 0, EntryKind.CONFIG_CHANGE_V2, encode(change("v4")))]
    assert driven.pump() == [
        Message(kind=MessageKind.PROPOSE, to=3, sender=1, entries=entries),
    ]


@pytest.mark.parametrize("has_change", [False, True])
def test_a_new_leader_admits_a_change_once_everything_before_it_is_applied(
    has_change: bool,
) -> None:
    """What stands in its log may be a change; it does not look, and waits."""
    driven = Driven(terms=[1], hard_state=HardState(1, 0, 0))
    if has_change:
        driven.storage.append([Entry(1, 2, EntryKind.CONFIG_CHANGE_V2, encode(change("v4")))])
        driven.restart()
    driven.lead()
    last = 2 if has_change else 1
    assert driven.node.status().pending_change_index == last
    driven.node.propose_conf_change(change("v5"))
    assert entry_at(driven, last + 2) == Entry(2, last + 2, *NO_OP)
    commit_all(driven)
    driven.node.propose_conf_change(change("v5"))
    assert entry_at(driven, last + 3).kind is EntryKind.CONFIG_CHANGE_V2


def test_an_empty_log_holds_no_pending_change() -> None:
    driven = Driven()
    driven.lead()
    assert driven.node.status().pending_change_index == 0
    driven.node.propose_conf_change(change("v4"))
    assert entry_at(driven, 2).kind is EntryKind.CONFIG_CHANGE_V2


def test_losing_the_leadership_forgets_the_pending_change() -> None:
    driven = leader()
    driven.node.propose_conf_change(change("v4"))
    driven.pump()
    driven.step(APPEND_RESPONSE, 2, term=5)
    assert driven.node.status().pending_change_index == 0


# ---- in force ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("before", "text", "after"),
    [
        (Membership((1,)), "v2", Membership((1, 2))),
        (Membership((1,)), "l2", Membership((1,), learners=(2,))),
        (Membership((1,)), "v1", Membership((1,))),
        (Membership((1,), learners=(2,)), "v2", Membership((1, 2))),
        (Membership((1, 2)), "l2", Membership((1,), learners=(2,))),
        (Membership((1, 2)), "r2", Membership((1,))),
        (Membership((1,), learners=(2,)), "r2", Membership((1,))),
        (Membership((1, 2)), "u2", Membership((1, 2))),
        (Membership((1, 2)), "w3", Membership((1, 2, 3), witnesses=(3,))),
        (Membership((1,)), "v3 v2", Membership((1, 2, 3), (1,), auto_leave=True)),
    ],
)
def test_applying_a_change_returns_the_new_membership(
    before: Membership, text: str, after: Membership
) -> None:
    driven = Driven(membership=before)
    assert driven.node.apply_conf_change(change(text)) == after
    assert driven.node.membership == after == driven.node.status().membership
    assert tuple(driven.node._raft.tracker.progress) == after.nodes
    assert driven.pump() == []


@pytest.mark.parametrize(
    ("membership", "text", "why"),
    [
        (Membership((1,)), "r1", "removed all voters"),
        (Membership((1,), learners=(2,)), "l1", "removed all voters"),
        (JOINT, "v4", "can't apply simple config change in joint config"),
        (JOINT, "v4 v5", "config is already joint"),
        (THREE, "", "can't leave a non-joint config"),
    ],
)
def test_applying_what_should_not_have_been_admitted_stops_the_shard(
    membership: Membership, text: str, why: str
) -> None:
    driven = Driven(membership=membership)
    with pytest.raises(InvariantError, match=f"cannot be applied to Membership.*: {why}"):
        driven.node.apply_conf_change(change(text))
    assert driven.node.membership == membership


def test_a_change_is_in_force_when_it_is_applied_not_before() -> None:
    driven = leader()
    driven.node.propose_conf_change(change("r3"))
    driven.pump()
    assert driven.node.membership == THREE
    driven.acknowledge(2)
    assert driven.node.membership == Membership((1, 2))
    with pytest.raises(PeerNotFound):
        driven.acknowledge(3)


@pytest.mark.parametrize(
    ("membership", "expected"),
    [
        (Membership((1,)), True),
        (THREE, True),
        (Membership(()), False),
        (Membership((2, 3)), False),
        (Membership((2, 3), learners=(1,)), False),
        (Membership((2, 3), (1, 2)), True),
        (Membership((1, 2), (2, 3)), True),
        (Membership((2, 3), (1, 2), learners_next=(1,)), True),
        (Membership((1, 2), witnesses=(1,)), False),
    ],
)
def test_who_may_lead(membership: Membership, expected: bool) -> None:
    driven = Driven(membership=membership, election_timeout_ticks=10)
    driven.node.campaign()
    assert (driven.node.role is not Role.FOLLOWER) is expected
    idle = Driven(membership=membership, election_timeout_ticks=10)
    idle.tick(20)
    assert (idle.node.role is not Role.FOLLOWER) is expected
