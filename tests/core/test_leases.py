"""The duration of read leases, and the events that end them. See also tests/paper."""

from __future__ import annotations

import re
from typing import Any

import pytest

from rafter_core import (
    Config,
    ConfigError,
    Membership,
    Message,
    MessageKind,
    ReadMode,
    ReadState,
    Role,
)
from tests.core.changing import change
from tests.core.network import Network
from tests.core.support import Driven, of_kind

HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE
VOTE = MessageKind.VOTE
PRE_VOTE = MessageKind.PRE_VOTE

T = 10  # ticks of an election timeout; a lease lasts four fifths of that


def leader(membership: Membership | None = None, **config: Any) -> Driven:
    """Return a leader that holds no lease yet."""
    config.setdefault("election_timeout_ticks", T)
    config.setdefault("read_mode", ReadMode.LEASE)
    driven = Driven(membership=membership or Membership((1, 2, 3)), **config)
    driven.lead_replicating()
    return driven


def beat(driven: Driven) -> bytes:
    """Let one tick pass and return the context of its heartbeats."""
    (context,) = {m.context for m in of_kind(driven.tick(), HEARTBEAT)}
    return context


def echo(driven: Driven, context: bytes, *senders: int) -> None:
    for sender in senders or (2,):
        driven.step(HEARTBEAT_RESPONSE, sender, context=context)


def answers_at_once(driven: Driven) -> bool:
    """Request a read, and return whether it was served without messages."""
    count = len(driven.reads)
    driven.node.read_index(b"r")
    out = driven.pump()
    is_answered = len(driven.reads) == count + 1
    assert bool(of_kind(out, HEARTBEAT)) is not is_answered
    return is_answered


def leased(**config: Any) -> Driven:
    """Return a leader whose lease has just begun."""
    driven = leader(**config)
    echo(driven, beat(driven))
    assert answers_at_once(driven)
    return driven


# ---- how long ----------------------------------------------------------------------------------


@pytest.mark.parametrize(("timeout", "length"), [(10, 8), (20, 16), (9, 7), (5, 4), (4, 3), (2, 1)])
def test_a_lease_lasts_four_fifths_of_an_election_timeout(timeout: int, length: int) -> None:
    driven = leader(election_timeout_ticks=timeout)
    echo(driven, beat(driven))
    for _ in range(length - 1):
        driven.tick()
        assert answers_at_once(driven)
    driven.step(HEARTBEAT_RESPONSE, 3)  # keeps the quorum active, and renews nothing
    driven.tick()
    assert not answers_at_once(driven)


def test_a_read_under_a_lease_has_the_commit_index_of_its_arrival() -> None:
    driven = leased()
    driven.propose(b"x")
    driven.acknowledge(2)
    driven.propose(b"y")
    driven.node.read_index(b"a")
    driven.pump()
    assert driven.reads[-1] == ReadState(2, b"a")


def test_by_default_there_is_no_lease() -> None:
    driven = leader(read_mode=Config(node_id=1).read_mode)
    assert beat(driven) == b""
    driven.step(HEARTBEAT_RESPONSE, 2)
    assert not answers_at_once(driven)


def test_every_heartbeat_has_a_number_of_its_own() -> None:
    driven = leader()
    contexts = [beat(driven) for _ in range(3)]
    assert contexts == [bytes([number]) + bytes(7) for number in (1, 2, 3)]


def test_a_lease_starts_when_its_heartbeat_was_sent_not_when_it_was_echoed() -> None:
    driven = leader()
    context = beat(driven)
    driven.tick(7)
    echo(driven, context)
    assert answers_at_once(driven)
    driven.tick()
    assert not answers_at_once(driven)


def test_a_late_echo_does_not_shorten_a_newer_lease() -> None:
    driven = leader()
    older = beat(driven)
    driven.tick(3)
    newer = beat(driven)
    echo(driven, newer)
    echo(driven, older)
    driven.tick(7)
    assert answers_at_once(driven)
    driven.tick()
    assert not answers_at_once(driven)


def test_rounds_too_old_to_be_worth_anything_are_forgotten() -> None:
    driven = leader(check_quorum=True)
    for _ in range(5 * T):
        driven.tick()
        driven.step(HEARTBEAT_RESPONSE, 2)
    assert len(driven.node._raft.reads._lease_rounds) == T


