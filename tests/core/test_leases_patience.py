"""The patience of followers, which a lease rests on: for whom they vote, and when they stand."""

from __future__ import annotations

import pytest

from rafter_core import Config, HardState, MessageKind, ReadMode, Role
from rafter_core.messages import CAMPAIGN_TRANSFER
from rafter_core.raft import no_vote_ticks_after_start
from tests.core.network import Network
from tests.core.support import Driven

HEARTBEAT = MessageKind.HEARTBEAT
VOTE = MessageKind.VOTE
PRE_VOTE = MessageKind.PRE_VOTE

T = 10  # ticks of an election timeout


def test_followers_keep_their_leader_in_mind() -> None:
    driven = Driven(read_mode=ReadMode.LEASE)
    driven.step(HEARTBEAT, 3, term=4)
    driven.node.forget_leader()
    driven.pump()
    assert driven.node.leader == 3
    assert driven.event_names()[-1] == "leader_kept"


def test_without_leases_followers_may_forget_their_leader() -> None:
    driven = Driven()
    driven.step(HEARTBEAT, 3, term=4)
    driven.node.forget_leader()
    driven.pump()
    assert (driven.node.leader, driven.node.term) == (0, 4)
    assert driven.event_names()[-1] == "leader_forgotten"


@pytest.mark.parametrize(
    ("read_mode", "term", "expected"),
    [
        (ReadMode.LEASE, 0, 0),
        (ReadMode.LEASE, 1, T),
        (ReadMode.LEASE, 7, T),
        (ReadMode.SAFE, 7, 0),
    ],
)
def test_a_node_that_took_part_guards_leases_after_a_restart(
    read_mode: ReadMode, term: int, expected: int
) -> None:
    config = Config(node_id=1, election_timeout_ticks=T, read_mode=read_mode)
    assert no_vote_ticks_after_start(config, HardState(term, 0, 0)) == expected


@pytest.mark.parametrize("kind", [VOTE, PRE_VOTE])
@pytest.mark.parametrize(("ticks", "is_answered"), [(0, False), (T - 1, False), (T, True)])
def test_after_a_restart_a_node_votes_for_nobody_for_an_election_timeout(
    kind: MessageKind, ticks: int, is_answered: bool
) -> None:
    driven = Driven(
        hard_state=HardState(4, 3, 0), election_timeout_ticks=T, read_mode=ReadMode.LEASE
    )
    driven.node._raft.election_timeout = 2 * T  # so that it does not campaign itself meanwhile
    driven.tick(ticks)
    out = driven.step(kind, 2, term=5)
    assert bool(out) is is_answered
    if not is_answered:
        assert (driven.node.term, driven.event_names()[-1]) == (4, "vote_ignored")


def test_timeout_now_is_obeyed_after_a_restart() -> None:
    driven = Driven(
        hard_state=HardState(4, 3, 0), election_timeout_ticks=T, read_mode=ReadMode.LEASE
    )
    (answer,) = driven.step(VOTE, 2, term=5, context=CAMPAIGN_TRANSFER)
    assert not answer.reject


def test_a_new_node_votes_at_once() -> None:
    driven = Driven(election_timeout_ticks=T, read_mode=ReadMode.LEASE)
    (answer,) = driven.step(VOTE, 2, term=1)
    assert not answer.reject


@pytest.mark.parametrize("restarted", [(), (2,), (2, 3)])
def test_no_other_leader_arises_under_a_lease(restarted: tuple[int, ...]) -> None:
    """The leader is cut off right after its lease began, and the others even restart."""
    net = Network(count=3, election_timeout_ticks=T, read_mode=ReadMode.LEASE)
    net.campaign(1)
    net.tick_all(2)
    net.isolate(1)
    for node in restarted:
        net[node].restart()
    served = 0
    for _ in range(4 * T):
        net.tick_all()
        count = len(net[1].reads)
        if net[1].node.is_leader:
            net[1].node.read_index(b"r")
            net.run()
        if len(net[1].reads) > count:
            served += 1
            assert net.leaders() == [1]
    assert served == 7
    assert net.leaders() in ([2], [3])


