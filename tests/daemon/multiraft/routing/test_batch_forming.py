"""Which commands travel together."""

from __future__ import annotations

import pytest

from rafter_kv.data.machine.steps import TRANSACTION
from rafter_kv.server.front_end.in_flight.reply_slot import Gather, combine_sum
from rafter_transport.framing import MESSAGE_BYTES
from rafterd.multiraft.routing.batch_forming import (
    BATCH_BYTES_MAX,
    BATCH_COMMANDS_MAX,
    READS_UNWEIGHED_MAX,
    form_batch,
)
from rafterd.multiraft.routing.outbound import Route
from rafterd.multiraft.routing.request_timeout import RequestTimeout
from rafterd.multiraft.routing.router import UNITS_OUTSTANDING_MAX
from rafterd.multiraft.routing.submission import ATOMIC, Submission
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


def test_commands_submitted_together_are_a_batch_of_their_own_however_large() -> None:
    bench = leading()
    slot = bench.submit("SET a 1")
    count = BATCH_COMMANDS_MAX // 2
    gather = Gather(bench.connection.slot(), 0, count + 1, combine_sum, is_write=True)
    parts = [[b"DEL", b"k" * (BATCH_BYTES_MAX // 1024)]] * count
    bench.submit_together(parts, True, gather, 1)
    later = bench.submit("SET b 1", "SET c 1")
    before, together = bench.round()
    assert before.commands == [[b"SET", b"a", b"1"]]
    assert together.commands == parts
    bench.reply(before.request)
    assert slot.replies == ["+OK"]
    assert only(bench.round()).commands == [[b"SET", b"b", b"1"], [b"SET", b"c", b"1"]]
    bench.reply(together.request, results=[1] * count)
    assert gather.replies == [None, *[1] * count]
    assert is_open(later)


def test_more_batches_are_in_flight_while_there_are_transactions() -> None:
    bench = leading()
    slots = [bench.connection.slot() for _ in range(UNITS_OUTSTANDING_MAX + 5)]
    for slot in slots:
        bench.submit_together([[b"SET", b"a", b"1"]], True, slot)
    sent = bench.round()
    assert numbers(sent) == [*range(1, UNITS_OUTSTANDING_MAX + 1)]
    for each in sent:
        bench.reply(each.request)
    assert len(bench.round()) == 5


def test_a_batch_acknowledges_the_results_that_have_come_back() -> None:
    bench = leading()
    bench.send("SET k 1")
    bench.send("SET k 2")
    first, second = bench.taken()
    bench.reply(first.request)
    bench.send("SET k 3")
    third = only(bench.taken())
    bench.reply(second.request)
    bench.reply(third.request)
    bench.send("SET k 4")
    fourth = only(bench.taken())
    acknowledged = [s.request.batch.acknowledged_below for s in (first, second, third, fourth)]
    assert acknowledged == [1, 1, 2, 4]


def test_read_only_batches_use_no_sequence_number() -> None:
    bench = leading()
    bench.send("GET a", connection=FakeConnection())
    bench.send("SET a 1")
    read, write = bench.taken()
    assert read.request.is_read
    assert numbers([read, write]) == [0, 1]


@pytest.mark.parametrize(
    ("before", "size", "expected"),
    [
        (0, 1, [1 + 3, 1 + 3, 1]),  # at least one whole
        (0, 7, [1 + 3, 1 + 3 + 1]),
        (0, 8, [2 * (1 + 3), 1]),
        (2, 3, [2, 1 + 3, 1 + 3, 1]),
    ],
)
def test_a_batch_boundary_never_divides_a_small_transaction(
    before: int, size: int, expected: list[int]
) -> None:
    transaction = [[TRANSACTION, b"3"], *[[b"INCR", b"a"]] * 3]
    route = Route(GROUP, (1,), 1, 7, RequestTimeout(1.0, lambda: 0.0))
    slot = FakeConnection().slot()
    for position in range(before):
        route.queue.add([b"INCR", b"b"], True, slot, position)
    for _ in range(2):
        route.queue.append(Submission([*transaction], True, slot, 0, ATOMIC))
    route.queue.add([b"INCR", b"c"], True, slot, 0)
    sizes = []
    while route.queue.count:
        sizes.append(form_batch(route, 1, size).count)
    assert sizes == expected


def test_a_cut_by_size_divides_no_small_transaction() -> None:
    large = [b"SET", b"a", b"x" * (MESSAGE_BYTES * 2 // 3)]
    bench = RouterBench(batches_max=1)
    bench.lead(2, 5)
    slot = bench.connection.slot(7)
    bench.router.submit(GROUP, large, True, slot, 0)
    bench.submit_together([[TRANSACTION, b"3"], large, *[[b"INCR", b"a"]] * 2], True, slot, 1)
    for position in (5, 6):
        bench.router.submit(GROUP, large, True, slot, position)
    assert [len(sent.commands) for sent in bench.round()] == [1, 5, 1]


def test_a_batch_is_cut_at_the_number_of_commands() -> None:
    bench = leading()
    slot = bench.connection.slot(BATCH_COMMANDS_MAX + 3)
    for position in range(BATCH_COMMANDS_MAX + 3):
        bench.router.submit(GROUP, [b"GET", b"%d" % position], False, slot, position)
    first, second = bench.round()
    assert [len(s.commands) for s in (first, second)] == [BATCH_COMMANDS_MAX, 3]
    assert second.commands[0] == [b"GET", b"%d" % BATCH_COMMANDS_MAX]


def test_a_batch_is_cut_at_the_bytes_of_its_reads_if_they_are_many() -> None:
    bench = leading()
    count = 2 * READS_UNWEIGHED_MAX
    slot = bench.connection.slot(count)
    for position in range(count):
        key = b"k" * (BATCH_BYTES_MAX // READS_UNWEIGHED_MAX)
        bench.router.submit(GROUP, [b"GET", key], False, slot, position)
    sent = bench.round()
    assert len(sent) == 2
    assert all(len(s.commands) <= READS_UNWEIGHED_MAX for s in sent)


def loading(*commands: list[bytes]) -> RouterBench:
    """Return a router with one batch in flight at most, and these commands in its queue."""
    bench = RouterBench(batches_max=1)
    bench.lead(2, 5)
    slot = bench.connection.slot(len(commands))
    for position, command in enumerate(commands):
        bench.router.submit(GROUP, [*command], command[0] != b"GET", slot, position)
    return bench


QUARTER = [b"SET", b"k", bytes(MESSAGE_BYTES // 4)]


@pytest.mark.parametrize("turn", [[QUARTER], [[b"GET", b"k"], QUARTER]], ids=["writes", "mixed"])
def test_long_writes_leave_in_parts_that_together_count_as_one_batch(
    turn: list[list[bytes]],
) -> None:
    bench = loading(*turn * 40)
    sent = bench.round()
    assert [len(s.commands) for s in sent] == [4 * len(turn)] * (BATCH_BYTES_MAX // MESSAGE_BYTES)
    bench.reply(sent[0].request)
    assert len(only(bench.round()).commands) == 4 * len(turn)


def test_the_rest_of_a_batch_leaves_with_its_parts() -> None:
    assert [len(s.commands) for s in loading(*[QUARTER] * 9).round()] == [4, 4, 1]


def test_a_full_batch_of_short_commands_stays_whole() -> None:
    bench = loading(*[[b"SET", b"key:0000001", bytes(64)]] * 2 * BATCH_COMMANDS_MAX)
    assert len(only(bench.round()).commands) == BATCH_COMMANDS_MAX


def test_parts_are_not_sent_again_while_a_narrow_link_delivers_those_before_them() -> None:
    bench = loading(*[QUARTER] * 16)
    *arriving, lost = bench.round()
    for part in arriving:
        assert not bench.tick(TIMEOUT_SECONDS / 5)
        bench.reply(part.request)
    assert only(bench.tick(TIMEOUT_SECONDS / 3)).names == lost.names


def test_a_command_above_the_limit_travels_alone() -> None:
    bench = leading()
    slot = bench.connection.slot(2)
    for position in range(2):
        large = b"v" * (BATCH_BYTES_MAX + 1)
        bench.router.submit(GROUP, [b"SET", b"k", large], True, slot, position)
    assert [len(s.commands) for s in bench.round()] == [1, 1]


@pytest.mark.parametrize("last", [b"short", bytes(1 << 20)], ids=len)
def test_a_long_unit_is_packed_in_several_rounds_and_keeps_its_place(last: bytes) -> None:
    bench = leading()
    part = [b"SADD", b"k", *[b"%d" % number for number in range(254)]]
    parts = [*[part] * 200, [b"SADD", b"k", last]]
    gather = Gather(bench.connection.slot(), 0, len(parts), combine_sum, is_write=True)
    bench.submit_together(parts, True, gather)
    bench.submit("SET b 1")
    ticket = bench.router.newest_ticket
    for _ in range(5):
        bench.router.form_batches()
    assert bench.router.newest_ticket == ticket
    assert [each.commands for each in bench.round()] == [parts, [[b"SET", b"b", b"1"]]]