def test_the_echo_of_a_read_confirms_the_rounds_before_it() -> None:
    driven = leader()
    beat(driven)
    driven.node.read_index(b"a")
    (context,) = {m.context for m in of_kind(driven.pump(), HEARTBEAT)}
    echo(driven, context)
    assert driven.reads == [ReadState(1, b"a")]
    assert answers_at_once(driven)
    driven.tick(7)
    assert answers_at_once(driven)
    driven.tick()
    assert not answers_at_once(driven)


def test_a_driver_whose_ticks_may_be_late_has_shorter_leases() -> None:
    driven = leased(lease_ticks_max=3)
    driven.tick(2)
    assert answers_at_once(driven)
    driven.tick()
    assert not answers_at_once(driven)


def test_no_driver_has_leases_longer_than_four_fifths_of_an_election_timeout() -> None:
    driven = leased(lease_ticks_max=5 * T)
    driven.tick(8)
    assert not answers_at_once(driven)


def test_a_lease_of_zero_ticks_is_disabled() -> None:
    driven = leader(lease_ticks_max=0)
    echo(driven, beat(driven))
    assert not answers_at_once(driven)


# ---- who must echo -----------------------------------------------------------------------------


def test_a_quorum_must_echo() -> None:
    driven = leader(Membership((1, 2, 3, 4, 5)))
    context = beat(driven)
    echo(driven, context, 2)
    assert not answers_at_once(driven)
    echo(driven, context, 4)
    assert answers_at_once(driven)


def test_learners_do_not_count() -> None:
    driven = leader(Membership((1, 2, 3), learners=(4, 5)))
    context = beat(driven)
    echo(driven, context, 4, 5)
    assert not answers_at_once(driven)


def test_both_halves_of_a_joint_configuration_must_echo() -> None:
    driven = leader(Membership((1, 2, 3), (3, 4, 5)))
    context = beat(driven)
    echo(driven, context, 2, 4)
    assert not answers_at_once(driven)
    echo(driven, context, 5)
    assert answers_at_once(driven)


def test_a_quorum_of_several_heartbeats_starts_the_lease_at_the_oldest_of_them() -> None:
    driven = leader(Membership((1, 2, 3, 4, 5)))
    first = beat(driven)
    driven.tick(3)
    second = beat(driven)
    echo(driven, second, 2)
    echo(driven, first, 3)
    driven.tick(3)
    assert answers_at_once(driven)
    driven.tick()
    assert not answers_at_once(driven)


def test_an_acknowledgement_of_entries_renews_nothing() -> None:
    driven = leader()
    driven.propose(b"x")
    driven.acknowledge(2)
    assert not answers_at_once(driven)


def test_one_voter_needs_no_lease() -> None:
    driven = Driven(membership=Membership((1,)), read_mode=ReadMode.LEASE)
    driven.lead()
    driven.node.read_index(b"a")
    driven.pump()
    assert driven.reads == [ReadState(1, b"a")]


# ---- what ends it ------------------------------------------------------------------------------


def test_timeout_now_voids_the_lease_until_the_term_ends() -> None:
    """The order may arrive late, and ends the patience of the others (raft-rs#234)."""
    driven = leased()
    driven.node.transfer_leadership(2)
    assert of_kind(driven.pump(), MessageKind.TIMEOUT_NOW)
    assert not answers_at_once(driven)
    for _ in range(2 * T):
        echo(driven, beat(driven))
        assert driven.node.is_leader
        assert not answers_at_once(driven)
    assert driven.node.status().transferee == 0


def test_the_next_term_has_leases_again() -> None:
    driven = leased()
    driven.node.transfer_leadership(2)
    driven.pump()
    driven.step(MessageKind.APPEND_RESPONSE, 2, term=2)
    driven.lead_replicating()
    assert not answers_at_once(driven)
    echo(driven, beat(driven))
    assert answers_at_once(driven)


