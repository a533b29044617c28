"""First attempts of the router: which commands go together, to which leader, and for how long."""

from __future__ import annotations

import pytest

from rafterd.kv_service.router_errors import DAMAGED, NO_LEADER, UNKNOWN_OUTCOME
from rafterd.multiraft.counters import Counter, GroupCounter, GroupState
from rafterd.multiraft.routing.batch_forming import BATCH_BYTES_MAX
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

# ---- batches -----------------------------------------------------------------------------------


def test_commands_of_one_round_become_one_batch_and_results_go_to_their_places() -> None:
    bench = leading()
    other = FakeConnection()
    first = bench.submit("SET a 1", "GET a")
    second = bench.submit("INCR n", connection=other)
    sent = only(bench.round())
    assert sent.to == (2, 0)
    assert sent.commands == [[b"SET", b"a", b"1"], [b"GET", b"a"], [b"INCR", b"n"]]
    assert sent.request.batch.write_positions == [0, 2]
    bench.reply(sent.request, results=["+OK", b"1", 7])
    assert first.replies == ["+OK", b"1"]
    assert second.replies == [7]
    assert other.completed == [second]
    assert bench.is_empty


def test_batches_of_the_local_leader_go_straight_to_its_service() -> None:
    bench = leading(node=1)
    slot = bench.submit("SET a 1")
    sent = only(bench.round())
    assert sent.to == (1, 0)
    assert sent.request.origin is None
    bench.reply(sent.request)
    assert slot.replies == ["+OK"]


def test_two_batches_are_in_flight_and_the_rest_becomes_the_next_larger_one() -> None:
    bench = leading()
    for number in range(5):
        bench.send(f"SET k {number}")
    sent = bench.taken()
    assert numbers(sent) == [1, 2]
    assert not bench.tick()
    bench.reply(sent[0].request)
    third = only(bench.round())
    assert numbers([third]) == [3]
    assert [command[2] for command in third.commands] == [b"2", b"3", b"4"]


def test_tickets_of_two_processes_do_not_collide() -> None:
    # After a restart, answers to the process before arrive: they must not be taken for new ones.
    tickets = set()
    for _ in range(2):
        bench = leading()
        bench.send("SET k 1")
        tickets.add(only(bench.taken()).request.ticket)
    assert len(tickets) == 2


# ---- timeouts ----------------------------------------------------------------------------------


def test_commands_that_never_found_a_leader_say_that_nothing_was_executed() -> None:
    bench = RouterBench()
    slot = bench.send("SET k 1", "GET k")
    bench.tick(TIMEOUT_SECONDS - 0.1)
    assert is_open(slot)
    bench.tick(0.1)
    assert slot.replies == [NO_LEADER, NO_LEADER]
    assert not bench.post.posts
    assert bench.is_empty


def test_an_unanswered_write_has_an_unknown_outcome_and_an_unanswered_read_has_none() -> None:
    bench = leading()
    write = bench.send("SET k 1")
    read = bench.send("GET k")
    bench.tick(TIMEOUT_SECONDS)
    assert write.replies == [UNKNOWN_OUTCOME]
    assert read.replies == [NO_LEADER]
    assert bench.is_empty


def test_a_write_that_was_always_rejected_was_not_executed() -> None:
    bench = leading()
    slot = bench.send("SET k 1")
    bench.reply(only(bench.taken()).request, ReplyStatus.NOT_LEADER, term=5)
    bench.tick(TIMEOUT_SECONDS)
    assert slot.replies == [NO_LEADER]


def test_a_write_after_a_refused_one_is_unknown_until_it_is_refused_too() -> None:
    # The node may have won the next election between the two.
    bench = leading()
    bench.send("GET k", connection=FakeConnection())
    slot = bench.send("SET k 1")
    read, _ = bench.taken()
    bench.reply(read.request, ReplyStatus.NOT_LEADER, term=5)
    bench.tick(TIMEOUT_SECONDS)
    assert slot.replies == [UNKNOWN_OUTCOME]


