"""Retries of the router: their sessions, and which replies count."""

from __future__ import annotations

import gc

import pytest

from rafter_kv.results import PAGE, SET
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafterd.kv_service.router_errors import (
    DISK_FULL,
    TOO_MANY_SESSIONS,
    UNKNOWN_OUTCOME,
)
from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.routing.requests import ReplyStatus
from tests.daemon.fakes import FakeConnection
from tests.daemon.router_bench import (
    GROUP,
    TIMEOUT_SECONDS,
    RouterBench,
    is_open,
    leading,
    numbers,
    only,
)

# ---- repetition --------------------------------------------------------------------------------


def test_a_lost_write_is_sent_again_and_answered_by_its_duplicate() -> None:
    bench = leading()
    slot = bench.send("INCR n")
    first = only(bench.taken())
    bench.reply(first.request, ReplyStatus.LOST, leader=3, term=6)
    second = only(bench.round())
    assert (second.names, second.request.attempt) == (first.names, 2)
    bench.reply(second.request, ReplyStatus.DUPLICATE, [4])
    assert slot.replies == [4]


def test_a_broken_link_sends_all_again_in_order_once_it_is_up() -> None:
    bench = leading()
    bench.send("SET k 1")
    bench.send("SET k 2")
    bench.taken()
    bench.post.up.discard((2, 0))
    bench.router.link_changed(2, 0, False)
    assert not bench.tick()
    bench.post.up.add((2, 0))
    bench.router.link_changed(2, 0, True)
    assert numbers(bench.taken()) == [1, 2]


def test_losing_an_unrelated_link_changes_nothing() -> None:
    bench = leading()
    bench.send("SET k 1")
    bench.taken()
    bench.router.link_changed(3, 0, False)
    assert not bench.tick()


def test_a_gap_sends_all_again_in_order() -> None:
    bench = leading()
    bench.send("SET k 1")
    bench.send("SET k 2")
    _, second = bench.taken()
    bench.reply(second.request, ReplyStatus.GAP)
    assert numbers(bench.round()) == [1, 2]


def test_an_answer_that_is_overdue_is_asked_for_again() -> None:
    bench = leading()
    slot = bench.send("SET k 1")
    first = only(bench.taken())
    assert not bench.tick(TIMEOUT_SECONDS / 5)
    second = only(bench.tick(TIMEOUT_SECONDS / 10))
    assert second.names == first.names
    bench.reply(second.request, ReplyStatus.DUPLICATE)
    assert slot.replies == ["+OK"]


def test_the_reply_to_any_attempt_counts_while_none_was_refused() -> None:
    # Or a group that answers later than routers repeat would never be heard.
    bench = leading()
    slot = bench.send("GET k", "SET k 1")
    first = only(bench.taken())
    bench.tick(TIMEOUT_SECONDS / 3)
    bench.tick(TIMEOUT_SECONDS / 3)
    bench.reply(first.request, results=[b"0", "+OK"])
    assert slot.replies == [b"0", "+OK"]


def test_the_first_attempt_may_answer_reads_that_a_retry_may_not() -> None:
    bench = leading()
    slot = bench.send("GET k")
    bench.send("SET k 1")
    first = bench.taken()[0]
    bench.tick(TIMEOUT_SECONDS / 3)
    bench.reply(first.request, results=[b"0"])
    assert slot.replies == [b"0"]


def test_a_rejected_retry_recalls_all_batches() -> None:
    bench = leading()
    bench.send("SET k 1")
    slot = bench.send("GET k")
    write, read = bench.taken()
    bench.tick(TIMEOUT_SECONDS / 3)
    bench.reply(write.request, ReplyStatus.NOT_LEADER, leader=3, term=6)
    bench.reply(read.request, results=[None])
    assert is_open(slot)
    assert [s.to for s in bench.round()] == [(3, 0), (3, 0)]


def test_a_late_answer_counts_for_writes_and_not_for_reads() -> None:
    # A read of an earlier attempt may have been evaluated before writes that were sent before it.
    bench = leading()
    write = bench.send("SET k 1")
    read = bench.send("GET k", connection=FakeConnection())
    late = bench.taken()
    bench.lead(3, 6)
    _, again = bench.tick()
    for sent in late:
        bench.reply(sent.request)
    assert not is_open(write)
    assert is_open(read)
    bench.reply(again.request, results=[b"1"])
    assert read.replies == [b"1"]