def test_a_lease_dies_with_the_term() -> None:
    driven = leased()
    context = beat(driven)
    driven.step(MessageKind.APPEND_RESPONSE, 2, term=2)
    driven.lead_replicating()
    echo(driven, context)
    assert not answers_at_once(driven)


def test_while_a_transfer_waits_for_a_slow_node_a_quorum_is_asked() -> None:
    driven = leased()
    driven.propose(b"x")
    driven.node.transfer_leadership(2)
    assert of_kind(driven.pump(), MessageKind.TIMEOUT_NOW) == []
    assert not answers_at_once(driven)
    driven.node.transfer_leadership(1)
    assert answers_at_once(driven)


def test_a_lease_does_not_outlive_the_sleep() -> None:
    driven = leased(quiesce_after_ticks=11)
    for _ in range(50):
        if driven.node.is_quiesced:
            break
        context = beat(driven)
        if not driven.node.is_quiesced:
            echo(driven, context, 2, 3)
    assert driven.node.is_quiesced
    driven.node.read_index(b"a")
    woken = of_kind(driven.pump(), HEARTBEAT)
    assert not driven.node.is_quiesced
    assert driven.node.status().pending_reads == 1
    # The echo of a heartbeat from before the sleep is worth nothing.
    echo(driven, context)
    assert driven.node.status().pending_reads == 1
    assert not answers_at_once(driven)
    echo(driven, woken[-1].context)
    assert driven.node.status().pending_reads == 1
    assert answers_at_once(driven)


def test_a_leader_that_lost_its_quorum_answers_nothing() -> None:
    driven = leased()
    driven.tick(2 * T)
    assert driven.node.role is not Role.LEADER
    assert driven.node.status().pending_reads == 0


def test_a_driver_that_let_time_pass_voids_the_lease() -> None:
    driven = leased()
    driven.node.void_lease()
    assert not answers_at_once(driven)


def test_heartbeats_from_before_a_lease_was_voided_start_none() -> None:
    driven = leased()
    context = beat(driven)
    driven.node.void_lease()
    echo(driven, context)
    assert not answers_at_once(driven)
    echo(driven, beat(driven))
    assert answers_at_once(driven)


def test_voiding_the_lease_wakes_nobody() -> None:
    driven = Driven(membership=Membership((1,)), read_mode=ReadMode.LEASE, quiesce_after_ticks=11)
    driven.lead()
    driven.tick(50)
    assert driven.node.is_quiesced
    driven.node.void_lease()
    assert driven.node.is_quiesced
    assert not driven.node.has_ready()


def test_a_lease_does_not_outlive_the_configuration_whose_quorum_gave_it() -> None:
    driven = leased()
    driven.change(change("v4"))
    assert answers_at_once(driven)
    driven.acknowledge(2)
    assert driven.node.membership.voters == (1, 2, 3, 4)
    assert not answers_at_once(driven)


# ---- through the network -----------------------------------------------------------------------


def test_followers_are_answered_under_the_lease_too() -> None:
    net = Network(count=3, election_timeout_ticks=T, read_mode=ReadMode.LEASE)
    net.campaign(1)
    net.tick(1)
    net.propose(1)
    net.delivered.clear()
    net[2].node.read_index(b"a")
    net.run()
    assert net[2].reads == [ReadState(2, b"a")]
    assert [m.kind for m in net.delivered] == [
        MessageKind.READ_INDEX,
        MessageKind.READ_INDEX_RESPONSE,
    ]


def test_a_forwarded_read_is_answered_at_once() -> None:
    driven = leased()
    assert driven.step(MessageKind.READ_INDEX, 3, term=0, context=b"a") == [
        Message(kind=MessageKind.READ_INDEX_RESPONSE, to=3, sender=1, term=1, index=1, context=b"a")
    ]


# ---- configuration -----------------------------------------------------------------------------


def test_leases_need_the_check_of_the_quorum() -> None:
    text = 'read_mode is "lease": this needs check_quorum'
    with pytest.raises(ConfigError, match=re.escape(text)):
        Config(node_id=1, read_mode=ReadMode.LEASE, check_quorum=False).validate()
    Config(node_id=1, read_mode=ReadMode.LEASE).validate()
    Config(node_id=1, read_mode=ReadMode.SAFE, check_quorum=False).validate()
