"""Scripts at the leader: each sees exactly the writes that precede its entry."""

from __future__ import annotations

import pytest

from rafter_core import MessageKind
from rafter_kv.data.script_requests import CROSS_GROUP, FUNCTION_KIND, RUN, SCRIPT_KIND
from rafter_kv.results import OK
from rafterd.kv_service.leader.script_service import BATCHES_MAX
from rafterd.kv_service.router_errors import UNKNOWN_OUTCOME
from rafterd.multiraft.routing.group_service import ENTRY_BYTES_MAX
from rafterd.multiraft.routing.requests import ReplyStatus
from tests.daemon.router_bench import is_open, leading, only
from tests.daemon.script_bench import (
    COUNT,
    COUNTING,
    NOW_MS,
    PAUSING,
    SLOW_COUNT,
    ScriptBench,
    evaluating,
    script,
)
from tests.daemon.service_bench import DONE, B

ENDLESS = script("redis.call('SET', 'k', 100) while true do end")
LARGE = script(f"return redis.call('SET', 'large', string.rep('x', {ENTRY_BYTES_MAX + 1}))")
NOT_LEADER = ReplyStatus.NOT_LEADER


def test_queued_scripts_and_commands_see_each_other_and_share_an_entry() -> None:
    bench = ScriptBench()
    bench.send("a", COUNT)
    bench.send("b", "INCRBY k 10", origin=B)
    bench.send("c", COUNT)
    bench.turn()
    assert (bench.entry_sizes(), bench.taken()) == ([3], [])
    assert bench.machine.lookup(([[b"GET", b"k"]], 0)) == [None]
    assert bench.settle() == {"a": 1, "b": 11, "c": 12}
    bench.check_follower()


@pytest.mark.slow
def test_an_evaluation_cannot_begin_during_another_or_without_a_script() -> None:
    bench = ScriptBench()
    with pytest.raises(AssertionError, match="without a script"):
        bench.scripts.evaluate([], NOW_MS)
    bench.send("a", SLOW_COUNT)
    bench.turn()
    with pytest.raises(AssertionError, match="during another"):
        bench.scripts.evaluate(bench.service.pending_requests(), NOW_MS)
    assert bench.settle() == {"a": 1}


def test_a_script_waits_for_the_entries_in_flight() -> None:
    bench = ScriptBench()
    bench.send("a", "SET k 10")
    bench.turn()
    bench.send("b", COUNT, origin=B)
    assert bench.settle() == {"a": OK, "b": 11}


def test_scripts_beyond_one_evaluation_see_its_effects() -> None:
    bench = ScriptBench()
    numbers = range(1, BATCHES_MAX + 3)
    for number in numbers:
        bench.send(str(number), COUNT, origin=(number, 0))
    assert bench.settle() == {str(number): number for number in numbers}


@pytest.mark.parametrize("command", [COUNT, "INCR k"], ids=["script", "command"])
def test_duplicates_and_gaps_never_reach_the_overlay(command: str | list[bytes]) -> None:
    bench = ScriptBench()
    bench.send("applied", command)
    bench.settle()
    bench.send("first", COUNT, origin=B)
    bench.resend("applied")
    bench.send("gap", command, sequence=3)
    bench.send("new", command, sequence=2)
    bench.send("copy", command, sequence=2)
    bench.send("last", COUNT, origin=B)
    gap = ReplyStatus.GAP
    assert bench.settle() == {"first": 2, "applied": 1, "gap": gap, "new": 3, "copy": 3, "last": 4}
    bench.check_follower()


@pytest.mark.slow
def test_a_script_that_is_resent_during_its_evaluation_runs_once() -> None:
    bench = evaluating(SLOW_COUNT)
    bench.send("next", COUNT, origin=B)
    bench.resend("long")
    assert bench.settle() == {"long": 1, "next": 2}
    assert bench.read("GET k") == [b"2"]


def test_a_dropped_proposal_takes_along_the_batches_that_saw_its_writes() -> None:
    bench = ScriptBench()
    bench.send("a", COUNT)
    bench.send("read", "GET k", sequence=0)  # ends the first entry
    bench.send("b", COUNT)
    bench.node.transfer_leadership(3)
    bench.replica.advance()
    assert bench.taken() == [(name, NOT_LEADER, []) for name in ("a", "read", "b")]
    assert bench.service.pending_writes() == []


def test_effects_that_wait_for_room_in_the_log_keep_their_place() -> None:
    bench = ScriptBench(uncommitted_bytes_max=100)
    bench.send("a", COUNT)
    bench.send("read", "GET k", sequence=0)
    bench.send("b", COUNT)
    bench.turn()
    assert bench.entry_sizes() == [1]
    bench.send("c", "INCR k", origin=B)
    assert bench.settle() == {"a": 1, "read": b"1", "b": 2, "c": 3}


def test_an_evaluation_ends_with_the_leadership_and_leaves_nothing() -> None:
    bench = evaluating(ENDLESS)
    bench.reelect()
    assert not bench.environment.running
    bench.send("next", COUNT, origin=B)
    assert bench.settle() == {"long": NOT_LEADER, "next": 1}


def test_large_effects_are_proposed_in_pieces_before_any_later_write() -> None:
    bench = ScriptBench()
    bench.send("a", LARGE)
    bench.send("b", script("return redis.call('APPEND', 'large', 'x')"), origin=B)
    assert bench.settle() == {"a": OK, "b": ENTRY_BYTES_MAX + 2}
    assert len(bench.entry_sizes()) > 2
    bench.check_follower()