def test_an_answer_to_an_attempt_that_was_taken_back_does_not_count_for_reads() -> None:
    # The write before it was turned away, then the node won an election and answered the read.
    bench = leading()
    bench.send("SET k 1")
    slot = bench.send("GET k")
    write, read = bench.taken()
    bench.reply(write.request, ReplyStatus.NOT_LEADER, term=6)
    bench.reply(read.request, results=[None])
    assert is_open(slot)


def test_a_reply_with_the_wrong_number_of_results_is_rejected() -> None:
    bench = leading()
    slot = bench.send("SET k 1")
    bench.reply(only(bench.taken()).request, results=["+OK", "+OK"])
    assert slot.replies == [UNKNOWN_OUTCOME]
    assert bench.is_empty


# ---- sessions ----------------------------------------------------------------------------------


def test_an_expired_session_moves_all_unexecuted_batches_to_a_new_one() -> None:
    bench = leading()
    bench.send("SET k 1")
    bench.reply(only(bench.taken()).request)
    slots = [bench.send("SET k 2"), bench.send("SET k 3")]
    old = bench.taken()
    bench.reply(old[0].request, ReplyStatus.EXPIRED)
    new = bench.round()
    assert [s.commands for s in new] == [s.commands for s in old]
    assert numbers(new) == [1, 2]
    assert len({s.request.batch.session for s in old + new}) == 2
    assert {s.request.batch.acknowledged_below for s in new} == {1}
    bench.reply(old[1].request, ReplyStatus.EXPIRED)
    assert not bench.round()
    for sent in new:
        bench.reply(sent.request)
    assert [slot.replies for slot in slots] == [["+OK"], ["+OK"]]


def test_a_repeated_batch_in_an_expired_session_is_unknown_and_not_executed_again() -> None:
    bench = leading()
    slot = bench.send("INCR n")
    bench.reply(only(bench.taken()).request, ReplyStatus.LOST, leader=3, term=6)
    bench.reply(only(bench.round()).request, ReplyStatus.EXPIRED)
    assert slot.replies == [UNKNOWN_OUTCOME]
    assert not bench.round()


def test_batches_of_a_new_session_are_not_renumbered_with_those_of_the_old_one() -> None:
    # Both were repeated when their session expired. What was sent since must keep its number.
    bench = leading()
    bench.send("INCR n")
    bench.send("INCR n")
    bench.lead(3, 6)
    first, second = bench.tick()[-2:]
    bench.reply(first.request, ReplyStatus.EXPIRED)
    slot = bench.send("INCR m")
    fresh = [s for s in bench.taken() if s.commands == [[b"INCR", b"m"]]]
    bench.reply(second.request, ReplyStatus.EXPIRED)
    fresh += [s for s in bench.round() if s.commands == [[b"INCR", b"m"]]]
    assert len({(s.request.batch.session, s.request.batch.sequence) for s in fresh}) == 1
    bench.reply(fresh[-1].request, results=[1])
    assert slot.replies == [1]
    assert bench.is_empty


@pytest.mark.parametrize(
    ("status", "error"),
    [(ReplyStatus.REFUSED, TOO_MANY_SESSIONS), (ReplyStatus.DISK_FULL, DISK_FULL)],
    ids=["sessions", "disk"],
)
def test_a_refused_batch_fails_and_later_ones_continue(status: ReplyStatus, error: str) -> None:
    bench = leading()
    slot = bench.send("SET k 1")
    behind = bench.send("SET k 2")
    first, second = bench.taken()
    bench.reply(first.request, status)
    assert slot.replies == [error]
    again = only(bench.round())
    assert again.commands == second.commands
    assert again.request.batch.sequence == 1
    bench.reply(second.request, ReplyStatus.GAP)
    assert not bench.round()
    bench.reply(again.request)
    assert behind.replies == ["+OK"]


def test_a_gap_with_nothing_before_it_starts_a_new_session() -> None:
    bench = leading()
    bench.send("SET k 1")
    bench.send("SET k 2")
    first, second = bench.taken()
    bench.reply(first.request)
    bench.reply(second.request, ReplyStatus.GAP)
    again = only(bench.round())
    assert again.request.batch.sequence == 1
    assert again.request.batch.session != second.request.batch.session


# ---- reads that are repeated --------------------------------------------------------------------


