"""The leader checks a long transaction in slices, with the effect of checking it at once."""

from __future__ import annotations

import pytest

from rafter_core.long_bytes import chunks_of
from rafter_core.sessions.batch import Batch, pack_commands
from rafter_kv.costs import CHECKS_PER_PAGE
from rafter_kv.data.machine.batch_rules import refuse_all
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.script_requests import KILL, OPEN, READ_INDEX, RENEW, SCRIPT_KIND
from rafter_kv.results import OK
from rafterd.kv_service.leader import write_checks
from rafterd.multiraft.routing.batch_forming import BATCH_COMMANDS_MAX
from rafterd.multiraft.routing.requests import ReplyStatus
from tests.daemon.script_bench import ScriptBench, script

COUNT = (write_checks.SLICES_AT_ONCE + 2) * CHECKS_PER_PAGE // 3
OTHER = (3, 0)


def checking(last: str | list[bytes] = "GET n") -> ScriptBench:
    bench = ScriptBench()
    bench.send("long", [TOGETHER], *["INCR n"] * COUNT, last)
    assert bench.replica.is_busy
    assert not bench.service.pending_writes()
    return bench


@pytest.mark.slow
def test_later_requests_keep_their_order() -> None:
    bench = checking()
    bench.send("write", "INCR n")
    bench.send("read", "GET n", sequence=0)
    assert bench.settle() == {
        "long": b"%d" % COUNT,
        "write": COUNT + 1,
        "read": b"%d" % (COUNT + 1),
    }
    bench.check_follower()


@pytest.mark.slow
def test_the_results_of_a_long_transaction_are_sent_in_pages() -> None:
    bench = checking()
    bench.run()
    pages = [reply.results for _, reply in bench.answers if reply.results]
    assert max(map(len, pages)) == BATCH_COMMANDS_MAX
    assert [each for page in pages for each in page][1:-1] == [*range(1, COUNT + 1)]


@pytest.mark.slow
def test_a_second_long_transaction_waits_for_its_own_check() -> None:
    bench = checking()
    bench.send("second", [TOGETHER], *["INCR n"] * COUNT, "GET n")
    bench.send("write", "INCR n")
    assert bench.settle()["write"] == 2 * COUNT + 1


@pytest.mark.slow
def test_a_script_at_the_end_is_evaluated() -> None:
    bench = checking(script("return redis.call('INCR', 'n')"))
    assert bench.settle() == {"long": COUNT + 1}
    bench.check_follower()


@pytest.mark.slow
def test_a_command_at_the_end_refuses_all() -> None:
    bench = ScriptBench()
    bench.service.admission.claims.claim = lambda _: 1 << 20
    bench.send("long", [TOGETHER], *["INCR n"] * 3 * COUNT, "SETRANGE big 9000000 x")
    assert bench.replica.is_busy
    assert "OOM" in bench.settle()["long"]
    assert bench.read("GET n") == [None]
    bench.check_follower()


@pytest.mark.slow
def test_a_write_waits_for_a_check_that_outlasts_the_timeout() -> None:
    bench = checking()
    bench.send("write", "INCR n", origin=OTHER)
    for _ in bench.replica.continue_work():
        bench.now_seconds += 5
    assert bench.settle() == {"long": b"%d" % COUNT, "write": COUNT + 1}


def test_routers_hear_of_requests_while_their_check_waits_for_other_work() -> None:
    bench = checking()
    bench.send("write", "INCR n", origin=OTHER)
    bench.direct("open", [OPEN, b"7", b"0", b"0", b"other"])
    bench.direct("index", [READ_INDEX, b"1"])  # its router repeats it as an ordinary read
    bench.service.keep_time()
    assert [(name, reply.is_last) for name, reply in bench.answers] == [
        ("long", False),
        ("write", False),
        ("open", False),
    ]


def test_renewals_and_kills_do_not_wait_for_a_check() -> None:
    bench = ScriptBench()
    bench.open(7, b"other")
    bench.send("long", [TOGETHER], *["INCR n"] * COUNT)
    assert bench.replica.is_busy
    bench.direct("renew", [RENEW, b"7", b"0"])
    bench.direct("kill", [KILL, b"%d" % SCRIPT_KIND])
    assert {name: reply.results for name, reply in bench.answers} == {"renew": [OK], "kill": [0]}


def test_nothing_is_executed_after_the_leadership_is_lost() -> None:
    bench = checking()
    bench.send("write", "INCR n", origin=OTHER)
    bench.service.leadership_lost()
    bench.reelect()
    assert bench.settle() == dict.fromkeys(("long", "write"), ReplyStatus.NOT_LEADER)
    assert bench.read("GET n") == [None]


@pytest.mark.parametrize("count", [3, CHECKS_PER_PAGE + 1, 2 * CHECKS_PER_PAGE])
def test_refusals_have_the_usual_bytes_however_many(count: int) -> None:
    batch = refuse_all(Batch(1, 1, 1, 1, [[b"DEL", b"k"]] * count), "-ERR no")
    assert b"".join(chunks_of(batch.blob)) == pack_commands(batch.commands)
    assert len(batch.commands) == count
