"""A key or hash field that anyone has seen expired never comes back."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_kv.data.machine.steps import HELD
from rafter_kv.data.script_requests import CALL, CLOSE
from rafter_kv.results import OK
from rafterd.counters import Counter
from rafterd.kv_service.leader.read_barrier import NOT_FINAL, WAITING_MAX
from rafterd.multiraft.routing.requests import ReplyStatus
from tests.daemon.script_bench import NOW_MS, Command, ScriptBench, script
from tests.daemon.service_bench import DONE, B

RENEWALS = ("PEXPIRE k 9000", "HPEXPIRE h 9000 FIELDS 1 f")
LONG_RENEWAL = """
redis.call('PEXPIRE', 'k', 9000) redis.call('HPEXPIRE', 'h', 9000, 'FIELDS', 1, 'f')
for _ = 1, 5000 do redis.call('GET', 'other') end
"""
each_read = pytest.mark.parametrize(
    ("read", "present", "absent"),
    [
        ("GET k", b"v", None),
        ("EXISTS other k", 1, 0),
        ("HGET h f", b"v", None),
        ("HLEN h", 2, 1),
        ("KEYS k", [b"k"], []),
        (script("return redis.call('GET', 'k')", b"EVAL_RO"), b"v", None),
    ],
)


@pytest.fixture
def bench() -> ScriptBench:
    """Return a leader whose key k and field f expire in 100 ms."""
    bench = ScriptBench()
    bench.write("SET k v PX 100", "HSET h f v g v", "HPEXPIRE h 100 FIELDS 1 f")
    return bench


def confirm(bench: ScriptBench, read: Command, name: str = "read") -> None:
    """Submit a read and confirm the leadership, but commit nothing."""
    bench.send(name, read, origin=B, sequence=0)
    bench.turn()
    bench.echo()


@pytest.mark.slow
@each_read
@pytest.mark.parametrize("is_disk_full", [False, True])
def test_a_read_waits_for_a_renewal_in_flight(
    bench: ScriptBench, read: Command, present: Any, absent: Any, is_disk_full: bool
) -> None:
    bench.send("renew", *RENEWALS)
    bench.turn()
    bench.scheduler.has_space = not is_disk_full
    bench.wait(0.2)
    confirm(bench, read)
    assert bench.settle() == {"renew": [1], "read": present}


@pytest.mark.slow
@each_read
def test_a_read_waits_for_a_renewal_in_a_running_script(
    bench: ScriptBench, read: Command, present: Any, absent: Any
) -> None:
    bench.send("renew", script(LONG_RENEWAL))
    bench.turn()
    assert bench.scripts.is_evaluating
    bench.wait(0.2)
    confirm(bench, read)
    assert bench.settle()["read"] == present


@each_read
def test_an_expiration_is_committed_before_it_is_reported(
    bench: ScriptBench, read: Command, present: Any, absent: Any
) -> None:
    bench.wait(0.2)
    confirm(bench, read)
    assert bench.taken() == []
    assert bench.settle() == {"read": absent}
    assert bench.machine.timestamp_ms >= NOW_MS + 100


def test_reads_of_other_keys_need_no_entry(bench: ScriptBench) -> None:
    bench.wait(0.2)
    confirm(bench, "GET other")
    assert bench.taken() == [("read", DONE, [None])]
    assert not bench.service.in_flight


def test_a_delayed_read_counts_its_hits_and_misses_once(bench: ScriptBench) -> None:
    counters = bench.service._counters
    counters[Counter.KEYSPACE_HITS_TOTAL] = counters[Counter.KEYSPACE_MISSES_TOTAL] = 0
    bench.wait(0.2)
    assert bench.read("GET k", "HGET h g") == [None, b"v"]
    assert counters[Counter.KEYSPACE_HITS_TOTAL] == counters[Counter.KEYSPACE_MISSES_TOTAL] == 1


def test_later_requests_of_a_router_do_not_overtake_a_delayed_read(bench: ScriptBench) -> None:
    bench.send("earlier", "SET other 1")
    bench.turn()
    bench.wait(0.2)
    confirm(bench, "GET k")
    confirm(bench, "GET other", "next")
    bench.send("write", "MSET k new other 2", origin=B)
    expected = [("earlier", OK), ("read", None), ("next", b"1"), ("write", OK)]
    assert [*bench.settle().items()] == expected


@each_read
def test_a_full_disk_fails_only_the_reads_that_would_report_an_expiration(
    bench: ScriptBench, read: Command, present: Any, absent: Any
) -> None:
    bench.scheduler.has_space = False
    bench.wait(0.2)
    bench.send("read", "GET other", read, "DBSIZE", origin=B, sequence=0)
    bench.turn()
    bench.echo()
    assert bench.taken() == [("read", DONE, [None, NOT_FINAL, 2])]
    bench.scheduler.has_space = True
    confirm(bench, read)
    assert bench.settle() == {"read": absent}


def test_a_deposed_leader_refuses_delayed_reads(bench: ScriptBench) -> None:
    bench.wait(0.2)
    confirm(bench, "GET k")
    bench.depose()
    assert bench.settle() == {"read": ReplyStatus.NOT_LEADER}


@pytest.mark.slow
def test_delayed_reads_are_bounded(bench: ScriptBench) -> None:
    bench.wait(0.2)
    for _ in range(WAITING_MAX):
        bench.send("read", "GET k", origin=B, sequence=0)
    confirm(bench, "GET k")
    assert {status for _, status, _ in bench.taken()} == {ReplyStatus.NOT_LEADER}


@pytest.mark.parametrize("renewal", RENEWALS)
def test_a_transaction_restarts_if_an_undeclared_key_has_expired_since_its_timestamp(
    bench: ScriptBench, renewal: str
) -> None:
    bench.open(7, b"other")
    bench.wait(0.2)
    assert bench.read("GET k", "HGET h f") == [None, None]
    assert bench.call(7, renewal) == HELD


def test_a_transaction_restarts_if_it_reaches_a_group_after_its_key_has_expired(
    bench: ScriptBench,
) -> None:
    bench.open(9, b"other")  # delays the removal
    bench.wait(0.2)
    assert bench.read("GET k") == [None]
    bench.open(7, b"k")
    assert bench.call(7, "PERSIST k") == HELD


def test_a_transaction_restarts_if_earlier_requests_set_its_key_and_saw_it_expire(
    bench: ScriptBench,
) -> None:
    bench.send("set", "SET new v PX 100")
    bench.turn()
    bench.send("write", "SET other 1")
    bench.send("read", "GET new", sequence=0)
    bench.open(7, b"new")
    bench.wait(0.2)
    bench.begin_call(7, "PERSIST new")
    assert bench.settle() == {"set": OK, "write": OK, "read": None, "call": HELD}


def test_the_timestamp_of_a_transaction_follows_earlier_reads_of_its_keys(
    bench: ScriptBench,
) -> None:
    bench.send("write", "SET other 1")
    bench.send("read", "GET k", sequence=0)
    bench.direct("open", "RAFTER.OPEN 7 0 0 k")
    bench.resend("open")
    bench.wait(0.2)
    results = bench.settle()
    assert results["read"] is None
    assert results["open"][1] >= NOW_MS + 100


def test_a_read_only_transaction_commits_the_expirations_that_it_saw(bench: ScriptBench) -> None:
    bench.wait(0.2)
    bench.open(7, b"k")
    header = [CALL, b"7", bench.tokens[7], b"0", b"%d" % (NOW_MS + 200), b"0"]
    bench.direct("call", header, "GET k")
    [(_, _, [(token, _), value])] = bench.taken()
    assert value is None
    bench.direct("close", [CLOSE, b"7", b"%d" % token])
    assert bench.settle() == {"close": OK}
    assert bench.machine.timestamp_ms >= NOW_MS + 100