@pytest.mark.slow
def test_a_key_does_not_expire_between_evaluation_and_commit() -> None:
    bench = ScriptBench()
    bench.write("SET k 5 PX 50")
    bench.send("a", script(PAUSING + "redis.call('INCR', 'k') return redis.call('PERSIST', 'k')"))
    bench.turn()
    assert bench.scripts.is_evaluating
    bench.wait(0.2)
    bench.service.expire_due_keys()
    assert bench.settle() == {"a": 1}
    assert bench.read("GET k") == [b"6"]
    bench.check_follower()


def test_scripts_see_the_clock_of_commands_when_the_group_time_is_ahead() -> None:
    bench, until = ScriptBench(log_ms=NOW_MS + 3_600_000), NOW_MS + 60_000
    bench.send("a", script(f"return redis.call('SET', 'a', 1, 'PXAT', {until})"))
    bench.send("b", f"SET b 1 PXAT {until}")
    bench.send("c", script("return {redis.call('TIME')[1], redis.call('PEXPIRETIME', 'b')}"))
    assert bench.settle()["c"] == [b"%d" % (NOW_MS // 1000), until]
    assert bench.read("PEXPIRETIME a", "PEXPIRETIME b", "PTTL a") == [until, until, 60_000]


def test_kill_stops_only_a_long_script_of_its_kind_and_undoes_its_writes() -> None:
    bench = evaluating(ENDLESS)
    bench.send("next", COUNT)
    bench.direct("early", f"RAFTER.KILL {SCRIPT_KIND}")
    bench.wait(0.2)
    bench.direct("other", f"RAFTER.KILL {FUNCTION_KIND}")
    bench.direct("kill", f"RAFTER.KILL {SCRIPT_KIND}")
    answers = bench.settle()
    assert answers.pop("long").startswith("-ERR Script killed by user")
    assert answers == {"early": 0, "other": 0, "kill": 1, "next": 1}


@pytest.mark.slow
def test_a_long_script_and_the_requests_behind_it_get_keepalives_until_it_ends() -> None:
    bench = evaluating(SLOW_COUNT)
    bench.send("read", "GET k", sequence=0)
    for _ in range(2):
        bench.wait(0.1)
        assert not any(reply.is_last for _, reply in bench.answers)
        assert bench.taken() == [("long", DONE, []), ("read", DONE, [])]
    assert bench.settle() == {"long": 1, "read": b"1"}
    bench.wait(0.1)
    assert (bench.taken(), bench.scheduler.timers) == ([], [])


def test_a_script_that_reaches_a_locked_key_changes_nothing() -> None:
    bench = ScriptBench()
    bench.open(7, b"k")
    bench.send("a", script("redis.call('SET', 'free', 1) " + COUNTING))
    assert bench.settle() == {"a": CROSS_GROUP}
    assert bench.read("GET free") == [None]


def test_a_read_only_script_that_outlasts_the_leadership_does_not_read_prepared_keys() -> None:
    bench = ScriptBench()
    bench.open(7, b"k")
    bench.call(7, "SET k 1")
    bench.prepare("RAFTER.HOLD 7 2 1 0")
    bench.settle()
    bench.send("a", script(PAUSING + "return redis.call('GET', 'k')", b"EVAL_RO"), sequence=0)
    bench.turn()
    (heartbeat,) = bench._taken(MessageKind.HEARTBEAT)
    bench._step(MessageKind.HEARTBEAT_RESPONSE, context=heartbeat.context)
    bench.node.storage_done(bench.replica.take_ready())
    assert bench.environment.running
    bench.depose()
    assert bench.settle() == {"a": CROSS_GROUP}


@pytest.mark.parametrize(
    ("command", "second", "is_given_up"),
    [
        ("RAFTER.RUN user EVAL x 0", 3, True),
        ("RAFTER.RUN user EVAL x 0", 2, False),
        ("INCR k", 3, False),
    ],
)
def test_a_router_gives_up_a_script_when_a_second_leader_is_lost_with_it(
    command: str, second: int, is_given_up: bool
) -> None:
    bench = leading(2, 5)
    slot = bench.send(command)
    bench.taken()
    bench.lead(second, 6)
    bench.router.link_changed(2, 0, False)
    assert only(bench.taken()).to == (second, 0)
    bench.router.link_changed(second, 0, False)
    if is_given_up:
        assert (slot.replies, bench.tick()) == ([UNKNOWN_OUTCOME], [])
    else:
        assert is_open(slot)


def test_read_only_calls_at_one_time_see_the_library_that_was_loaded_between_them() -> None:
    bench = ScriptBench()
    source = b"""#!lua name=lib
        redis.register_function{%b='f', callback=function() return %d end, flags={'no-writes'}}"""
    call = [RUN, b"", b"FCALL_RO", b"f", b"0"]
    for version, option in enumerate((b"function_name", b"FUNCTION_NAME")):
        load = [RUN, b"", b"FUNCTION|LOAD", b"LOAD", b"REPLACE", source % (option, version)]
        bench.send("load", load)
        assert bench.settle() == {"load": b"lib"}
        bench.send("call", call, call, sequence=0)
        assert bench.settle() == {"call": version}
