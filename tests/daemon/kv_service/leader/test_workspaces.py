"""Workspaces: a transaction commits only if it has kept its locks since its first read."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from rafter_kv.data.machine.steps import HELD, TOGETHER, TRY_AGAIN
from rafter_kv.data.script_requests import CLOSE, FUNCTION_KIND, KILLED, LOST, SCRIPT_KIND
from rafter_kv.results import OK
from rafterd.kv_service.leader.workspaces import LEASE_MILLISECONDS
from rafterd.multiraft.routing.requests import ReplyStatus
from tests.daemon.script_bench import COORDINATOR, ScriptBench, script
from tests.daemon.service_bench import DONE, B

DECIDE = "RAFTER.DECIDE 7"
HOLD = "RAFTER.HOLD 7 2 1 0"
LEASE_SECONDS = LEASE_MILLISECONDS / 1000


def incremented(options: str = "") -> ScriptBench:
    """Return a leader at which transaction 7 has incremented k from 5 to 6."""
    bench = ScriptBench()
    bench.write(f"SET k 5 {options}")
    bench.open(7, b"k")
    assert bench.call(7, "INCR k") == 6
    return bench


def finish(bench: ScriptBench, *, commits: bool = True) -> None:
    bench.send("finish", [TOGETHER], f"RAFTER.FINISH 7 {commits:d}", origin=COORDINATOR)


def close(bench: ScriptBench) -> None:
    bench.direct("close", [CLOSE, b"7", bench.tokens[7]])


def expire_lease(bench: ScriptBench) -> None:
    bench.wait(1.1 * LEASE_SECONDS)


def reopen(bench: ScriptBench) -> None:
    """Have a late copy of the OPEN reach the next leader."""
    bench.reelect()
    bench.resend("open")
    bench.taken()


each_loss = pytest.mark.parametrize("lose", [ScriptBench.reelect, expire_lease, reopen])


def test_only_commands_on_locked_keys_wait_for_the_commit() -> None:
    bench = incremented()
    bench.send("locked", "INCR k")
    bench.send("free", "INCR other", origin=B)
    assert bench.settle() == {"free": 1}
    bench.prepare(DECIDE)
    assert bench.settle() == {"step": OK, "locked": 7}
    assert bench.service.locked_keys.is_idle
    bench.check_follower()


@pytest.mark.parametrize("keys", [[b"k"], []], ids=["declared", "undeclared"])
@pytest.mark.parametrize("is_proposed", [False, True])
def test_a_call_waits_for_pending_writes_to_its_keys(keys: list[bytes], is_proposed: bool) -> None:
    bench = ScriptBench()
    bench.send("write", "SET k 5")
    if is_proposed:
        bench.turn()
    bench.open(7, *keys)
    bench.begin_call(7, "INCR k")
    assert bench.settle() == {"write": OK, "call": 6}


@pytest.mark.slow
def test_a_call_waits_for_a_running_script_and_gets_keepalives() -> None:
    bench = ScriptBench()
    source = "redis.call('SET', 'k', 5) for _ = 1, 5000 do redis.call('GET', 'other') end"
    bench.send("script", script(source))
    bench.turn()
    bench.open(7, b"k")
    bench.begin_call(7, "INCR k")
    expire_lease(bench)
    assert ("call", DONE, []) in bench.taken()
    assert bench.settle() == {"script": None, "call": 6}


def test_a_repeated_call_never_runs_twice() -> None:
    bench = ScriptBench()
    bench.send("write", "SET k 5")
    bench.open(7, b"k")
    bench.begin_call(7, "INCR k")
    bench.resend("call")
    assert bench.settle() == {"write": OK, "call": 6}
    bench.resend("call")
    assert bench.settle() == {"call": LOST}


@pytest.mark.parametrize("between", [lambda _: None, ScriptBench.turn, ScriptBench.settle])
def test_a_repeated_commit_succeeds_and_is_applied_once(
    between: Callable[[ScriptBench], object],
) -> None:
    bench = incremented()
    bench.prepare(DECIDE)
    between(bench)
    bench.resend("step")
    assert bench.settle() == {"step": OK}
    assert bench.read("GET k") == [b"6"]


def test_a_transaction_does_not_wait_for_further_keys() -> None:
    bench = incremented()
    bench.open(9, b"other")
    assert bench.call(9, "GET k") == HELD
    bench.direct("open", "RAFTER.OPEN 11 0 0 k")
    assert bench.settle() == {"open": HELD}


def test_renewals_keep_a_lease_for_longer_than_others_wait() -> None:
    bench = incremented()
    bench.direct("open", "RAFTER.OPEN 9 1 0 k")
    for _ in range(4):
        bench.wait(0.9 * LEASE_SECONDS)
        bench.direct("renew", "RAFTER.RENEW 7 0")
    assert bench.settle() == {"open": TRY_AGAIN, "renew": OK}


def test_close_cancels_an_open_that_waits() -> None:
    bench = incremented()
    bench.direct("abandoned", "RAFTER.OPEN 9 1 0 k")
    bench.direct("next", "RAFTER.OPEN 11 1 0 k")
    bench.direct("close", "RAFTER.CLOSE 9 0")
    assert bench.settle() == {"abandoned": LOST, "close": LOST}
    close(bench)
    assert bench.service.locked_keys.is_held(11)


def test_an_expired_lease_frees_the_keys_and_discards_the_writes() -> None:
    bench = incremented()
    bench.send("waiting", "INCRBY k 10")
    expire_lease(bench)
    assert bench.settle() == {"waiting": 15}
    assert bench.call(7, "GET k") == LOST


@each_loss
@pytest.mark.parametrize("step", [HOLD, DECIDE])
def test_a_transaction_that_lost_its_locks_cannot_prepare(
    lose: Callable[[ScriptBench], None], step: str
) -> None:
    bench = incremented()
    lose(bench)
    bench.prepare(step)
    assert bench.settle() == {"step": LOST}
    assert not bench.machine.holds
    assert not bench.machine.outcomes


@each_loss
def test_reads_are_not_confirmed_after_their_locks_were_lost(
    lose: Callable[[ScriptBench], None],
) -> None:
    bench = incremented()
    lose(bench)
    close(bench)
    assert bench.settle() == {"close": LOST}


@pytest.mark.parametrize("is_deposed", [False, True])
def test_reads_are_confirmed_by_a_quorum_and_without_an_entry(is_deposed: bool) -> None:
    bench = ScriptBench()
    bench.open(7, b"k")
    bench.call(7, "GET k")
    close(bench)
    bench.turn()
    if is_deposed:
        bench.depose()
    assert bench.settle() == {"close": ReplyStatus.NOT_LEADER if is_deposed else OK}
    assert bench.storage.last_index() == 1


def test_waiting_requests_are_answered_when_the_leadership_is_lost() -> None:
    bench = ScriptBench()
    bench.send("write", "SET k 5")
    bench.open(7, b"k")
    bench.begin_call(7, "GET k")
    bench.direct("open", "RAFTER.OPEN 9 1 0 k")
    bench.depose()
    refused = ReplyStatus.NOT_LEADER
    assert bench.settle() == {"write": refused, "call": LOST, "open": refused}


@pytest.mark.parametrize("step", [HOLD, DECIDE])
def test_a_dropped_prepare_frees_the_keys(step: str) -> None:
    bench = incremented()
    bench.node.transfer_leadership(3)
    bench.prepare(step)
    assert bench.settle() == {"step": ReplyStatus.NOT_LEADER}
    assert bench.service.locked_keys.is_idle


@pytest.mark.parametrize("commits", [False, True])
def test_a_new_leader_locks_the_keys_that_a_prepared_transaction_wrote_or_read(
    commits: bool,
) -> None:
    bench = incremented()
    bench.call(7, "GET other")
    bench.prepare(HOLD)
    bench.settle()
    bench.reelect()
    bench.send("written", "INCR k")
    bench.send("read", "INCR other", origin=B)
    assert bench.settle() == {}
    finish(bench, commits=commits)
    assert bench.settle() == {"finish": OK, "written": 6 + commits, "read": 1}


@pytest.mark.parametrize("has_new_leader", [False, True])
def test_a_key_does_not_expire_between_evaluation_and_commit(has_new_leader: bool) -> None:
    bench = incremented("PX 50")
    bench.write("SET unlocked 1 PX 50")
    bench.wait(0.2)
    bench.write("INCR other")
    assert bench.read("GET unlocked") == [None]
    assert bench.call(7, "PERSIST k") == 1
    bench.prepare(HOLD)
    bench.settle()
    if has_new_leader:
        bench.reelect()
    bench.service.expire_due_keys()
    assert not bench.service.in_flight
    bench.write("INCR other")
    finish(bench)
    bench.settle()
    assert bench.read("GET k") == [b"6"]
    bench.write("INCR other")
    assert bench.machine.next_deadline_ms is None
    bench.check_follower()


def test_a_call_does_not_see_a_key_that_an_entry_in_flight_expires() -> None:
    bench = ScriptBench()
    bench.write("SET k 5 PX 10")
    bench.wait(0.02)
    bench.service.expire_due_keys()
    bench.open(7, b"k")
    bench.begin_call(7, "INCR k")
    assert bench.settle() == {"call": 1}


def test_a_killed_script_can_neither_continue_nor_commit() -> None:
    bench = incremented()
    bench.direct("renew", f"RAFTER.RENEW 7 {SCRIPT_KIND}")
    bench.direct("other", f"RAFTER.KILL {FUNCTION_KIND}")
    bench.direct("kill", f"RAFTER.KILL {SCRIPT_KIND}")
    assert bench.call(7, "GET k") == KILLED
    bench.prepare(DECIDE)
    assert bench.settle() == {"renew": OK, "other": 0, "kill": 1, "step": KILLED}
    finish(bench, commits=False)
    bench.settle()
    assert bench.read("GET k") == [b"5"]


def test_those_that_wait_for_the_locks_of_a_long_script_get_keepalives() -> None:
    bench = incremented()
    bench.send("waiting", "INCR k")
    bench.wait(0.1)
    reports = [("waiting", DONE, []), ("waiting", ReplyStatus.BLOCKED, [[0, 7]])]
    assert bench.taken() == reports
    bench.direct("renew", f"RAFTER.RENEW 7 {SCRIPT_KIND}")
    bench.wait(0.1)
    assert bench.taken() == [("renew", DONE, [OK]), *reports]
