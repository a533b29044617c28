"""Idle groups fall asleep: no ticks, no messages, until there is something to do."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from rafter_core import (
    ConfChange,
    Membership,
    Message,
    MessageKind,
    Role,
    StepError,
)
from tests.core.network import Host, Network
from tests.core.sleeping import (
    AFTER,
    TIMEOUT,
    idle_tick,
    leader,
    led,
    sleepers,
    sleeping_follower,
    sleeping_leader,
)
from tests.core.support import Driven, both_modes, entry, of_kind

APPEND = MessageKind.APPEND
APPEND_RESPONSE = MessageKind.APPEND_RESPONSE
HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE
QUIESCE = MessageKind.QUIESCE


@pytest.mark.slow
@both_modes
@pytest.mark.parametrize("heartbeat_ticks", [1, 2, 3, 7])
@pytest.mark.parametrize("count", [1, 2, 3, 5])
def test_an_idle_group_falls_asleep_and_stays_so(
    count: int, heartbeat_ticks: int, async_storage_writes: bool
) -> None:
    network = led(count, heartbeat_ticks=heartbeat_ticks, async_storage_writes=async_storage_writes)
    network.tick_all(AFTER + TIMEOUT + heartbeat_ticks)
    assert sleepers(network) == list(network.hosts)
    network.delivered.clear()
    network.tick_all(20 * TIMEOUT)
    assert network.delivered == []
    assert sleepers(network) == list(network.hosts)
    assert network.leaders() == [1]
    assert {host.node.term for host in network.hosts.values()} == {1}


def test_quiescence_is_off_without_the_option() -> None:
    network = led(quiesce_after_ticks=0)
    network.tick_all(20 * AFTER)
    assert sleepers(network) == []


def test_the_leader_tells_its_followers_where_the_log_ends_after_so_many_idle_ticks() -> None:
    driven = leader()
    for _ in range(AFTER - 1):
        assert of_kind(idle_tick(driven, 2, 3), QUIESCE) == []
        assert not driven.node.is_quiesced
    orders = of_kind(idle_tick(driven), QUIESCE)
    assert [(m.to, m.sender, m.term, m.index, m.log_term, m.commit) for m in orders] == [
        (2, 1, 1, 1, 1, 1),
        (3, 1, 1, 1, 1, 1),
    ]
    assert driven.node.is_quiesced
    assert driven.node.status().is_quiesced
    assert driven.event_names()[-1] == "asleep"


def test_sleeping_nodes_take_no_ticks() -> None:
    for driven in (sleeping_leader(), sleeping_follower()):
        before = driven.node.status()
        ticks = driven.node._raft.ticks
        for _ in range(100):
            driven.node.tick()
        assert driven.node.status() == before
        assert driven.node._raft.ticks == ticks
        assert not driven.node.has_ready()


@pytest.mark.parametrize("request_of", ["proposal", "read"])
def test_activity_postpones_sleep_by_the_whole_time(request_of: str) -> None:
    driven = leader()
    for _ in range(AFTER - 1):
        idle_tick(driven, 2, 3)
    if request_of == "proposal":
        driven.propose()
        driven.acknowledge(2)
        driven.acknowledge(3)
    else:
        driven.node.read_index(b"r")
        (beat, _) = driven.pump()
        driven.step(HEARTBEAT_RESPONSE, 2, context=beat.context)
        assert len(driven.reads) == 1
    for _ in range(AFTER - 1):
        idle_tick(driven, 2, 3)
        assert not driven.node.is_quiesced
    idle_tick(driven)
    assert driven.node.is_quiesced


def unapplied(driven: Driven) -> None:
    """Commit an entry that the driver takes and never reports as applied."""
    driven.node.propose(b"x")
    ready = driven.node.ready()
    driven.storage.store(ready)
    driven.node.storage_done(ready)
    for node in (2, 3):
        driven.node.step(Message(kind=APPEND_RESPONSE, to=1, sender=node, term=1, index=2))
    ready = driven.node.ready()
    assert [item.index for item in ready.committed] == [2]
    driven.storage.store(ready)
    driven.node.storage_done(ready)


def lagging(driven: Driven) -> None:
    driven.propose()
    driven.acknowledge(2)


def probing(driven: Driven) -> None:
    """Follower 3 has all, but is not known to have it by a way that the leader trusts."""
    driven.node.report_unreachable(3)


@pytest.mark.parametrize("act", [unapplied, lagging, probing])
def test_a_leader_with_something_left_to_do_stays_awake(act: Callable[[Driven], None]) -> None:
    driven = leader()
    act(driven)
    for _ in range(3 * AFTER):
        driven.node.tick()
        assert not driven.node.is_quiesced
        for node in (2, 3):
            driven.node.step(Message(kind=HEARTBEAT_RESPONSE, to=1, sender=node, term=1))
        driven.node._raft.messages.clear()
    assert driven.node.is_leader


def test_a_leader_with_a_waiting_read_stays_awake() -> None:
    driven = leader()
    driven.node.read_index(b"r")
    for _ in range(3 * AFTER):
        # They answer, but not to the read.
        idle_tick(driven)
        assert not driven.node.is_quiesced
        for node in (2, 3):
            driven.step(HEARTBEAT_RESPONSE, node)
    assert driven.node.status().pending_reads == 1


def test_a_leader_that_hands_over_stays_awake() -> None:
    driven = leader()
    for _ in range(AFTER - 2):
        idle_tick(driven, 2, 3)
    driven.node.transfer_leadership(2)
    for _ in range(TIMEOUT - 1):
        idle_tick(driven, 2, 3)
        assert not driven.node.is_quiesced
    assert driven.node.status().transferee == 2
    # It fails with the next tick, the first idle one: then the whole time has to pass.
    for _ in range(AFTER - 1):
        idle_tick(driven, 2, 3)
        assert driven.node.status().transferee == 0
        assert not driven.node.is_quiesced
    idle_tick(driven)
    assert driven.node.is_quiesced


def test_a_joint_configuration_keeps_awake() -> None:
    joint = Membership((1, 2, 3), voters_outgoing=(1, 2))
    driven = leader(membership=joint)
    for _ in range(3 * AFTER):
        idle_tick(driven)
        assert not driven.node.is_quiesced
        for node in (2, 3):
            driven.step(HEARTBEAT_RESPONSE, node)
    network = Network(*(Host(node, joint, quiesce_after_ticks=AFTER) for node in (1, 2, 3)))
    network.campaign(1)
    network.tick_all(5 * AFTER)
    assert sleepers(network) == []
    network.change(1, ConfChange())
    network.tick_all(3 * AFTER)
    assert sleepers(network) == [1, 2, 3]


def test_a_follower_that_is_not_heard_keeps_awake() -> None:
    """Else it could not learn that the group sleeps, and would campaign again and again."""
    network = led()
    network.isolate(3)
    network.tick_all(5 * AFTER)
    assert 1 not in sleepers(network)
    network.heal()
    network.tick_all(3 * AFTER)
    assert sleepers(network) == [1, 2, 3]


def test_learners_and_witnesses_sleep_too() -> None:
    membership = Membership((1, 2, 3), learners=(4,), witnesses=(3,))
    network = Network(*(Host(node, membership, quiesce_after_ticks=AFTER) for node in (1, 2, 3, 4)))
    network.campaign(1)
    network.propose(1)
    network.tick_all(4 * AFTER)
    assert sleepers(network) == [1, 2, 3, 4]


@pytest.mark.parametrize(
    ("index", "log_term", "commit", "sleeps"),
    [(1, 1, 1, True), (2, 1, 2, False), (1, 2, 1, False), (0, 0, 0, False), (1, 1, 0, False)],
)
def test_a_follower_sleeps_only_if_its_log_ends_there(
    index: int, log_term: int, commit: int, sleeps: bool
) -> None:
    driven = Driven(quiesce_after_ticks=AFTER)
    driven.step(APPEND, 2, term=2, entries=[entry(1, 1)])
    answers = driven.step(QUIESCE, 2, index=index, log_term=log_term, commit=commit)
    assert driven.node.is_quiesced is sleeps
    # It says nothing, or no.
    expected = [] if sleeps else [(HEARTBEAT_RESPONSE, 2, 2, True)]
    assert [(m.kind, m.to, m.term, m.reject) for m in answers] == expected
    assert driven.node.commit == (1 if sleeps else 0)


def test_a_follower_that_refuses_wakes_its_leader() -> None:
    network = led()
    network.lose(APPEND)
    network[1].node.propose(b"x")
    network.run()
    network.heal()
    order = Message(kind=QUIESCE, to=3, sender=1, term=1, index=2, log_term=1, commit=2)
    network.send(order)
    assert sleepers(network) == []
    network.tick_all(4 * AFTER)
    assert network[3].payloads == [b"x"]
    assert sleepers(network) == [1, 2, 3]


def test_a_follower_that_never_sleeps_keeps_the_group_awake() -> None:
    voters = Membership((1, 2, 3))
    network = Network(
        *(Host(node, voters, quiesce_after_ticks=0 if node == 3 else AFTER) for node in (1, 2, 3))
    )
    network.campaign(1)
    for _ in range(6 * AFTER):
        network.tick_all()
        assert 1 not in sleepers(network)
        assert 3 not in sleepers(network)
    assert network.leaders() == [1]
    assert network[1].node.term == 1


def test_a_follower_that_is_never_to_sleep_says_that_it_is_awake() -> None:
    driven = Driven(quiesce_after_ticks=0)
    driven.step(APPEND, 2, term=1, entries=[entry(1, 1)], commit=1)
    answers = driven.step(QUIESCE, 2, index=1, log_term=1, commit=1)
    assert [(m.kind, m.to, m.reject) for m in answers] == [(HEARTBEAT_RESPONSE, 2, True)]
    assert not driven.node.is_quiesced


def test_a_candidate_that_is_told_to_sleep_concedes() -> None:
    driven = Driven(pre_vote=False, quiesce_after_ticks=AFTER, terms=[1])
    driven.node.campaign()
    driven.pump()
    assert driven.node.role is Role.CANDIDATE
    driven.step(QUIESCE, 2, index=1, log_term=1, commit=1)
    node = driven.node
    assert (node.role, node.leader, node.is_quiesced) == (Role.FOLLOWER, 2, True)


def test_a_quiesce_message_identifies_the_leader() -> None:
    driven = Driven(terms=[1], quiesce_after_ticks=AFTER)
    driven.tick(4)
    driven.step(QUIESCE, 3, index=1, log_term=1, commit=1)
    assert (driven.node.leader, driven.node._raft.election_elapsed) == (3, 0)
    driven = Driven(terms=[1], quiesce_after_ticks=AFTER)
    driven.step(HEARTBEAT, 2)
    with pytest.raises(StepError, match="node 2 leads term 1"):
        driven.step(QUIESCE, 3, index=1, log_term=1, commit=1)
    assert not driven.node.is_quiesced


def test_the_order_of_a_deposed_leader_is_answered_with_the_term() -> None:
    driven = Driven(quiesce_after_ticks=AFTER)
    driven.step(HEARTBEAT, 3, term=5)
    answers = driven.step(QUIESCE, 2, term=4)
    assert [(m.kind, m.to, m.term) for m in answers] == [(APPEND_RESPONSE, 2, 5)]
    assert not driven.node.is_quiesced
