from __future__ import annotations

import pytest

from rafter_core import MessageKind
from rafter_core.sessions.batch import unpack_payload
from rafter_core.sessions.session import IDLE_MILLISECONDS_MAX
from rafter_kv.results import OUT_OF_MEMORY
from rafter_transport.framing import MESSAGE_BYTES
from rafterd.counters import Counter
from rafterd.multiraft.routing.group_service import (
    ENTRIES_IN_FLIGHT_MAX,
    ENTRY_BYTES_MAX,
    LARGE_COMMANDS_MIN,
    SHARED_COMMANDS_MIN,
)
from rafterd.multiraft.routing.requests import (
    Reply,
    ReplyStatus,
    Request,
)
from tests.daemon.service_bench import DONE, A, B, Bench
from tests.kv.data.machine.kit import slices_late_after

# ---- entries -----------------------------------------------------------------------------------


def test_all_batches_of_a_turn_become_one_entry_and_are_answered_when_it_is_applied() -> None:
    bench = Bench().lead()
    bench.submit("a", "SET k 1", "GET k")
    bench.submit("b", "INCR k", origin=B)
    bench.turn()
    assert bench.entry_sizes() == [2]
    assert bench.taken() == []
    bench.acknowledge()
    assert bench.taken() == [("a", DONE, ["+OK", b"1"]), ("b", DONE, [2])]


def test_answers_name_the_leader_and_its_term() -> None:
    bench = Bench().lead()
    bench.submit("a", "SET k 1")
    bench.turn()
    bench.acknowledge()
    reply = bench.answers[0][1]
    assert (reply.leader, reply.term, reply.attempt) == (1, bench.node.term, 1)


def test_at_most_two_entries_are_in_flight_and_the_backlog_becomes_one() -> None:
    bench = Bench().lead()
    for number in range(5):
        bench.submit(str(number), f"SET k {number}")
        bench.turn()
    assert bench.entry_sizes() == [1] * ENTRIES_IN_FLIGHT_MAX
    bench.acknowledge()
    assert bench.entry_sizes() == [1, 1, 3]


