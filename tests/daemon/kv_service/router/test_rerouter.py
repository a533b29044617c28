from pathlib import Path
from typing import Any

import pytest

from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.front_end.monitoring.wait_survey import WaitSurvey
from rafter_kv.server.front_end.overload.control import ABANDONED
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_kv.slot_table import MOVED, initial_table
from rafterd.kv_service.router.rerouter import Rerouter
from rafterd.multiraft.routing.requests import Reply, ReplyStatus
from tests.daemon.fakes import FakeConnection
from tests.daemon.router_bench import TIMEOUT_SECONDS, Sent, leading, only
from tests.daemon.slot_migration.kit import LOWER, UPPER, Shard, on_shard

BOTH = "return{redis.call('incr','a'),redis.call('incr','b')}"
LIBRARY = "#!lua name=l\nredis.register_function('f',function(k)return redis.call('incr',k[1])end)"
MANY = " ".join(f"k{number} k{number}" for number in range(400))
PIPELINES: dict[str, Any] = {
    "single keys": "APPEND a 1,GET a,APPEND b 2,APPEND a 3,GET b,GET a,OBJECT ENCODING a",
    "several keys": "SET a 1,MSET a 2 b 3,INCR a,MGET a b,RENAME a c,GET c,DEL a b c,EXISTS a b",
    "transactions": "INCR a,MULTI,INCR a,INCR b,EXEC,MULTI,INCR a,EXEC,MULTI,MGET a b,EXEC,INCR b",
    "scripts": f"INCR a;EVAL {BOTH} 0;EVAL {BOTH} 1 a;GET b;MULTI;EVAL {BOTH} 0;EXEC".split(";"),
    "script cache": "SCRIPT LOAD return(1),EVALSHA 930269f31393d0be681588b6ab08dccee7d6bb67 1 a",
    "functions": [["FUNCTION", "LOAD", LIBRARY], "FCALL f 1 a", "FCALL f 1 b", "FUNCTION FLUSH"],
    "reading functions": "SELECT 1,FUNCTION LIST,FUNCTION STATS,SCRIPT EXISTS a,SCRIPT FLUSH",
    "databases": "SELECT 2,SET a 1,SET b 2,SWAPDB 2 3,SET a 3,MGET a b,SELECT 3,MGET a b",
    "flush": "FLUSHALL,SET a 1,DBSIZE",
    "counting": "DBSIZE",
    "counting in a transaction": "SELECT 1,MULTI,SET a 1,SET b 1,DBSIZE,FLUSHDB,EXEC,GET a",
    "watch": "WATCH a b,MULTI,INCR a,INCR b,EXEC",
    "large commands": f"SADD a {MANY},MSET {MANY},MGET {MANY},SCARD a",
    "sort": "ZADD a 1 1,SET b1 x,SORT a GET b*,SORT_RO a",
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PIPELINES)
def test_a_pipeline_caught_by_a_split_or_a_merge_gets_its_usual_replies(
    tmp_path: Path, name: str
) -> None:
    lines = PIPELINES[name].split(",") if isinstance(PIPELINES[name], str) else PIPELINES[name]

    async def test(shard: Shard) -> None:
        reset, router = ("FLUSHALL", "SCRIPT FLUSH", "MSET e 1 f 1"), shard.host.router
        await shard.ask(*reset)
        expected = await shard.ask(*lines)
        assert not any(isinstance(reply, Exception) for reply in expected)
        for slots, target in [(LOWER, 2), (UPPER, 1), (LOWER[:5000], 1)]:
            await shard.ask(*reset)
            migration, epoch = shard.plan(slots, target), router.epoch
            await shard.until(migration, lambda: router.newer_table)
            router.newer_table = None  # as in a shard that has not driven the migration
            await shard.finish(migration)
            assert router.epoch == epoch
            assert await shard.ask(*lines) == expected
            assert router.epoch == migration.number

    on_shard(tmp_path, test)