def test_only_commands_whose_outcome_is_unknown_count_as_timeouts() -> None:
    bench = RouterBench()
    bench.send("SET k 1", "SET k 2")
    bench.tick(TIMEOUT_SECONDS)
    assert bench.shared.get(0, Counter.TIMEOUTS_TOTAL) == 0, "-CLUSTERDOWN is none"
    bench.lead(2, 5)
    bench.send("GET k")
    bench.tick(TIMEOUT_SECONDS)
    assert bench.shared.get(0, Counter.TIMEOUTS_TOTAL) == 0, "a read is known to have done nothing"
    bench.send("SET k 1", "SET k 2")
    bench.tick(TIMEOUT_SECONDS)
    assert bench.shared.get(0, Counter.TIMEOUTS_TOTAL) == 2


def test_time_counts_from_submission_also_behind_a_full_window() -> None:
    bench = leading()
    for number in range(2):
        bench.send(f"SET k {number}")
    bench.tick(1.0)
    slot = bench.send("SET k 2")
    while bench.now_seconds < 101.0 + TIMEOUT_SECONDS:
        assert is_open(slot)
        bench.tick(0.125)
    assert not is_open(slot)


def test_commands_that_were_left_out_of_a_batch_wait_while_their_leader_answers() -> None:
    bench = leading()
    slot = bench.connection.slot(12)
    for position in range(12):
        large = b"v" * (BATCH_BYTES_MAX + 1)
        bench.router.submit(GROUP, [b"APPEND", b"k", large], True, slot, position)
    in_flight = bench.round()
    while in_flight:
        in_flight += bench.tick(TIMEOUT_SECONDS / 8)
        bench.reply(in_flight.pop(0).request)
        in_flight += bench.round()
    assert slot.replies == ["+OK"] * 12


def test_later_commands_keep_their_own_deadline_when_older_ones_time_out() -> None:
    bench = RouterBench()
    old = bench.send("SET k 1")
    bench.tick(0.5)
    young = bench.send("SET k 2")
    bench.tick(TIMEOUT_SECONDS - 0.5)
    assert old.replies == [NO_LEADER]
    assert is_open(young)
    bench.tick(0.5)
    assert young.replies == [NO_LEADER]


def test_after_a_timeout_the_group_goes_on_under_a_new_session() -> None:
    bench = leading()
    bench.send("SET k 1")
    late = only(bench.taken()).request
    bench.tick(TIMEOUT_SECONDS)
    bench.taken()
    slot = bench.send("SET k 2")
    sent = only(bench.taken())
    assert sent.request.batch.session != late.batch.session
    assert sent.request.batch.sequence == 1
    bench.reply(late)
    assert is_open(slot)


def test_commands_of_a_damaged_group_without_other_replicas_fail_at_once() -> None:
    bench = RouterBench((1,))
    bench.shared.set_group(GROUP, GroupCounter.STATE, GroupState.DAMAGED)
    slot = bench.send("SET k 1")
    bench.tick()
    assert slot.replies == [DAMAGED]


# ---- leaders -----------------------------------------------------------------------------------


def test_commands_wait_for_a_leader_and_go_with_the_next_tick() -> None:
    bench = RouterBench()
    slot = bench.send("SET k 1")
    assert not bench.tick()
    bench.lead(3, 7)
    sent = only(bench.tick())
    assert sent.to == (3, 0)
    bench.reply(sent.request)
    assert slot.replies == ["+OK"]


def test_waiting_commands_are_sent_as_soon_as_a_local_replica_knows_the_leader() -> None:
    bench = RouterBench()
    bench.send("SET k 1")
    bench.lead(3, 7)
    bench.router.leader_changed(GROUP)
    request = only(bench.round()).request
    # It hands the group over, and takes nothing meanwhile.
    bench.reply(request, ReplyStatus.NOT_LEADER, leader=3, term=7)
    assert not bench.round()
    bench.lead(2, 8)
    bench.router.leader_changed(GROUP)
    assert only(bench.round()).to == (2, 0)