def test_a_repeated_read_is_served_if_only_other_connections_write_behind_it() -> None:
    bench = leading()
    read = bench.send("GET k")
    bench.send("SET k 1", connection=FakeConnection())
    bench.taken()
    bench.router.link_changed(2, 0, False)
    bench.reply(bench.taken()[0].request, results=[b"0"])
    assert read.replies == [b"0"]


def test_a_read_is_repeated_too_if_the_answer_to_the_read_before_it_was_lost() -> None:
    bench = leading()
    first, second = bench.send("GET k"), bench.send("GET k")
    later = bench.taken()[1]
    again = bench.tick(TIMEOUT_SECONDS / 3)
    bench.reply(later.request, results=[b"1"])
    for sent in again:
        bench.reply(sent.request, results=[b"2"])
    assert first.replies == second.replies == [b"2"]


def test_a_write_waits_for_the_read_of_its_connection_in_an_earlier_batch() -> None:
    bench = leading()
    read, write = bench.send("GET k"), bench.send("SET k 1")
    only(bench.taken())
    bench.router.link_changed(2, 0, False)
    bench.reply(only(bench.taken()).request, results=[b"0"])
    bench.reply(only(bench.round()).request)
    assert read.replies + write.replies == [b"0", "+OK"]


def test_other_connections_pass_a_write_that_waits_for_a_read_in_its_batch() -> None:
    bench = leading()
    for connection in (FakeConnection(), FakeConnection()):
        slot = connection.slot(2)
        bench.router.submit(GROUP, [b"SRANDMEMBER", b"k"], False, slot, 0)
        bench.router.submit(GROUP, [b"DEL", b"k"], True, slot, 1)
    reads = only(bench.round())
    assert [command[0] for command in reads.commands] == [b"SRANDMEMBER"] * 2
    bench.reply(reads.request)
    assert [command[0] for command in only(bench.round()).commands] == [b"DEL"] * 2


# ---- replies in pieces -------------------------------------------------------------------------


def test_a_reply_in_pieces_is_joined() -> None:
    bench = leading()
    slot = bench.send("GET a", "GET b", "GET c")
    request = only(bench.taken()).request
    bench.piece(request, 0, [b"1"], is_last=False)
    bench.piece(request, 1, [b"2", b"3"], is_last=True)
    assert slot.replies == [b"1", b"2", b"3"]


def test_pieces_of_a_reply_that_broke_off_are_not_mixed_with_the_next_attempt() -> None:
    bench = leading()
    slot = bench.send("GET a", "GET b", "GET c")
    first = only(bench.taken()).request
    bench.piece(first, 0, [b"old"], is_last=False)
    bench.lead(3, 6)
    second = only(bench.tick()).request
    bench.piece(second, 0, [b"new"], is_last=False)
    bench.piece(first, 1, [b"old", b"old"], is_last=True)
    assert is_open(slot)
    bench.piece(second, 1, [b"new", b"new"], is_last=True)
    assert slot.replies == [b"new"] * 3


def test_an_out_of_order_page_is_ignored() -> None:
    bench = leading()
    slot = bench.send("GET a", "GET b")
    request = only(bench.taken()).request
    bench.piece(request, 1, [b"2"], is_last=True)
    assert is_open(slot)


def _portion(position: int, *values: bytes) -> list[object]:
    return [[PAGE, SET, position, [*values]]]


def test_a_paged_result_is_one_reply_and_does_not_time_out() -> None:
    bench = leading()
    slot = bench.send("GET a", "GET s", "GET b")
    request = only(bench.taken()).request
    bench.piece(request, 0, [b"1"], is_last=False)
    for position in range(12):
        bench.piece(request, 1, _portion(position, b"%d" % position), is_last=False)
        assert not bench.tick(TIMEOUT_SECONDS / 8), "it was asked for again"
    bench.piece(request, 2, [b"3"], is_last=True)
    first, members, last = slot.replies
    assert (first, last) == (b"1", b"3")
    assert members == [SET, *(b"%d" % position for position in range(12))]


def test_the_garbage_collector_never_scans_all_pages_of_a_reply_at_once() -> None:
    bench = leading()
    bench.send("GET long")
    request = only(bench.taken()).request
    for position in range(0, 2000, 100):
        entries = [[b"1-1", [b"field", b"value"]] for _ in range(100)]
        bench.piece(request, 0, [[PAGE, "", position, entries]], is_last=False)
    assert len(gc.get_objects(generation=0)) + len(gc.get_objects(generation=1)) < 100


