"""What else happens while a snapshot is being installed: entries, a campaign, another snapshot."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_core import (
    Change,
    ChangeKind,
    ConfChange,
    Entry,
    HardState,
    Membership,
    Message,
    MessageKind,
    RawNode,
    Role,
    Snapshot,
)
from rafter_core.conf_change import encode
from tests.core.support import THREE, Driven, both_modes, entry

APPEND = MessageKind.APPEND
SNAPSHOT = MessageKind.SNAPSHOT


def follower(**config: Any) -> Driven:
    """Return a follower of node 2 that holds four entries, two of them committed."""
    return Driven(terms=[1, 1, 1, 1], hard_state=HardState(1, 0, 2), **config)


def step(node: RawNode, kind: MessageKind, **fields: Any) -> None:
    node.step(Message(kind=kind, to=1, sender=2, **{"term": 2, **fields}))


def test_a_node_with_a_snapshot_that_is_not_durable_does_not_campaign() -> None:
    driven = Driven()
    step(driven.node, SNAPSHOT, snapshot=Snapshot(11, 2, THREE))
    driven.node.campaign()
    assert driven.node.role is Role.FOLLOWER
    ready = driven.node.ready()
    driven.node.campaign()
    assert driven.node.role is Role.FOLLOWER
    driven.store(ready)
    driven.node.campaign()
    assert driven.node.status().role is Role.PRE_CANDIDATE


def test_a_ready_hands_out_the_snapshot_once_with_its_acknowledgement() -> None:
    driven = Driven()
    snapshot = Snapshot(11, 2, THREE, b"image")
    step(driven.node, SNAPSHOT, snapshot=snapshot)
    assert driven.node.has_ready()
    ready = driven.node.ready()
    assert (ready.snapshot, ready.entries, ready.committed) == (snapshot, [], [])
    assert ready.hard_state == HardState(2, 0, 11)
    assert [m.index for m in ready.messages_after_sync] == [11]
    assert not driven.node.has_ready()
    assert driven.node.applied == 0
    driven.store(ready)
    assert (driven.node.applied, driven.node.commit) == (11, 11)
    assert not driven.node.has_ready()


def test_entries_after_a_snapshot_wait_for_its_installation() -> None:
    driven = Driven()
    step(driven.node, SNAPSHOT, snapshot=Snapshot(11, 2, THREE))
    first = driven.node.ready()
    step(driven.node, APPEND, index=11, log_term=2, entries=[entry(2, 12)], commit=12)
    second = driven.node.ready()
    assert [item.index for item in second.entries] == [12]
    assert second.committed == []
    driven.store(first)
    assert not driven.node.has_ready()
    driven.store(second)
    assert [item.index for item in driven.node.ready().committed] == [12]


def test_a_snapshot_may_arrive_while_older_entries_are_being_applied() -> None:
    """Elsewhere commits and the installation raced (eBay/NuRaft#407)."""
    driven = follower()
    applying = driven.node.ready()
    assert [item.index for item in applying.committed] == [1, 2]
    driven.storage.store(applying)
    driven.node.storage_done(applying)
    step(driven.node, SNAPSHOT, snapshot=Snapshot(11, 2, THREE))
    arriving = driven.node.ready()
    assert arriving.committed == []
    # The older entries are reported in the middle: nothing moves back.
    driven.node.apply_done(1)
    assert driven.node.applied == 1
    driven.storage.store(arriving)
    driven.node.storage_done(arriving)
    assert driven.node.applied == 11
    driven.node.apply_done(2)
    assert (driven.node.applied, driven.node.commit) == (11, 11)
    step(driven.node, APPEND, index=11, log_term=2, entries=[entry(2, 12)], commit=12)
    driven.pump()
    assert [item.index for item in driven.committed] == [12]


@pytest.mark.parametrize("snapshot", [Snapshot(1, 1, THREE), Snapshot(2, 1, THREE)])
def test_a_snapshot_that_is_ignored_leaves_what_is_being_applied(snapshot: Snapshot) -> None:
    driven = follower()
    applying = driven.node.ready()
    step(driven.node, SNAPSHOT, snapshot=snapshot)
    later = driven.node.ready()
    assert (later.snapshot, later.committed) == (None, [])
    driven.store(applying)
    driven.store(later)
    assert driven.node.applied == 2


def test_a_snapshot_within_the_log_does_not_interrupt_applying() -> None:
    driven = follower()
    applying = driven.node.ready()
    step(driven.node, SNAPSHOT, snapshot=Snapshot(4, 1, THREE))
    later = driven.node.ready()
    assert (later.snapshot, [item.index for item in later.committed]) == (None, [3, 4])
    driven.store(applying)
    driven.store(later)
    assert driven.node.applied == 4


def test_a_second_snapshot_may_overtake_the_first() -> None:
    """Two in quick succession stopped the receiver elsewhere (etcd#18055)."""
    driven = Driven()
    step(driven.node, SNAPSHOT, snapshot=Snapshot(11, 2, THREE))
    first = driven.node.ready()
    step(driven.node, SNAPSHOT, snapshot=Snapshot(15, 2, THREE))
    second = driven.node.ready()
    assert second.snapshot == Snapshot(15, 2, THREE)
    driven.store(first)
    assert driven.node.applied == 11
    assert driven.node.status().first_index == 16
    driven.node.campaign()
    assert driven.node.role is Role.FOLLOWER
    driven.store(second)
    assert (driven.node.applied, driven.node.last_index) == (15, 15)


def test_a_second_snapshot_replaces_one_that_was_not_handed_out() -> None:
    driven = Driven()
    for index in (11, 15):
        step(driven.node, SNAPSHOT, snapshot=Snapshot(index, 2, THREE))
    assert driven.node.ready().snapshot == Snapshot(15, 2, THREE)
    assert not driven.node.has_ready()


def test_a_conf_change_below_the_snapshot_is_not_handed_out_again() -> None:
    driven = follower()
    step(driven.node, SNAPSHOT, snapshot=Snapshot(11, 2, Membership((1, 2))))
    driven.pump()
    assert driven.committed == []
    assert driven.node.membership == Membership((1, 2))


OVERTAKING = Membership((1, 2, 3, 4), (1, 2, 3))


@both_modes
@pytest.mark.parametrize("snapshot_membership", [Membership((1, 2, 3)), OVERTAKING], ids=str)
def test_a_change_older_than_a_received_snapshot_does_not_touch_its_configuration(
    snapshot_membership: Membership, async_storage_writes: bool
) -> None:
    """It was handed out before the snapshot came, and is applied after (etcd#11510).

    What is returned is the configuration at the change, which a durable machine keeps.
    """
    driven = Driven(membership=Membership((1, 2, 3)), async_storage_writes=async_storage_writes)
    node = driven.node
    change = ConfChange((Change(ChangeKind.ADD_VOTER, 5),))
    entries = [entry(1, 1), Entry(1, 2, change.entry_kind, encode(change))]
    step(node, APPEND, term=1, entries=entries, commit=2)
    ready = node.ready()
    driven.storage.store(ready)
    if async_storage_writes:
        node.storage_done(ready)
        ready = node.ready()
    assert ready.committed == entries
    snapshot = Snapshot(9, 1, snapshot_membership)
    step(node, SNAPSHOT, term=1, snapshot=snapshot)
    assert node.apply_conf_change(change) == Membership((1, 2, 3, 5))
    assert node.membership == snapshot_membership
    if async_storage_writes:
        node.storage_done(ready)
        node.apply_done(2)
    else:
        node.advance()
    ready = node.ready()
    assert ready.snapshot == snapshot
    driven.storage.store(ready)
    node.storage_done(ready) if async_storage_writes else node.advance()
    assert (node.applied, node.membership) == (9, snapshot_membership)
