"""ReadIndex reads, confirmed by a quorum. See also tests/paper."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_core import (
    Entry,
    EntryKind,
    HardState,
    Membership,
    Message,
    MessageKind,
    PeerNotFound,
    ReadDropped,
    ReadState,
    Role,
    StepError,
)
from tests.core.network import Host, Network
from tests.core.support import Driven, of_kind

HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE
READ_INDEX = MessageKind.READ_INDEX
READ_INDEX_RESPONSE = MessageKind.READ_INDEX_RESPONSE


def leader(count: int = 3, **config: Any) -> Driven:
    driven = Driven(membership=Membership(tuple(range(1, count + 1))), **config)
    driven.lead_replicating()
    return driven


def ask(driven: Driven, context: bytes) -> bytes:
    """Ask for a read and return the context of its heartbeats."""
    driven.node.read_index(context)
    contexts = {m.context for m in of_kind(driven.pump(), HEARTBEAT)}
    (counter,) = contexts
    return counter


# ---- on the leader -----------------------------------------------------------------------------


@pytest.mark.parametrize(("count", "is_quorum"), [(2, True), (3, True), (4, False), (5, False)])
def test_one_follower_confirms_in_advance_only_among_three_voters_at_most(
    count: int, is_quorum: bool
) -> None:
    node = leader(count).node
    assert node.has_quorum_with(2, node.term) == is_quorum


def test_a_follower_has_no_quorum_with_another() -> None:
    node = Driven(membership=Membership((1, 2, 3))).node
    assert not node.has_quorum_with(2, node.term)


def test_the_heartbeats_of_a_read_carry_its_number_in_eight_little_endian_bytes() -> None:
    driven = leader()
    driven.node.read_index(b"a")
    beats = of_kind(driven.pump(), HEARTBEAT)
    assert [(m.to, m.context, m.commit) for m in beats] == [
        (2, b"\x01" + bytes(7), 1),
        (3, b"\x01" + bytes(7), 1),
    ]
    assert ask(driven, b"b") == b"\x02" + bytes(7)
    for _ in range(254):
        driven.node.read_index(b"c")
    driven.pump()
    assert ask(driven, b"d") == b"\x01\x01" + bytes(6)


def test_learners_are_asked_and_do_not_count() -> None:
    driven = Driven(membership=Membership((1, 2, 3), learners=(4,)))
    driven.lead_replicating()
    driven.node.read_index(b"a")
    beats = of_kind(driven.pump(), HEARTBEAT)
    assert [m.to for m in beats] == [2, 3, 4]
    driven.step(HEARTBEAT_RESPONSE, 4, context=beats[0].context)
    assert driven.reads == []
    driven.step(HEARTBEAT_RESPONSE, 3, context=beats[0].context)
    assert driven.reads == [ReadState(1, b"a")]


@pytest.mark.parametrize("learners", [(), (2, 3)])
def test_one_voter_answers_at_once(learners: tuple[int, ...]) -> None:
    driven = Driven(membership=Membership((1,), learners=learners))
    driven.lead_replicating()
    driven.node.read_index(b"a")
    driven.pump()
    assert driven.reads == [ReadState(1, b"a")]
    assert driven.node.status().pending_reads == 0


def test_one_voter_waits_for_the_first_commit_of_its_term() -> None:
    """After a restart its commit index may lag behind what it acknowledged before."""
    driven = Driven(membership=Membership((1,)), terms=[1, 1, 1], hard_state=HardState(1, 1, 1))
    driven.node.campaign()
    while not driven.node.is_leader:
        driven.store(driven.node.ready())
    driven.node.read_index(b"a")
    assert (driven.reads, driven.node.commit, driven.node.status().pending_reads) == ([], 1, 1)
    driven.pump()
    assert driven.node.commit == 4
    assert driven.reads == [ReadState(4, b"a")]


def test_a_newer_confirmation_covers_older_reads_in_order() -> None:
    driven = leader()
    ask(driven, b"a")
    driven.propose()
    driven.acknowledge(2)
    counter = ask(driven, b"b")
    driven.step(HEARTBEAT_RESPONSE, 3, context=counter)
    assert driven.reads == [ReadState(1, b"a"), ReadState(2, b"b")]


def test_a_quorum_need_not_confirm_with_the_same_heartbeat() -> None:
    driven = leader(5)
    first = ask(driven, b"a")
    second = ask(driven, b"b")
    driven.step(HEARTBEAT_RESPONSE, 2, context=second)
    assert driven.reads == []
    driven.step(HEARTBEAT_RESPONSE, 3, context=first)
    assert driven.reads == [ReadState(1, b"a")]
    driven.step(HEARTBEAT_RESPONSE, 3, context=second)
    assert driven.reads == [ReadState(1, b"a"), ReadState(1, b"b")]


def test_the_periodic_heartbeat_repeats_an_unconfirmed_read() -> None:
    driven = leader()
    counter = ask(driven, b"a")
    assert {m.context for m in driven.tick()} == {counter}
    driven.step(HEARTBEAT_RESPONSE, 2, context=counter)
    assert {m.context for m in driven.tick()} == {b""}


@pytest.mark.parametrize("context", [b"\x01", bytes(9), b"\xff" * 8, b"\x02" + bytes(7)])
def test_a_confirmation_of_what_was_never_asked_is_refused(context: bytes) -> None:
    driven = leader()
    ask(driven, b"a")
    with pytest.raises(StepError, match="never asked"):
        driven.step(HEARTBEAT_RESPONSE, 2, context=context)
    assert driven.reads == []


# ---- the first commit of a term ----------------------------------------------------------------


def test_an_older_term_that_commits_does_not_release_reads() -> None:
    driven = Driven(terms=[1, 1], hard_state=HardState(1, 0, 0))
    driven.lead()
    driven.node.read_index(b"a")
    assert of_kind(driven.acknowledge(2, 2), HEARTBEAT) == []
    assert driven.node.commit == 0
    assert of_kind(driven.acknowledge(2, 3), HEARTBEAT) != []


def test_a_new_leader_of_a_network_answers_after_its_first_commit() -> None:
    net = Network(
        *(
            Host(node, Membership((1, 2, 3)), terms=[1, 1], hard_state=HardState(1, 0, commit))
            for node, commit in ((1, 1), (2, 2), (3, 2))
        )
    )
    net.lose(MessageKind.APPEND)
    net.campaign(1)
    assert net.leaders() == [1]
    net[1].node.read_index(b"a")
    net.run()
    assert (net[1].reads, net[1].node.commit) == ([], 1)
    net.heal()
    net.tick(1)
    assert net[1].node.commit == 3
    assert net[1].reads == [ReadState(3, b"a")]
    net[1].node.read_index(b"b")
    net.run()
    assert net[1].reads[1:] == [ReadState(3, b"b")]


# ---- of followers ------------------------------------------------------------------------------


@pytest.mark.parametrize("asked", [1, 2, 3])
def test_every_node_reads_what_was_committed_when_it_asked(asked: int) -> None:
    net = Network(count=3)
    net.campaign(1)
    for round_number in range(1, 4):
        for _ in range(10):
            net.propose(1)
        context = b"read %d" % round_number
        net[asked].node.read_index(context)
        net.run()
        assert net[asked].reads[-1] == ReadState(1 + 10 * round_number, context)
    assert [len(host.reads) for host in net.hosts.values()] == [
        3 if node == asked else 0 for node in (1, 2, 3)
    ]
    assert net[1].node.status().pending_reads == 0


def test_a_follower_passes_a_read_on() -> None:
    driven = Driven()
    driven.step(HEARTBEAT, 3, term=4)
    driven.node.read_index(b"a")
    (message,) = driven.pump()
    assert message == Message(kind=READ_INDEX, to=3, sender=1, context=b"a")
    assert driven.node.status().pending_reads == 0
    driven.step(READ_INDEX_RESPONSE, 3, index=7, context=b"a")
    assert driven.reads == [ReadState(7, b"a")]


def test_a_follower_forwards_a_forwarded_read_with_its_original_sender() -> None:
    driven = Driven()
    driven.step(HEARTBEAT, 3, term=4)
    (message,) = driven.step(READ_INDEX, 2, term=0, context=b"a")
    assert message == Message(kind=READ_INDEX, to=3, sender=2, context=b"a")


def test_the_leader_answers_the_node_that_asked() -> None:
    driven = leader()
    beats = of_kind(driven.step(READ_INDEX, 3, term=0, context=b"a"), HEARTBEAT)
    driven.propose()
    driven.acknowledge(2)
    assert driven.node.commit == 2
    out = driven.step(HEARTBEAT_RESPONSE, 2, context=beats[0].context)
    assert out == [Message(kind=READ_INDEX_RESPONSE, to=3, sender=1, term=1, index=1, context=b"a")]
    assert driven.reads == []


def test_a_response_from_an_older_term_is_ignored() -> None:
    driven = Driven()
    driven.step(HEARTBEAT, 3, term=4)
    driven.step(READ_INDEX_RESPONSE, 3, term=3, index=7, context=b"a")
    assert driven.reads == []


def test_an_answer_of_a_stranger_is_refused() -> None:
    driven = Driven()
    driven.step(HEARTBEAT, 3, term=4)
    with pytest.raises(PeerNotFound):
        driven.step(READ_INDEX_RESPONSE, 9, index=7, context=b"a")
    assert driven.reads == []


def test_a_leader_ignores_read_responses() -> None:
    driven = leader()
    driven.step(READ_INDEX_RESPONSE, 2, index=7, context=b"a")
    assert driven.reads == []


def test_without_a_leader_reads_are_refused() -> None:
    driven = Driven(pre_vote=False)
    with pytest.raises(ReadDropped, match="node 1 knows no leader of term 0"):
        driven.node.read_index(b"a")
    driven.campaign()
    assert driven.node.role is Role.CANDIDATE
    with pytest.raises(ReadDropped, match="node 1 knows no leader of term 1"):
        driven.node.read_index(b"a")


@pytest.mark.parametrize("role", [Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE])
def test_a_forwarded_read_that_finds_no_leader_is_dropped(role: Role) -> None:
    driven = Driven(pre_vote=role is Role.PRE_CANDIDATE)
    if role is not Role.FOLLOWER:
        driven.node.campaign()
        driven.pump()
    assert driven.node.role is role
    assert driven.step(READ_INDEX, 2, term=0, context=b"a") == []
    assert ("read_dropped" in driven.event_names()) is (role is Role.FOLLOWER)


# ---- what ends reads ---------------------------------------------------------------------------


def test_reads_are_dropped_with_the_leadership_and_never_answered() -> None:
    driven = leader()
    counter = ask(driven, b"a")
    driven.step(HEARTBEAT, 2, term=driven.node.term + 1)
    assert driven.node.status().pending_reads == 0
    driven.lead_replicating()
    newer = ask(driven, b"b")
    assert newer > counter
    driven.step(HEARTBEAT_RESPONSE, 2, context=counter)
    assert driven.reads == []
    driven.step(HEARTBEAT_RESPONSE, 2, context=newer)
    assert driven.reads == [ReadState(2, b"b")]


def test_held_reads_are_dropped_with_the_leadership_too() -> None:
    driven = Driven(terms=[1])
    driven.lead()
    driven.node.read_index(b"a")
    driven.pump()
    assert driven.node.status().pending_reads == 1
    assert not driven.node._raft.reads.is_empty
    driven.step(HEARTBEAT, 2, term=driven.node.term + 1)
    assert driven.node.status().pending_reads == 0
    driven.lead_replicating()
    assert driven.reads == []


def test_a_leader_without_a_quorum_drops_its_reads() -> None:
    driven = leader(election_timeout_ticks=10)
    ask(driven, b"a")
    driven.tick(20)
    assert driven.node.role is not Role.LEADER
    assert (driven.reads, driven.node.status().pending_reads) == ([], 0)


def test_a_request_that_a_deposed_leader_repeats_is_confirmed_by_no_old_echo() -> None:
    """The echo of the first attempt is delayed beyond a whole leadership of another node."""
    net = Network(count=3)
    net.campaign(1)
    net.lose(HEARTBEAT_RESPONSE)
    net[1].node.read_index(b"same")
    net.run()
    (old,) = {m.context for m in net.delivered if m.kind is HEARTBEAT and m.context}
    term = net[1].node.term
    net.heal()
    net.isolate(1)
    net[3].node.forget_leader()
    net.campaign(2)
    assert net.leaders() == [1, 2]
    net.propose(2)
    # The deposed leader, which does not know it, asks again; then the old echo comes in.
    net[1].node.read_index(b"same")
    net.run()
    echo = Message(kind=HEARTBEAT_RESPONSE, to=1, sender=3, term=term, context=old)
    net[1].node.step(echo)
    net.run()
    assert net[1].reads == [ReadState(1, b"same")]
    assert net[1].node.status().pending_reads == 1


def test_confirmed_reads_leave_nothing_behind() -> None:
    driven = leader()
    counter = ask(driven, b"a")
    driven.step(READ_INDEX, 3, term=0, context=b"b")
    assert driven.node.status().pending_reads == 2
    assert not driven.node._raft.reads.is_empty
    driven.step(HEARTBEAT_RESPONSE, 2, context=counter)
    driven.step(HEARTBEAT_RESPONSE, 3, context=b"\x02" + bytes(7))
    queue = driven.node._raft.reads
    assert queue.is_empty
    assert (len(queue.pending), len(queue.held), queue.newest_pending) == (0, 0, 0)


# ---- the bound ---------------------------------------------------------------------------------


def test_waiting_reads_are_bounded() -> None:
    driven = leader(pending_reads_max=2)
    ask(driven, b"a")
    counter = ask(driven, b"b")
    with pytest.raises(ReadDropped, match="2 reads wait for confirmation"):
        driven.node.read_index(b"c")
    assert driven.step(READ_INDEX, 2, term=0, context=b"d") == []
    assert driven.event_names()[-1] == "read_dropped"
    assert driven.node.status().pending_reads == 2
    driven.step(HEARTBEAT_RESPONSE, 2, context=counter)
    ask(driven, b"c")
    assert driven.node.status().pending_reads == 1


def test_held_reads_count_against_the_bound() -> None:
    driven = Driven(terms=[1], pending_reads_max=2)
    driven.lead()
    driven.node.read_index(b"a")
    driven.step(READ_INDEX, 2, term=0, context=b"b")
    with pytest.raises(ReadDropped, match="2 reads wait"):
        driven.node.read_index(b"c")
    assert driven.node.status().pending_reads == 2


@pytest.mark.parametrize(("index", "term", "commit"), [(2, 2, 2), (1, 2, 0), (3, 2, 0), (2, 3, 0)])
def test_a_follower_learns_a_commit_only_of_an_entry_from_its_leader(
    index: int, term: int, commit: int
) -> None:
    node = Driven(membership=Membership((1, 2, 3))).node
    entries = [Entry(each, each, EntryKind.NORMAL, b"") for each in (1, 2)]
    node.step(Message(kind=MessageKind.APPEND, to=1, sender=2, term=2, entries=entries))
    node.learn_commit(index, term)
    assert node.commit == commit


# ---- asking only as many followers as needed ---------------------------------------------------


def asked(driven: Driven) -> dict[int, bytes]:
    return {m.to: m.context for m in of_kind(driven.pump(), HEARTBEAT)}


def echo(driven: Driven, sender: int, context: bytes) -> None:
    node = driven.node
    node.step(
        Message(
            kind=HEARTBEAT_RESPONSE, to=node.node_id, sender=sender, term=node.term, context=context
        )
    )


def thrifty_leader(count: int, quickest: list[int]) -> Driven:
    """Return a leader whose first read these followers have confirmed before the others."""
    driven = leader(count, thrifty_reads=True)
    counter = ask(driven, b"first")
    for sender in (*quickest, *range(2, count + 1)):
        echo(driven, sender, counter)
    driven.pump()
    return driven


@pytest.mark.parametrize(("count", "quickest"), [(3, [2]), (3, [3]), (5, [3, 5])])
def test_a_thrifty_read_asks_only_the_quickest_quorum(count: int, quickest: list[int]) -> None:
    driven = thrifty_leader(count, quickest)
    driven.node.read_index(b"a")
    beats = asked(driven)
    assert [*beats] == quickest
    for sender, context in beats.items():
        assert not driven.node.has_ready()
        echo(driven, sender, context)
    assert [state.context for state in driven.node.ready().read_states] == [b"a"]


@pytest.mark.parametrize("cause", ["poll", "heartbeat", "read"])
def test_the_other_followers_take_over_a_read_from_a_silent_one(cause: str) -> None:
    driven = thrifty_leader(3, [2])
    node = driven.node
    node.read_index(b"late")
    assert [*asked(driven)] == [2]
    node.poll_reads()
    assert node.awaits_few_followers
    assert not asked(driven)
    {"poll": node.poll_reads, "heartbeat": node.tick, "read": lambda: node.read_index(b"b")}[
        cause
    ]()
    assert not node.awaits_few_followers
    echo(driven, 3, asked(driven)[3])
    assert driven.node.ready().read_states[0].context == b"late"
    node.read_index(b"next")
    assert [message.to for message in node.ready().messages] == [3]


def test_a_follower_that_reads_learns_the_commit_although_it_is_not_the_quickest() -> None:
    driven = thrifty_leader(3, [2])
    driven.node.step(Message(kind=READ_INDEX, to=1, sender=3, context=b"a"))
    commits = {message.to: message.commit for message in of_kind(driven.pump(), HEARTBEAT)}
    assert commits.get(3) == driven.node.commit
