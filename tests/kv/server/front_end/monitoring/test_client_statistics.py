"""What the slots of a connection add to the statistics: names, times, errors."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from rafter_kv.results import Result
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.monitoring.client_statistics import (
    BUCKETS,
    BUCKETS_AT,
    CALLS,
    ERROR_CODES,
    ERRORS_MAX,
    FAILED,
    MICROSECONDS,
    REJECTED,
    ClientStatistics,
    bucket_end,
    bucket_of,
)
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient, request


def slot_of(*commands: tuple[bytes, Result]) -> ReplySlot:
    """Return the slot of commands with their replies; it began at 10 s."""
    slot = ReplySlot(RespConnection(FakeFrontEnd()), len(commands), 0)
    slot.began_seconds = 10.0
    for position, (name, reply) in enumerate(commands):
        slot.note(position, name)
        slot.replies[position] = reply
        slot.has_errors |= type(reply) is str and reply.startswith("-")
    return slot


def test_a_chunk_of_one_kind_and_one_of_many_count_alike() -> None:
    statistics = ClientStatistics()
    statistics.count(slot_of(*[(b"GET", None)] * 5), 10.001)
    statistics.count(slot_of((b"GET", None), (b"SET", "+OK"), (b"GET", b"x")), 10.002)
    get, set_ = statistics.commands[b"GET"], statistics.commands[b"SET"]
    assert (get.calls, set_.calls) == (7, 1)
    assert get.microseconds == pytest.approx(9000, abs=10)
    assert set_.microseconds == pytest.approx(2000, abs=5)
    assert sum(get.times) == 7
    assert statistics.changes == 2


def test_failures_count_as_calls_and_refusals_do_not() -> None:
    statistics = ClientStatistics()
    replies: list[Result] = ["-ERR syntax error", "-CLUSTERDOWN no leader", b"-ERR a value", None]
    statistics.count(slot_of(*((b"GET", reply) for reply in replies)), 10.001)
    row = statistics.commands[b"GET"].row()
    assert (row[CALLS], row[FAILED], row[REJECTED]) == (3, 1, 1)
    assert row[MICROSECONDS] == pytest.approx(3000, abs=5)
    assert sum(row[BUCKETS_AT:]) == 3
    assert statistics.errors == {"ERR": 1, "CLUSTERDOWN": 1}


def test_an_unknown_command_counts_only_as_an_error() -> None:
    statistics = ClientStatistics()
    statistics.count(slot_of((b"", "-ERR unknown"), (b"GET", None), (b"", "-ERR unknown")), 10.0)
    assert statistics.commands.keys() == {b"GET"}
    assert statistics.commands[b"GET"].failed == 0
    assert statistics.errors == {"ERR": 2}


def test_error_texts_of_scripts_neither_become_names_nor_crowd_out_error_codes() -> None:
    statistics = ClientStatistics()
    for number in range(ERRORS_MAX + 5):
        statistics.count(slot_of((b"EVAL", f"-USER{number} is locked")), 10.0)
    statistics.count(slot_of((b"GET", "-CLUSTERDOWN no leader")), 10.0)
    assert statistics.errors == {"OTHER": ERRORS_MAX + 5, "CLUSTERDOWN": 1}
    assert statistics.commands[b"EVAL"].failed == ERRORS_MAX + 5


@pytest.mark.slow
def test_every_error_code_of_the_server_has_a_counter() -> None:
    root = Path(__file__).parents[5]
    sources = [*root.glob("rafter_kv/**/*.py"), *root.glob("rafterd/**/*.py")]
    codes = {code for path in sources for code in re.findall(r'"-([A-Z]{2,}) ', path.read_text())}
    never_sent_to_clients = {"CHANGED", "MACHINE", "RAFTER"}
    assert "ERR" in codes
    assert codes - never_sent_to_clients <= ERROR_CODES
    assert len(ERROR_CODES) < ERRORS_MAX


def test_buckets_follow_each_other_and_end_within_a_quarter() -> None:
    times = [*range(3000), *(1 << power for power in range(12, 28)), (1 << 28) - 1]
    for microseconds in times:
        bucket = bucket_of(microseconds)
        assert microseconds < bucket_end(bucket) <= max(microseconds * 1.25, microseconds + 1)
        assert not bucket or bucket_end(bucket - 1) <= microseconds
    assert bucket_of(-5) == 0
    assert bucket_of(1 << 60) == BUCKETS - 1


def test_a_connection_names_subcommands_and_begins_anew_where_the_protocol_changes() -> None:
    with serving() as server, RawClient(server.port) as client:
        lines = (b"GET a", b"CLIENT ID", b"client nope", b"HELLO 3", b"GET a", b"GET", b"NOPE")
        client.send(b"".join(request(*line.split()) for line in lines))
        for _ in lines:
            client.reply()
        statistics = server.front_end.clients.statistics
        calls = server.call(
            lambda: {name: count.calls for name, count in statistics.commands.items()}
        )
    assert calls == {b"GET": 2, b"CLIENT|ID": 1, b"HELLO": 1}
    assert statistics.commands[b"GET"].rejected == 1
    assert statistics.errors == {"ERR": 3}
    assert (statistics.reads, statistics.writes > 0) == (1, True)