def test_an_entry_ends_once_it_is_full_and_full_entries_count_by_their_bytes() -> None:
    bench = Bench().lead()
    half = [[b"SET", b"k", b"v" * (MESSAGE_BYTES // 2)]]
    in_flight = ENTRIES_IN_FLIGHT_MAX * ENTRY_BYTES_MAX // MESSAGE_BYTES
    for number in range(2 * in_flight + 1):
        bench.put(str(number), half, [0], sequence=number + 1)
    bench.turn()
    assert bench.entry_sizes() == [2] * in_flight
    bench.acknowledge()
    bench.acknowledge()
    assert bench.entry_sizes() == [2] * in_flight + [1]
    assert [status for _, status, _ in bench.taken()] == [DONE] * (2 * in_flight + 1)


def test_a_batch_above_the_bytes_of_an_entry_is_proposed_alone() -> None:
    bench = Bench().lead()
    bench.put("large", [[b"SET", b"k", b"v" * (ENTRY_BYTES_MAX + 1)]], [0])
    bench.submit("small", "SET l 1", origin=B)
    for _ in range(3):  # its chunks come first
        bench.turn()
        bench.acknowledge()
    assert [name for name, _, results in bench.taken() if results] == ["large", "small"]
    assert {*bench.entry_sizes()} == {1}


@pytest.mark.parametrize(
    ("sequence", "expected"), [(1, ReplyStatus.DUPLICATE), (2, DONE), (3, ReplyStatus.GAP)]
)
def test_the_state_machine_decides_about_repeated_and_missing_batches(
    sequence: int, expected: ReplyStatus
) -> None:
    bench = Bench().lead()
    bench.submit("first", "INCR n")
    bench.turn()
    bench.acknowledge()
    bench.taken()
    bench.put("again", [[b"INCR", b"n"]], [0], sequence=sequence)
    bench.turn()
    bench.acknowledge()
    [(_, status, results)] = bench.taken()
    assert status is expected
    assert results == {ReplyStatus.DUPLICATE: [1], DONE: [2], ReplyStatus.GAP: []}[expected]


def test_timestamps_never_precede_those_of_an_earlier_leader() -> None:
    bench = Bench().lead()
    bench.submit("a", "SET k 1 PX 500")
    bench.turn()
    bench.acknowledge()
    bench.now_seconds -= 100
    bench.submit("b", "PEXPIRE k 400")
    bench.turn()
    stamps = [
        unpack_payload(e.payload).timestamp_ms
        for e in bench.storage.entries(2, bench.storage.last_index() + 1, 1 << 30)
    ]
    assert stamps[0] <= stamps[1]


def test_ttls_are_kept_during_and_after_a_clock_jump() -> None:
    # Stamps followed the clock an hour ahead, and stood still there until it was as late.
    bench = Bench().lead()
    bench.write("SET before 1 PX 5000")
    bench.ahead_seconds = 3600.0
    bench.write("SET ahead 1 PX 5000")
    bench.now_seconds += 1
    assert bench.read("GET before", "GET ahead") == [b"1", b"1"]
    bench.ahead_seconds = 0.0
    bench.write("SET after 1 PX 5000")
    bench.now_seconds += 4.5
    assert bench.read("GET before", "GET ahead", "GET after") == [None, None, b"1"]
    bench.now_seconds += 1
    assert bench.read("GET after") == [None]


def test_absolute_deadlines_are_kept_although_the_log_is_an_hour_ahead() -> None:
    # As it is after a start with a wrong clock, or with the log of an earlier version.
    bench = Bench(log_ms=4_600_000).lead()
    until = 1_060_000
    bench.write(f"SET k 1 PXAT {until}", "SET l 1", f"EXPIREAT l {until // 1000}")
    assert bench.read("PEXPIRETIME k", "EXPIRETIME l") == [until, until // 1000]
    bench.now_seconds += 59
    assert bench.read("GET k", "GET l") == [b"1", b"1"]
    bench.now_seconds += 2
    assert bench.read("GET k", "GET l") == [None, None]


def test_the_first_batch_of_a_forgotten_session_does_not_run_again() -> None:
    # Time goes on by an hour at once after an outage, or when a node starts with a wrong clock.
    bench = Bench().lead()
    bench.put("write", [[b"INCR", b"n"]], [0], sequence=1)
    bench.turn()
    bench.acknowledge()
    bench.depose()
    bench.now_seconds += 3600
    bench.lead()
    bench.taken()
    for _ in range(2):
        bench.put("again", [[b"INCR", b"n"]], [0], sequence=1)
        bench.turn()
        assert bench.taken() == [("again", ReplyStatus.EXPIRED, [])]
        # An entry that others cause makes the state machine forget it in fact.
        bench.put("other", [[b"SET", b"k", b"v"]], [0], origin=B, sequence=1)
        bench.turn()
        bench.acknowledge()
        bench.taken()
    assert bench.read("GET n") == [b"1"]


@pytest.mark.parametrize("is_elected_again", [False, True])
def test_a_first_batch_that_is_repeated_an_hour_later_but_before_it_is_applied_runs_once(
    is_elected_again,
) -> None:
    bench = Bench().lead()
    bench.put("write", [[b"INCR", b"n"]], [0], sequence=1)
    bench.turn()
    if is_elected_again:
        bench.depose()
        bench.messages.clear()
    bench.now_seconds += 3600
    if is_elected_again:
        bench.win_election()
    bench.put("again", [[b"INCR", b"n"]], [0], sequence=1)
    bench.turn()
    bench.acknowledge()
    bench.acknowledge()
    assert ("again", ReplyStatus.EXPIRED, []) in bench.taken()
    assert bench.read("GET n") == [b"1"]


def test_a_first_batch_that_is_repeated_just_as_its_session_expires_runs_once() -> None:
    class Running(Bench):
        step = 0.0

        def __getattribute__(self, name):
            if name == "now_seconds":  # time passes between two readings of the clock
                vars(self)[name] += self.step
            return super().__getattribute__(name)

    for offset in range(-20, 20):
        bench = Running()
        bench.lead()
        for step in (0.0, 0.0005):
            bench.step = step
            bench.put("write", [[b"INCR", b"n"]], [0], sequence=1)
            bench.turn()
            bench.acknowledge()
            bench.step = 0.0
            bench.now_seconds += IDLE_MILLISECONDS_MAX / 1000 + offset * 0.0005
        bench.taken()
        assert bench.read("GET n") == [b"1"]


def test_a_repetition_joins_an_attempt_that_still_waits() -> None:
    # Under load answers take longer than routers wait before they repeat: nothing may pile up.
    bench = Bench().lead()
    for number in range(3):
        bench.submit(str(number), f"SET k {number}")
        bench.turn()
    bench.submit("read", "GET k")
    for ticket in (3, 4):
        waiting = next(r for r in bench.service._queue if r.ticket == ticket)
        bench.service.submit(Request(waiting.batch, ticket, 2, A))
        bench.service.submit(Request(waiting.batch, ticket, 3, A))
    bench.turn()
    bench.acknowledge()
    bench.acknowledge()
    assert [(name, reply.attempt) for name, reply in bench.answers] == [
        ("0", 1),
        ("1", 1),
        ("2", 3),
        ("read", 3),
    ]
    assert [status for _, status, _ in bench.taken()] == [DONE] * 4
    assert bench.entry_sizes() == [1, 1, 1]


def test_a_retried_read_stays_after_a_write_that_was_retried_before_it() -> None:
    # The first attempt of the write was refused by the leader before, and comes later therefore.
    bench = Bench().lead()
    for number in range(2):
        bench.submit(str(number), f"SET n {number}", origin=B)
        bench.turn()
    bench.submit("read", "GET k")
    bench.submit("write", "SET k new")
    (read,) = [request for request in bench.service._queue if request.is_read]
    bench.service.submit(Request(read.batch, read.ticket, 2, A))
    bench.turn()
    bench.acknowledge()
    bench.acknowledge()
    assert [results for name, _, results in bench.taken() if name == "read"] == [[b"new"]]


# ---- turned away -------------------------------------------------------------------------------


def test_a_follower_rejects_requests_at_once() -> None:
    bench = Bench()
    bench.submit("a", "SET k 1")
    assert bench.taken() == [("a", ReplyStatus.NOT_LEADER, [])]


def test_a_full_disk_refuses_writes_and_lets_reads_through() -> None:
    bench = Bench().lead()
    bench.scheduler.has_space = False
    bench.submit("write", "SET k 1")
    bench.submit("read", "GET k")
    bench.turn()
    bench.echo()
    assert bench.taken() == [("write", ReplyStatus.DISK_FULL, []), ("read", DONE, [None])]
    bench.scheduler.has_space = True
    bench.submit("later", "SET k 1", origin=B)
    bench.turn()
    bench.acknowledge()
    assert bench.taken() == [("later", DONE, ["+OK"])]


def test_a_group_that_may_not_grow_refuses_what_needs_memory_and_runs_the_rest() -> None:
    bench = Bench().lead()
    bench.submit("before", "SET k 1")
    bench.turn()
    bench.acknowledge()
    bench.service.admission.may_grow = False
    bench.submit("mixed", "SET new 1", "GET k", "DEL k", "GET new")
    bench.turn()
    bench.acknowledge()
    bench.service.admission.may_grow = True
    bench.submit("later", "SET new 1")
    bench.turn()
    bench.acknowledge()
    assert bench.taken() == [
        ("before", DONE, ["+OK"]),
        ("mixed", DONE, [OUT_OF_MEMORY, b"1", 1, None]),
        ("later", DONE, ["+OK"]),
    ]


def test_a_write_in_flight_is_lost_and_the_rest_not_executed_when_leadership_ends() -> None:
    bench = Bench().lead()
    bench.submit("read before", "GET k", origin=B)
    bench.submit("write", "SET k 1")
    bench.submit("read after", "GET k")
    bench.turn()
    bench.submit("second", "SET k 2")
    bench.turn()
    bench.submit("queued", "SET k 3")
    bench.submit("queued read", "GET k", origin=B)
    bench.turn()
    bench.depose()
    assert {name: status for name, status, _ in bench.taken()} == {
        "read before": ReplyStatus.NOT_LEADER,
        "write": ReplyStatus.LOST,
        "read after": ReplyStatus.NOT_LEADER,
        "second": ReplyStatus.LOST,
        "queued": ReplyStatus.NOT_LEADER,
        "queued read": ReplyStatus.NOT_LEADER,
    }
    assert not bench.service.in_flight


def test_a_read_round_ends_with_leadership() -> None:
    bench = Bench().lead()
    bench.submit("a", "GET k")
    bench.turn()
    bench.depose()
    assert bench.taken() == [("a", ReplyStatus.NOT_LEADER, [])]


def test_a_leader_in_transfer_rejects_writes_and_names_itself() -> None:
    bench = Bench().lead()
    bench.node.transfer_leadership(2)
    bench.submit("a", "SET k 1")
    bench.turn()
    [(_, reply)] = bench.answers
    assert (reply.status, reply.leader) == (ReplyStatus.NOT_LEADER, 1)
    assert bench.entry_sizes() == []


def test_a_dropped_proposal_keeps_its_position_in_the_queue() -> None:
    """If it were refused, a large batch would starve behind smaller ones."""
    bench = Bench(uncommitted_bytes_max=150).lead()
    bench.submit("a", "SET k 1")
    bench.turn()
    bench.submit("large", "SET k " + 200 * "2", origin=B)
    bench.turn()
    bench.submit("small", "SET k 3")
    bench.submit("read", "GET k")
    bench.turn()
    assert bench.taken() == []
    assert len(bench.service.in_flight) == 1
    bench.acknowledge()
    assert bench.taken() == [("a", DONE, ["+OK"])]
    bench.acknowledge()
    bench.acknowledge()
    assert bench.taken() == [
        ("large", DONE, ["+OK"]),
        ("small", DONE, ["+OK"]),
        ("read", DONE, [b"3"]),
    ]
    assert not bench.service.in_flight
    assert bench.shared.get(0, Counter.PROPOSALS_DROPPED_TOTAL) == 0


def test_a_proposal_dropped_with_nothing_in_flight_is_refused_and_counted() -> None:
    bench = Bench().lead()
    bench.node.transfer_leadership(2)
    bench.submit("a", "SET k 1")
    bench.submit("b", "GET k")
    bench.turn()
    assert bench.taken() == [("a", ReplyStatus.NOT_LEADER, []), ("b", ReplyStatus.NOT_LEADER, [])]
    assert not bench.service.in_flight
    assert bench.shared.get(0, Counter.PROPOSALS_DROPPED_TOTAL) == 1


def test_reads_above_the_limit_of_the_core_are_refused() -> None:
    bench = Bench(pending_reads_max=1).lead()
    for name in ("a", "b"):
        bench.submit(name, "GET k")
        bench.turn()
    assert bench.taken() == [("b", ReplyStatus.NOT_LEADER, [])]
    bench.echo()
    assert bench.taken() == [("a", DONE, [None])]


# ---- reads -------------------------------------------------------------------------------------


def test_reads_without_writes_share_one_round() -> None:
    bench = Bench().lead()
    bench.submit("a", "GET k")
    bench.submit("b", "GET k", "GET l", origin=B)
    bench.turn()
    assert bench.taken() == []
    bench.echo()
    assert bench.taken() == [("a", DONE, [None]), ("b", DONE, [None, None])]
    assert bench.read_rounds == 1
    assert bench.entry_sizes() == []


def test_reads_ride_on_an_entry_that_is_forming() -> None:
    bench = Bench().lead()
    bench.submit("foreign", "GET k", origin=B)
    bench.submit("write", "SET k 1")
    bench.submit("own", "GET k")
    bench.submit("late foreign", "GET k", origin=B)
    bench.turn()
    bench.acknowledge()
    assert bench.taken() == [
        ("foreign", DONE, [None]),
        ("late foreign", DONE, [None]),
        ("write", DONE, ["+OK"]),
        ("own", DONE, [b"1"]),
    ]
    assert bench.read_rounds == 0


def test_a_read_that_meets_an_entry_in_flight_starts_a_round_of_its_own() -> None:
    # The acknowledgements of that entry may be older than a newer leader.
    bench = Bench().lead()
    bench.submit("write", "SET k 1")
    bench.turn()
    bench.submit("read", "GET k", origin=B)
    bench.turn()
    assert bench.read_rounds == 1
    bench.acknowledge()
    assert [name for name, *_ in bench.taken()] == ["write"]
    bench.echo()
    assert bench.taken() == [("read", DONE, [b"1"])]


def test_a_read_waits_for_a_write_of_its_own_router_that_is_in_flight() -> None:
    # The round is faster than the write: it needs no sync.
    bench = Bench().lead()
    bench.submit("write", "SET k 1")
    bench.turn()
    bench.submit("own", "GET k")
    bench.submit("foreign", "GET k", origin=B)
    bench.turn()
    bench.echo()
    assert bench.taken() == [("foreign", DONE, [None])]
    bench.acknowledge()
    assert bench.taken() == [("write", DONE, ["+OK"]), ("own", DONE, [b"1"])]


def test_a_read_that_waits_for_a_write_does_not_see_the_next_one() -> None:
    bench = Bench().lead()
    bench.submit("first", "SET k 1")
    bench.turn()
    bench.submit("read", "GET k")
    bench.turn()
    bench.submit("second", "SET k 2")
    bench.turn()
    bench.echo()
    bench.acknowledge()
    assert bench.taken() == [
        ("first", DONE, ["+OK"]),
        ("read", DONE, [b"1"]),
        ("second", DONE, ["+OK"]),
    ]


def test_a_read_is_rejected_when_the_write_it_waits_for_is_lost() -> None:
    bench = Bench().lead()
    bench.submit("write", "SET k 1")
    bench.turn()
    bench.submit("read", "GET k")
    bench.turn()
    bench.echo()
    bench.depose()
    assert {name: status for name, status, _ in bench.taken()} == {
        "write": ReplyStatus.LOST,
        "read": ReplyStatus.NOT_LEADER,
    }


def test_the_commit_of_a_later_entry_answers_a_round_that_is_still_open() -> None:
    bench = Bench().lead()
    bench.submit("read", "GET k")
    bench.turn()
    bench.submit("write", "SET k 1")
    bench.turn()
    bench.acknowledge()
    assert bench.taken() == [("read", DONE, [None]), ("write", DONE, ["+OK"])]
    bench.echo()
    assert bench.taken() == []


def test_a_read_between_two_writes_of_its_router_sees_only_the_first() -> None:
    bench = Bench().lead()
    bench.submit("first", "SET k 1")
    bench.submit("read", "GET k")
    bench.submit("second", "SET k 2")
    bench.turn()
    assert bench.entry_sizes() == [1, 1]
    bench.acknowledge()
    assert bench.taken()[1] == ("read", DONE, [b"1"])


def test_rounds_are_bounded_and_what_waits_shares_the_next() -> None:
    bench = Bench().lead()
    for number in range(5):
        bench.submit(str(number), "GET k")
        bench.turn()
    assert bench.read_rounds == 2
    bench.echo()
    assert bench.read_rounds == 3
    bench.echo()
    assert [name for name, *_ in bench.taken()] == ["0", "1", "2", "3", "4"]


def test_reads_of_a_new_leader_wait_for_its_first_commit() -> None:
    bench = Bench()
    bench.node.campaign()
    bench.turn()
    bench._step(MessageKind.VOTE_RESPONSE)
    bench.turn()
    bench.submit("read", "GET k")
    bench.turn()
    bench.echo()
    assert bench.taken() == []
    assert bench.replica.is_leader
    assert not bench.service.is_settled
    bench.acknowledge()
    bench.echo()
    assert bench.taken() == [("read", DONE, [None])]
    assert bench.service.is_settled


def test_reads_hide_expired_keys() -> None:
    bench = Bench().lead()
    bench.submit("write", "SET k 1 PX 500")
    bench.turn()
    bench.acknowledge()
    bench.taken()
    bench.now_seconds += 0.6
    bench.submit("read", "GET k")
    bench.turn()
    bench.echo()
    bench.acknowledge()
    assert bench.taken() == [("read", DONE, [None])]


# ---- expiry ------------------------------------------------------------------------------------


def test_due_keys_are_removed_by_an_entry_without_batches_and_only_then() -> None:
    bench = Bench().lead()
    bench.submit("write", "SET k 1 PX 500")
    bench.turn()
    bench.acknowledge()
    bench.service.expire_due_keys()
    bench.turn()
    assert bench.entry_sizes() == [1]
    bench.now_seconds += 0.6
    for _ in range(3):
        bench.service.expire_due_keys()
        bench.turn()
    assert bench.entry_sizes() == [1, 0]
    assert bench.machine.key_count == 1
    bench.acknowledge()
    assert bench.machine.key_count == 0
    bench.service.expire_due_keys()
    bench.turn()
    assert bench.entry_sizes() == [1, 0]


def test_nothing_is_proposed_for_due_keys_while_writes_carry_the_time_or_on_a_follower() -> None:
    bench = Bench().lead()
    bench.submit("write", "SET k 1 PX 500")
    bench.turn()
    bench.acknowledge()
    bench.now_seconds += 0.6
    bench.submit("next", "SET l 1")
    bench.service.expire_due_keys()
    bench.turn()
    bench.service.expire_due_keys()
    assert bench.entry_sizes() == [1, 1]
    bench.acknowledge()
    assert bench.machine.key_count == 1
    bench.depose()
    bench.service.expire_due_keys()
    assert bench.node.last_index == bench.storage.last_index()


# ---- statistics --------------------------------------------------------------------------------


def test_keys_that_are_read_and_those_that_expire_are_counted_with_their_answers() -> None:
    bench = Bench().lead()
    bench.submit("a", "SET k 1 PX 50", "GET k", "GET none")
    bench.turn()
    bench.acknowledge()
    bench.submit("b", "GET k")
    bench.turn()
    bench.echo()
    assert [name for name, *_ in bench.taken()] == ["a", "b"]
    bench.now_seconds += 1
    bench.service.expire_due_keys()
    bench.turn()
    bench.acknowledge()
    counted = (
        Counter.KEYSPACE_HITS_TOTAL, Counter.KEYSPACE_MISSES_TOTAL, Counter.EXPIRED_KEYS_TOTAL,
    )  # fmt: skip
    assert [bench.shared.get(0, counter) for counter in counted] == [2, 1, 1]


def test_reads_that_span_iterations_see_one_point_in_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    bench = Bench().lead()
    bench.write("SET k v PX 1000")
    bench.machine.slices = slices_late_after(4)  # the stopwatch starts with one reading
    bench.put("many", [[b"STRLEN", b"k"]] * 40, [], sequence=0)
    bench.put("next", [[b"STRLEN", b"k"]], [], sequence=0)
    bench.turn()
    take_reply = bench.take_reply

    def take_later(request: Request, reply: Reply) -> None:
        bench.now_seconds += 10
        take_reply(request, reply)

    monkeypatch.setattr(bench, "take_reply", take_later)
    bench.echo()
    pieces = [(name, reply.start, reply.results, reply.is_last) for name, reply in bench.answers]
    assert pieces == [
        ("many", 0, [1] * 19, False),
        ("many", 19, [1] * 16, False),
        ("many", 35, [1] * 5, True),
        ("next", 0, [1], True),
    ]


def test_small_batches_behind_a_shared_entry_wait_for_it_and_large_ones_do_not() -> None:
    bench = Bench().lead()
    for count, sizes in ((SHARED_COMMANDS_MIN, [1]), (1, [1]), (LARGE_COMMANDS_MIN, [1, 2])):
        bench.submit("a", *["SET k 1"] * count)
        bench.turn()
        assert bench.entry_sizes() == sizes


def test_a_backlog_of_expired_keys_is_removed_without_further_ticks() -> None:
    bench = Bench().lead()
    bench.write(*[f"SET {number} v PX 10" for number in range(200)])
    bench.now_seconds += 1
    bench.service.expire_due_keys()
    for _ in range(5):
        bench.turn()
        bench.acknowledge()
    assert (bench.machine.key_count, len(bench.service.in_flight)) == (0, 0)