@pytest.mark.parametrize(
    ("read_mode", "ticks", "is_refused"),
    [
        (ReadMode.LEASE, 0, True),
        (ReadMode.LEASE, T - 1, True),
        (ReadMode.LEASE, T, False),
        (ReadMode.SAFE, 0, False),
    ],
)
def test_a_driver_cannot_make_a_follower_break_a_lease(
    read_mode: ReadMode, ticks: int, is_refused: bool
) -> None:
    driven = Driven(election_timeout_ticks=T, read_mode=read_mode)
    driven.step(HEARTBEAT, 3, term=4)
    driven.node._raft.election_timeout = 2 * T
    driven.tick(ticks)
    driven.node.campaign()
    assert (driven.node.role is Role.FOLLOWER) is is_refused
    assert (driven.event_names()[-1] == "campaign_refused") is is_refused


def test_timeout_now_is_obeyed_under_a_lease() -> None:
    driven = Driven(election_timeout_ticks=T, read_mode=ReadMode.LEASE)
    driven.step(HEARTBEAT, 3, term=4)
    driven.step(MessageKind.TIMEOUT_NOW, 3)
    assert (driven.node.role, driven.node.term) == (Role.CANDIDATE, 5)


def test_without_leases_a_higher_term_frees_the_vote() -> None:
    driven = Driven(election_timeout_ticks=T, pre_vote=False)
    driven.step(HEARTBEAT, 3, term=4, context=b"\x01" + bytes(7))
    driven.step(MessageKind.APPEND_RESPONSE, 2, term=6)
    assert [m.reject for m in driven.step(VOTE, 2, term=6)] == [False]


def test_a_transfer_lets_followers_vote_despite_a_lease() -> None:
    driven = Driven(election_timeout_ticks=T, read_mode=ReadMode.LEASE)
    driven.step(HEARTBEAT, 3, term=4, context=b"\x01" + bytes(7))
    assert [m.reject for m in driven.step(VOTE, 2, term=5, context=CAMPAIGN_TRANSFER)] == [False]


@pytest.mark.parametrize("kind", [VOTE, PRE_VOTE])
@pytest.mark.parametrize("same_term", [False, True])
def test_a_higher_term_does_not_let_a_follower_break_a_lease(
    same_term: bool, kind: MessageKind
) -> None:
    """An old heartbeat of this node, from when it led, reaches a candidate of a higher term. Its
    answer raises the term here, while the lease that this node confirmed is still in force."""
    driven = Driven(election_timeout_ticks=T, read_mode=ReadMode.LEASE, pre_vote=False)
    driven.node._raft.election_timeout = 2 * T
    driven.step(HEARTBEAT, 3, term=4, context=b"\x01" + bytes(7))
    driven.step(MessageKind.APPEND_RESPONSE, 2, term=6)
    term = 6 if same_term else 7
    granted = [m for m in driven.step(kind, 2, term=term) if not m.reject]
    assert granted == []
    driven.node._raft.election_timeout = 2 * T
    driven.tick(T)
    assert [m.reject for m in driven.step(kind, 2, term=term)] == [False]


def test_a_follower_guards_a_lease_for_one_election_timeout_after_a_heartbeat() -> None:
    driven = Driven(read_mode=ReadMode.LEASE)
    for number in (1, 2):
        driven.tick(4)
        driven.step(HEARTBEAT, 2, term=1, context=number.to_bytes(8, "little"))
    driven.step(MessageKind.APPEND_RESPONSE, 3, term=2)
    driven.node._raft.election_timeout = 19
    driven.tick(9)
    assert driven.step(VOTE, 3, term=2) == []
    driven.tick()
    (answer,) = driven.step(VOTE, 3, term=2)
    assert not answer.reject