def test_a_request_is_not_resent_while_its_pages_arrive() -> None:
    bench = leading()
    slot = bench.send(*["GET large"] * 13)
    request = only(bench.taken()).request
    for position in range(12):
        bench.piece(request, position, [b"v"], is_last=False)
        assert not bench.tick(TIMEOUT_SECONDS / 8)
    bench.piece(request, 12, [b"v"], is_last=True)
    assert slot.replies == [b"v"] * 13


def _send_to_other_group(bench: RouterBench) -> ReplySlot:
    bench.shared.set_group(2, GroupCounter.STATE, GroupState.SERVING)
    bench.shared.set_route(2, 2, 5)
    slot = bench.connection.slot(1)
    bench.router.submit(2, [b"SET", b"k", b"1"], True, slot, 0)
    return slot


def test_a_reply_behind_a_long_reply_on_its_link_is_neither_asked_for_nor_given_up() -> None:
    bench = leading()
    bench.send(*["GET large"] * 20)
    long = only(bench.taken()).request
    slot = _send_to_other_group(bench)
    behind = only(bench.round()).request
    for position in range(19):
        bench.piece(long, position, [b"v"], is_last=False)
        assert not bench.tick(TIMEOUT_SECONDS / 9)
    bench.reply(behind)
    assert slot.replies == ["+OK"]


def test_long_replies_to_ever_newer_batches_do_not_hide_that_a_reply_is_lost() -> None:
    bench = leading()
    slot = _send_to_other_group(bench)
    bench.round()
    for _ in range(6):
        bench.send(*["GET large"] * 3)
        long = only(bench.taken()).request
        for position in range(3):
            bench.piece(long, position, [b"v"], is_last=position == 2)
            bench.tick(TIMEOUT_SECONDS / 9)
    assert slot.replies == [UNKNOWN_OUTCOME]


def test_commands_that_wait_to_be_sent_behind_a_long_reply_are_not_given_up() -> None:
    bench = leading()
    bench.send(*["GET large"] * 17)
    bench.send("GET k")
    long, second = (sent.request for sent in bench.taken())
    slot = bench.send("SET k 1")
    for position in range(16):
        bench.piece(long, position, [b"v"], is_last=False)
        assert not bench.tick(TIMEOUT_SECONDS / 8)
    bench.piece(long, 16, [b"v"], is_last=True)
    bench.reply(second)
    bench.reply(only(bench.tick()).request)
    assert slot.replies == ["+OK"]


def test_keepalives_extend_the_timeout_of_a_command() -> None:
    bench = leading()
    slot = bench.send("INCR n")
    request = only(bench.taken()).request
    for _ in range(12):
        bench.piece(request, 0, [], is_last=False)
        assert not bench.tick(TIMEOUT_SECONDS / 8), "it was asked for again"
    bench.piece(request, 0, [1], is_last=True)
    assert slot.replies == [1]


def test_portions_of_a_reply_that_broke_off_are_not_mixed_with_the_next_attempt() -> None:
    bench = leading()
    slot = bench.send("GET s")
    first = only(bench.taken()).request
    bench.piece(first, 0, _portion(0, b"a"), is_last=False)
    # One is lost.
    bench.piece(first, 0, _portion(2, b"c"), is_last=False)
    bench.piece(first, 0, _portion(0, b"x"), is_last=False)
    bench.piece(first, 0, _portion(1, b"y"), is_last=False)
    bench.piece(first, 1, [], is_last=True)
    [members] = slot.replies
    assert members == [SET, b"x", b"y"]


def test_answers_to_unknown_tickets_are_ignored() -> None:
    bench = leading()
    bench.send("GET a")
    request = only(bench.taken()).request
    bench.reply(request)
    bench.reply(request)
    bench.reply(request, ReplyStatus.NOT_LEADER)
    assert bench.is_empty


def test_a_late_refusal_does_not_deny_the_term_of_a_later_attempt() -> None:
    bench = RouterBench((2, 3, 4), has_service=False)
    bench.send("SET k 1")
    first = only(bench.taken())
    bench.lead(first.to[0], 6)
    assert only(bench.tick(TIMEOUT_SECONDS / 3)).to == first.to
    bench.reply(first.request, ReplyStatus.NOT_LEADER, term=5)
    assert only(bench.tick()).to == first.to