def test_a_refusal_that_names_the_leader_is_followed_in_the_next_round() -> None:
    bench = leading()
    bench.send("SET k 1")
    bench.reply(only(bench.taken()).request, ReplyStatus.NOT_LEADER, leader=3, term=6)
    sent = only(bench.round())
    assert sent.to == (3, 0)
    assert sent.request.attempt == 2


def test_a_node_that_denied_leading_is_skipped_until_a_later_term() -> None:
    bench = leading(node=2, term=5)
    bench.send("SET k 1")
    # It campaigns in term 6 already, and will win that very term.
    bench.reply(only(bench.taken()).request, ReplyStatus.NOT_LEADER, term=6)
    assert not bench.round()
    for _ in range(3):
        assert not bench.tick()
    bench.lead(2, 6)
    assert only(bench.tick()).to == (2, 0)


def test_a_busy_leader_is_retried_on_each_tick() -> None:
    # It hands leadership over, or too much is uncommitted: it still leads, and knows it.
    bench = leading()
    slot = bench.send("SET k 1")
    bench.reply(only(bench.taken()).request, ReplyStatus.NOT_LEADER, leader=2, term=5)
    assert not bench.round()
    bench.reply(only(bench.tick()).request, ReplyStatus.NOT_LEADER, leader=2, term=5)
    assert not bench.round()
    bench.reply(only(bench.tick()).request)
    assert slot.replies == ["+OK"]


@pytest.mark.parametrize("denial", [(0, 5), (1, 5), (0, 6), (1, 6)])
def test_a_local_refusal_is_not_answered_by_a_busy_loop(denial: tuple[int, int]) -> None:
    bench = leading(node=1)
    bench.service.denial = denial
    bench.submit("SET k 1")
    assert len(bench.round()) <= 2
    assert len(bench.tick()) <= 1


def test_new_commands_do_not_trigger_an_early_retry() -> None:
    bench = RouterBench((2, 3, 4))
    bench.send("SET k 0")
    asked = [only(bench.taken())]
    for number in range(20):
        bench.reply(asked[-1].request, ReplyStatus.NOT_LEADER)
        bench.submit(f"SET k {number}")
        assert not bench.round()
        asked.append(bench.tick()[0])
        bench.taken()


def test_a_new_batch_waits_for_the_one_that_could_not_be_sent() -> None:
    bench = leading()
    bench.post.item_bytes_max = 100
    bench.send("SET k " + 100 * "v")
    assert not bench.taken()
    bench.send("GET k")
    assert not bench.taken()
    bench.post.item_bytes_max = 1000
    assert numbers(bench.tick()) == [1, 0]


def test_a_new_batch_resends_those_in_flight_to_a_new_leader() -> None:
    bench = leading()
    bench.send("SET k 1")
    bench.taken()
    bench.lead(3, 6)
    bench.send("GET k")
    assert [(s.to, s.request.batch.sequence) for s in bench.taken()] == [((3, 0), 1), ((3, 0), 0)]


def test_batches_for_an_old_leader_are_resent_on_the_next_tick() -> None:
    bench = leading()
    bench.send("SET k 1")
    first = only(bench.taken())
    bench.lead(3, 6)
    second = only(bench.tick())
    assert second.to == (3, 0)
    assert second.request.batch.blob == first.request.batch.blob
    assert second.names == first.names


def test_a_leader_on_this_shard_that_ended_with_the_last_process_is_not_asked() -> None:
    bench = RouterBench(has_service=False)
    bench.lead(2, 5)
    slot = bench.send("SET k 1")
    bench.reply(only(bench.taken()).request, ReplyStatus.NOT_LEADER, leader=1, term=6)
    assert not bench.round()
    assert not bench.tick()
    assert is_open(slot)


# ---- groups without a replica here -------------------------------------------------------------
