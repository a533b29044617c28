"""What wakes a sleeping group or node: requests, messages, and the silence of others."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from rafter_core import (
    Change,
    ChangeKind,
    ConfChange,
    MessageKind,
    RawNode,
    ReadMode,
    Role,
    Snapshot,
)
from tests.core.sleeping import (
    AFTER,
    TIMEOUT,
    asleep,
    idle_tick,
    leader,
    led,
    sleepers,
    sleeping_follower,
    sleeping_leader,
)
from tests.core.support import THREE, Driven, entry, of_kind

APPEND = MessageKind.APPEND
HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE
QUIESCE = MessageKind.QUIESCE


REQUESTS: list[Callable[[RawNode], object]] = [
    lambda node: node.propose(b"x"),
    lambda node: node.propose_many([b"x", b"y"]),
    lambda node: node.propose_conf_change(ConfChange((Change(ChangeKind.ADD_LEARNER, 4),))),
    lambda node: node.read_index(b"r"),
    lambda node: node.transfer_leadership(3),
    lambda node: node.campaign(),
    lambda node: node.forget_leader(),
    lambda node: node.report_unreachable(2),
    lambda node: node.report_snapshot(2, is_ok=True),
]


@pytest.mark.slow
@pytest.mark.parametrize("request_of", REQUESTS)
@pytest.mark.parametrize("make", [sleeping_leader, sleeping_follower])
def test_any_request_wakes(
    make: Callable[[], Driven], request_of: Callable[[RawNode], object]
) -> None:
    driven = make()
    request_of(driven.node)
    assert not driven.node.is_quiesced
    assert "awake" in driven.event_names()


def test_inspecting_a_node_does_not_wake_it() -> None:
    for driven in (sleeping_leader(), sleeping_follower()):
        driven.node.status()
        driven.node.set_priority(3)
        driven.node.tick()
        assert not driven.node.has_ready()
        driven.pump()
        assert driven.node.is_quiesced


@pytest.mark.parametrize(
    "kind",
    [
        MessageKind.APPEND,
        MessageKind.HEARTBEAT,
        MessageKind.SNAPSHOT,
        MessageKind.TIMEOUT_NOW,
        MessageKind.VOTE,
        MessageKind.PRE_VOTE,
        MessageKind.PROPOSE,
        MessageKind.READ_INDEX,
        MessageKind.TRANSFER_LEADER,
    ],
)
@pytest.mark.parametrize("sender", [2, 3])
def test_any_message_wakes_a_follower(kind: MessageKind, sender: int) -> None:
    is_of_leader = kind in (APPEND, HEARTBEAT, MessageKind.SNAPSHOT)
    if is_of_leader:
        sender = 2
    driven = sleeping_follower()
    fields: dict[str, Any] = {}
    if kind in (MessageKind.PROPOSE, MessageKind.READ_INDEX):
        fields["term"] = 0
        fields["entries"] = [entry(0, 0, b"x")]
    elif kind is MessageKind.SNAPSHOT:
        fields["snapshot"] = Snapshot(1, 1, THREE)
    driven.step(kind, sender, **fields)
    assert not driven.node.is_quiesced


@pytest.mark.parametrize(
    "kind",
    [
        MessageKind.APPEND_RESPONSE,
        MessageKind.VOTE,
        MessageKind.PRE_VOTE,
        MessageKind.PROPOSE,
        MessageKind.READ_INDEX,
        MessageKind.TRANSFER_LEADER,
    ],
)
def test_any_request_of_a_peer_wakes_a_leader_which_wakes_the_others(kind: MessageKind) -> None:
    driven = sleeping_leader()
    fields: dict[str, Any] = {}
    if kind in (MessageKind.PROPOSE, MessageKind.READ_INDEX):
        fields["term"] = 0
        fields["entries"] = [entry(0, 0, b"x")]
    elif kind is MessageKind.VOTE:
        # Of an older term: nothing else comes of it.
        fields["term"] = 1
    beats = of_kind(driven.step(kind, 2, **fields), HEARTBEAT)
    assert not driven.node.is_quiesced
    assert [m.to for m in beats][:2] == [2, 3]


def test_late_answers_to_heartbeats_do_not_wake_a_leader() -> None:
    driven = sleeping_leader()
    for node in (2, 3, 2):
        assert driven.step(HEARTBEAT_RESPONSE, node) == []
    assert driven.node.is_quiesced


def test_a_rejection_by_a_follower_wakes_a_leader() -> None:
    driven = sleeping_leader()
    beats = driven.step(HEARTBEAT_RESPONSE, 2, reject=True)
    assert [(m.kind, m.to) for m in beats] == [(HEARTBEAT, 2), (HEARTBEAT, 3)]
    assert not driven.node.is_quiesced


def test_an_answer_of_another_term_wakes_a_leader() -> None:
    driven = sleeping_leader()
    driven.step(HEARTBEAT_RESPONSE, 2, term=2)
    assert not driven.node.is_quiesced
    assert (driven.node.role, driven.node.term) == (Role.FOLLOWER, 2)


def test_a_stray_heartbeat_response_wakes_a_follower() -> None:
    driven = sleeping_follower()
    driven.step(HEARTBEAT_RESPONSE, 3)
    assert not driven.node.is_quiesced


def test_a_follower_that_wakes_by_itself_pokes_its_leader() -> None:
    driven = sleeping_follower()
    driven.node.report_unreachable(3)
    (poke,) = driven.pump()
    assert (poke.kind, poke.to, poke.term, poke.reject) == (HEARTBEAT_RESPONSE, 2, 1, True)
    # The leader itself need not be told.
    driven = sleeping_follower()
    (answer,) = driven.step(HEARTBEAT, 2, commit=1)
    assert (answer.kind, answer.reject) == (HEARTBEAT_RESPONSE, False)


@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_proposal_wakes_everybody_and_is_applied_everywhere(node: int) -> None:
    network = asleep()
    assert network.propose(node, b"x")
    assert sleepers(network) == []
    assert [host.payloads for host in network.hosts.values()] == [[b"x"]] * 3
    network.tick_all(4 * AFTER)
    assert sleepers(network) == [1, 2, 3]
    assert network[1].node.term == 1


@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_read_wakes_everybody_and_is_answered(node: int) -> None:
    network = asleep()
    network[node].node.read_index(b"r")
    network.run()
    assert [read.context for read in network[node].reads] == [b"r"]
    assert sleepers(network) == []


def test_a_woken_follower_wakes_its_leader_which_wakes_the_rest() -> None:
    network = asleep()
    network[3].node.report_unreachable(2)
    network.run()
    assert sleepers(network) == []
    assert network.leaders() == [1]


def test_a_sleeping_group_changes_its_leader_on_request() -> None:
    network = asleep()
    network[1].node.transfer_leadership(3)
    network.run()
    assert network.leaders() == [3]
    network.tick_all(4 * AFTER)
    assert sleepers(network) == [1, 2, 3]


def test_a_woken_follower_has_a_whole_election_timeout_to_hear_its_leader() -> None:
    driven = sleeping_follower()
    driven.node.report_unreachable(2)
    raft = driven.node._raft
    assert raft.election_elapsed == 0
    driven.pump()
    assert of_kind(driven.tick(raft.election_timeout - 1), MessageKind.PRE_VOTE) == []
    assert len(of_kind(driven.tick(), MessageKind.PRE_VOTE)) == 2


def test_a_woken_leader_resets_its_counters() -> None:
    driven = sleeping_leader(heartbeat_ticks=2)
    raft = driven.node._raft
    assert (raft.election_elapsed, raft.heartbeat_elapsed) == (AFTER % TIMEOUT, AFTER % 2)
    driven.node.report_unreachable(9)
    assert (raft.election_elapsed, raft.heartbeat_elapsed) == (0, 0)
    assert [m.to for m in of_kind(driven.pump(), HEARTBEAT)] == [2, 3]
    beats = []
    for _ in range(AFTER - 1):
        beats.append(len(of_kind(idle_tick(driven, 2, 3), HEARTBEAT)))
        assert not driven.node.is_quiesced
    assert beats == ([0, 2] * AFTER)[: AFTER - 1]
    idle_tick(driven)
    assert driven.node.is_quiesced


# Nobody is there any more.


@pytest.mark.parametrize("wake", ["report", "propose", "read"])
def test_a_group_whose_sleeping_leader_died_elects_once_it_is_used(wake: str) -> None:
    network = asleep()
    network.isolate(1)
    network.tick_all(10 * TIMEOUT)
    assert sleepers(network) == [1, 2, 3]
    if wake == "report":
        network[2].node.report_unreachable(1)
    elif wake == "propose":
        network[2].node.propose(b"lost")
    else:
        network[2].node.read_index(b"lost")
    network.tick_all(6 * TIMEOUT)
    new = [node for node in network.leaders() if node != 1]
    assert len(new) == 1
    assert network.propose(new[0], b"x")
    assert network[5 - new[0]].payloads == [b"x"]


def test_a_sleeping_leader_that_comes_back_follows_the_new_one() -> None:
    network = asleep()
    network.isolate(1)
    network[2].node.report_unreachable(1)
    network.tick_all(6 * TIMEOUT)
    network.heal()
    network.tick_all(2 * TIMEOUT)
    (leader_now,) = network.leaders()
    assert leader_now != 1
    assert network[1].node.leader == leader_now
    network.tick_all(4 * AFTER)
    assert sleepers(network) == [1, 2, 3]


def test_a_follower_that_restarts_while_the_group_sleeps_rejoins() -> None:
    network = asleep()
    network[3].restart()
    assert sleepers(network) == [1, 2]
    network.tick_all(4 * TIMEOUT)
    assert network[3].node.leader == 1
    assert network.leaders() == [1]
    network.tick_all(4 * AFTER)
    assert sleepers(network) == [1, 2, 3]


def test_a_sleeping_leader_that_wakes_alone_steps_down() -> None:
    network = asleep()
    network.isolate(1)
    network[1].node.propose(b"x")
    network.run()
    network.tick(1, 2 * TIMEOUT + 1)
    assert not network[1].node.is_leader


# Silence of a node, as the driver tells it.


def test_a_silent_leaders_followers_stand_for_election_as_if_they_had_been_awake() -> None:
    for silent_ticks in (0, 3, TIMEOUT, 2 * TIMEOUT):
        driven = sleeping_follower()
        timeout = driven.node._raft.election_timeout
        driven.node.report_silence(2, silent_ticks)
        assert not driven.node.is_quiesced
        driven.pump()
        left = max(1, timeout - silent_ticks)
        assert of_kind(driven.tick(left - 1), MessageKind.PRE_VOTE) == []
        assert len(of_kind(driven.tick(), MessageKind.PRE_VOTE)) == 2


def test_a_follower_that_was_woken_before_it_heard_of_the_silence_counts_it_too() -> None:
    driven = sleeping_follower()
    # Another one was quicker, and was refused: this one still believed in its leader.
    answers = driven.step(MessageKind.PRE_VOTE, 3, term=2, index=1, log_term=1)
    assert of_kind(answers, MessageKind.PRE_VOTE_RESPONSE) == []
    driven.node.report_silence(2, TIMEOUT)
    (answer,) = driven.step(MessageKind.PRE_VOTE, 3, term=2, index=1, log_term=1)
    assert (answer.kind, answer.reject) == (MessageKind.PRE_VOTE_RESPONSE, False)


@pytest.mark.parametrize(("silent_ticks", "left"), [(0, TIMEOUT), (3, TIMEOUT - 3), (TIMEOUT, 0)])
def test_a_promise_to_a_lease_runs_down_while_a_follower_sleeps(
    silent_ticks: int, left: int
) -> None:
    driven = Driven(
        election_timeout_ticks=TIMEOUT, quiesce_after_ticks=AFTER, read_mode=ReadMode.LEASE
    )
    driven.step(APPEND, 2, term=1, entries=[entry(1, 1)], commit=1)
    driven.step(HEARTBEAT, 2, commit=1, context=bytes(8))
    driven.step(QUIESCE, 2, index=1, log_term=1, commit=1)
    driven.node.report_silence(2, silent_ticks)

    def votes() -> bool:
        answers = driven.step(MessageKind.PRE_VOTE, 3, term=2, index=1, log_term=1)
        return bool(of_kind(answers, MessageKind.PRE_VOTE_RESPONSE))

    for _ in range(left):
        assert not votes()
        driven.tick()
    assert votes()


def test_silence_of_others_than_the_leader_wakes_no_follower() -> None:
    driven = sleeping_follower()
    driven.node.report_silence(3, 100 * TIMEOUT)
    assert driven.node.is_quiesced


def test_a_sleeping_leader_wakes_only_when_its_quorum_is_silent_and_then_steps_down() -> None:
    driven = sleeping_leader()
    driven.node.report_silence(3, TIMEOUT)
    driven.node.report_silence(9, TIMEOUT)
    driven.node.report_silence(1, TIMEOUT)
    assert driven.node.is_quiesced
    driven.node.report_silence(2, TIMEOUT)
    assert not driven.node.is_quiesced
    assert [m.to for m in of_kind(driven.pump(), HEARTBEAT)] == [2, 3]
    driven.tick(TIMEOUT - 1)
    assert driven.node.is_leader
    driven.tick()
    assert not driven.node.is_leader


def test_an_awake_leader_judges_silence_by_itself() -> None:
    driven = leader()
    for node in (2, 3):
        driven.node.report_silence(node, TIMEOUT)
    assert all(progress.recent_active for progress in driven.node.status().progress.values())
    driven.tick(2 * TIMEOUT)
    assert not driven.node.is_quiesced
    assert not driven.node.is_leader


def test_a_group_sleeps_without_a_silent_node_which_catches_up_when_it_is_back() -> None:
    network = led()
    network.isolate(3)
    network.propose(1, b"x")
    network.tick_all(3 * AFTER)
    assert 1 not in sleepers(network)
    for node in (1, 2):
        network[node].node.report_silence(3, TIMEOUT)
    network.tick_all(2 * AFTER)
    assert sleepers(network)[:2] == [1, 2]
    network[1].node.report_silence(3, 2 * TIMEOUT)
    network[2].node.report_return(3)
    assert sleepers(network)[:2] == [1, 2]
    network.heal()
    network[1].node.report_return(3)
    network.tick_all(4 * AFTER)
    assert network[3].payloads == [b"x"]
    assert sleepers(network) == [1, 2, 3]


def test_a_node_that_answers_is_waited_for_despite_a_report_of_silence() -> None:
    driven = leader()
    driven.node.report_silence(3, TIMEOUT)
    driven.propose()
    driven.acknowledge(2)
    driven.step(HEARTBEAT_RESPONSE, 3)
    for _ in range(3 * AFTER):
        idle_tick(driven, 2, 3)
        assert not driven.node.is_quiesced


def test_without_a_quorum_nobody_sleeps() -> None:
    network = led()
    network.isolate(1)
    for node in (2, 3):
        network[1].node.report_silence(node, TIMEOUT)
    for _ in range(3 * AFTER):
        network.tick(1)
        assert 1 not in sleepers(network)


def test_a_farewell_wakes_the_group_which_elects_another_leader() -> None:
    network = asleep()
    messages = network[1].node.farewell()
    network.isolate(1)
    assert [message.to for message in messages] == [2, 3]
    for message in messages:
        network[message.to].node.step(message)
    assert sleepers(network) == [1]
    network.tick_all(6 * TIMEOUT)
    assert [node for node in network.leaders() if node != 1]