def test_nothing_reaches_the_new_owner_before_the_old_one_has_answered_all() -> None:
    bench, table = leading(), initial_table(1).with_moved(1, UPPER, 2)
    bench.shared.set_route(2, 3, 1)
    rerouter = Rerouter(bench.router, initial_table(1))

    def advance() -> list[Sent]:
        rerouter.advance()
        return bench.round()

    def answer(sent: Sent, *results: object) -> None:
        ticket, status = sent.request.ticket, ReplyStatus.DONE
        bench.router.receive_reply(
            Reply(ticket, 1, status, 0, [*results], True, 2, 5, table.pack())
        )

    slot = bench.send("SET b 1", "SET a 1")
    bench.send("GET a")
    first, second = bench.taken()
    bench.router.learn(table)
    assert advance() == []
    rerouter.submit(2, [b"SET", b"a", b"2"], True, bench.connection.slot(1), 0)
    survey = WaitSurvey([bench.router.report_waits, rerouter.report_waits])
    assert survey.reason_of(bench.connection, [WaitReason.COMMAND]) is WaitReason.SLOT_MIGRATION
    answer(second, MOVED)
    assert advance() == []
    answer(first, "+OK", MOVED)
    again = only(advance())
    assert [b" ".join(each) for each in again.commands] == [b"SET a 1", b"GET a", b"SET a 2"]
    assert (again.to, again.request.epoch, slot.replies[0]) == ((3, 0), 1, "+OK")


def test_the_refused_commands_of_a_connection_go_to_one_group_at_a_time() -> None:
    bench, table = leading(), initial_table(1).with_moved(1, UPPER, 2)
    bench.shared.set_route(2, 3, 1)
    rerouter = Rerouter(bench.router, initial_table(1))
    bench.send("SET b 1", "SET a 1")
    ticket = only(bench.taken()).request.ticket
    bench.router.receive_reply(
        Reply(ticket, 1, ReplyStatus.DONE, 0, [MOVED] * 2, True, 2, 5, table.pack())
    )
    for group in (1, 2, 1):
        rerouter.advance()
        if group == 2:
            rerouter.submit(1, [b"GET", b"b"], False, bench.connection.slot(1), 0)
        request = only(bench.round()).request
        assert request.batch.group == group
        bench.reply(request)


def test_writes_that_waited_for_a_handover_share_a_batch_and_wait_for_their_new_leader() -> None:
    bench, table = leading(), initial_table(1).with_moved(1, UPPER, 2)
    bench.shared.set_route(2, 3, 1)
    rerouter = Rerouter(bench.router, initial_table(1))
    slots = [bench.submit("SET a 1", connection=FakeConnection()) for _ in range(3)]
    ticket = only(bench.round()).request.ticket
    bench.now_seconds += 1
    bench.router.receive_reply(
        Reply(ticket, 1, ReplyStatus.DONE, 0, [MOVED] * 3, True, 2, 5, table.pack())
    )
    rerouter.advance()
    assert len(only(bench.round()).commands) == 3
    bench.tick(TIMEOUT_SECONDS - 0.1)
    assert all(slot.waiting for slot in slots)
    bench.tick(0.2)
    assert [slot.replies[0].split()[0] for slot in slots] == ["-TIMEOUT"] * 3


@pytest.mark.slow
def test_a_script_that_waited_for_a_handover_takes_no_locks(tmp_path: Path) -> None:
    async def test(shard: Shard) -> None:
        await shard.move(UPPER, 2)
        front, source = shard.services.front, FakeConnection()
        slot = source.slot(1)
        command = [b"EVAL", b"return redis.call('incr',KEYS[1])", b"1", b"a"]
        transaction = Transaction(source, [Step(0, command, slot, 0)])
        front.coordinator.submit(transaction)
        await shard.tick_until(lambda: not slot.waiting)
        assert (slot.replies, transaction.is_interactive) == ([1], False)

    on_shard(tmp_path, test)


def test_a_write_that_times_out_during_a_handover_is_not_sent_to_the_new_owner() -> None:
    bench = leading()
    bench.shared.set_route(2, 3, 1)
    rerouter = Rerouter(bench.router, initial_table(1))
    slot = bench.submit("INCR a", connection=FakeConnection())
    only(bench.round())
    bench.router.learn(initial_table(1).with_moved(1, UPPER, 2))
    rerouter.advance()
    bench.tick(TIMEOUT_SECONDS + 1)
    rerouter.advance()
    assert bench.round() == []
    assert bench.router.epoch == 1
    assert [reply.split()[0] for reply in slot.replies] == ["-TIMEOUT"]


def test_the_held_commands_of_a_client_that_has_given_up_are_dropped() -> None:
    bench, table = leading(), initial_table(1).with_moved(1, UPPER, 2)
    bench.shared.set_route(2, 3, 1)
    rerouter, connection = Rerouter(bench.router, initial_table(1)), FakeConnection()
    slot = bench.submit("SET a 1", connection=connection)
    ticket = only(bench.round()).request.ticket
    connection.has_given_up = True
    bench.router.receive_reply(
        Reply(ticket, 1, ReplyStatus.DONE, 0, [MOVED], True, 2, 5, table.pack())
    )
    rerouter.advance()
    assert (bench.round(), slot.replies) == ([], [ABANDONED])
