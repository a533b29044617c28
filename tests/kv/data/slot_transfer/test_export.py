import random

import pytest

from rafter_core.sessions.batch import pack_commands
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.machine.effects import SEEDED, pack_effects
from rafter_kv.data.state.databases import entry_level, with_database
from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.slot_table import initial_table
from tests.kv.data.slot_transfer.kit import HALF, Move
from tests.kv.random_commands import name_of, random_lists

MEMBERS = [b"%08d" % number for number in range(20_000)]


@pytest.mark.slow
@pytest.mark.parametrize("follows_all", [False, True])
def test_the_target_gets_exactly_what_random_commands_leave_during_the_copy(
    follows_all: bool,
) -> None:
    chance = random.Random(1)
    for commands in random_lists(3, 20):
        move = Move(chance.choice([HALF, range(16384)]))
        begin, database = chance.randrange(1 + len(commands) // 2), 0
        for at, command in enumerate([*commands, (b"DBSIZE",)]):
            if at == begin:
                move.begin(follows_all=follows_all)
            name = name_of(command)
            if name == b"SELECT":
                database = chance.randrange(2)
            elif name not in (b"FLUSHDB", b"FLUSHALL", b"SWAPDB", b"MEMORY|USAGE"):
                move.source.now_ms = move.target.now_ms = move.source.now_ms + chance.randrange(500)
                move.source.run(with_database(database, [name, *command[1:]]))
            if at >= begin and chance.random() < 0.3:
                assert move.send() == []
        move.finish()


@pytest.mark.slow
def test_writes_to_a_large_collection_travel_without_the_collection() -> None:
    move = Move()
    move.source.run([b"RPUSH", b"q", *MEMBERS], [b"SADD", b"s", *MEMBERS], "SETBIT b 8000000 1")
    move.begin()
    move.round()
    move.sent_bytes = 0
    effects = pack_commands([[SEEDED, b"5", b"SPOP", b"s"], [b"RPOPLPUSH", b"q", b"active"]])
    move.source.run("SPOP s 3", "SPOP s", "BLPOP none q 0", "SETBIT b 9 1", "PEXPIRE q 500")
    move.source.run(pack_effects(move.source.now_ms, None, 1, [effects]))
    move.finish()
    assert move.sent_bytes < 1000


@pytest.mark.slow
def test_a_collection_may_change_while_its_parts_are_sent() -> None:
    move = Move()
    move.source.run([b"RPUSH", b"q", *MEMBERS * 4])
    move.begin()
    while not move.export.is_round_over:
        move.send()
        move.source.run("RPOP q 5", "LSET q -100 x", "LPUSH q y")
        move.target.restart_follower()
    move.finish()


@pytest.mark.slow
def test_a_key_whose_deadline_was_extended_does_not_expire_at_the_target() -> None:
    move = Move()
    move.source.run([b"RPUSH", b"q", *MEMBERS], "SET k v")
    move.begin()
    for _ in range(4):
        move.source.run("PEXPIRE q 100", "PEXPIRE k 100", "LPOP q")
        move.source.now_ms = move.target.now_ms = move.source.now_ms + 90
        move.round()
    move.finish()
    assert move.target.run("EXISTS q k") == 2


def test_recorded_writes_take_no_more_room_than_their_collection() -> None:
    move = Move()
    move.source.run([b"RPUSH", b"q", *MEMBERS[:600]])
    move.begin()
    move.round()
    move.source.run(*["LSET q 0 " + "x" * 1000] * 1000)
    move.finish()
    assert move.sent_bytes < 100_000


LEVEL_4: list[object] = [1 << 61, [], 4, 0]


@pytest.mark.parametrize(("source_bytes", "target_bytes"), [(65 << 20, 0), (0, 65 << 20)])
def test_a_string_arrives_as_it_is_although_the_leaders_have_different_limits(
    source_bytes: int, target_bytes: int
) -> None:
    move = Move()
    move.source.trailer = [*LEVEL_4, [], source_bytes]
    move.target.trailer = [*LEVEL_4, [], target_bytes]
    move.source.run("SETBIT b 8000000 1")
    move.begin()
    move.round()
    move.source.run(f"SETRANGE b {64 << 20} x")
    move.hand_over()
    assert move.target.run("STRLEN b") == ((64 << 20) + 1 if source_bytes else 1_000_001)


@pytest.mark.slow
@pytest.mark.parametrize("is_followed", [False, True])
def test_a_stream_arrives_with_its_producers_and_released_entries(is_followed: bool) -> None:
    move = Move()
    move.source.trailer = move.target.trailer = LEVEL_4
    move.source.run(*[f"XADD s {1 + at}-1 f v" for at in range(300)], "XGROUP|CREATE CREATE s g 0")
    if is_followed:
        move.begin()
        move.round()
    move.source.run("XCFGSET s IDMP-MAXSIZE 7", "XREADGROUP GROUP g c COUNT 5 STREAMS s >")
    move.source.run("XNACK s g FAIL IDS 3 4-1 2-1 3-1", "XADD s IDMPAUTO p * f v")
    move.source.run("XREADGROUP GROUP g d COUNT 1 CLAIM 9000 STREAMS s >", "XTRIM s MINID 2 DELREF")
    added = move.source.run("XADD s IDMP p request * f v")
    if not is_followed:
        move.begin()
    move.finish()
    assert move.target.run("XADD s IDMP p request * f v") == added
    claimed = move.target.run("XREADGROUP GROUP g d COUNT 2 CLAIM 9000 STREAMS s >")
    assert [entry[0] for entry in claimed[2]] == [b"2-1", b"3-1"]


@pytest.mark.slow
@pytest.mark.parametrize(("source", "target"), [(4, 0), (4, 4), (4, 5), (5, 4), (5, 5)])
def test_a_write_is_repeated_at_the_level_of_the_source(source, target, monkeypatch) -> None:
    move, levels, xadd = Move(), set(), OPERATIONS[b"XADD"]
    move.source.trailer, move.target.trailer = [1 << 61, [], source], [1 << 61, [], target]
    move.source.run(*[f"XADD s {1 + at}-1 f v" for at in range(300)])
    move.begin()
    move.round()
    move.source.run("XADD s IDMP p request * f v")

    def observed(keyspace, *rest):
        levels.add(entry_level(keyspace))
        return xadd(keyspace, *rest)

    monkeypatch.setitem(OPERATIONS, b"XADD", observed)
    move.finish()
    assert levels == {source}


def test_noevict_survives_a_migration_and_snapshots() -> None:
    move, table = Move(), initial_table(1).pack()
    for is_noevict in (False, True):
        definition = FeedDefinition(0, b"s", is_noevict=is_noevict).pack()
        assert move.source.run([b"RAFTER.FEEDCREATE", definition, b"7", b"0", b"1", table]) == "+OK"
    move.begin()
    move.finish()
    (feed,) = move.target.follower.databases.feeds.feeds
    assert feed.definition.is_noevict


def test_the_stream_of_a_feed_is_trimmed_at_the_target_without_being_sent_again() -> None:
    move = Move()
    move.source.trailer = move.target.trailer = LEVEL_4
    definition, table = FeedDefinition(0, b"s").pack(), initial_table(1).pack()
    move.source.run([b"RAFTER.FEEDCREATE", definition, b"7", b"0", b"1", table])
    move.source.run(*[f"XADD s {at}-1 f {'v' * 100}" for at in range(300)])
    move.begin()
    move.round()
    move.sent_bytes = 0
    assert move.source.run("RAFTER.FEEDTRIM s 7 100") == 100
    move.finish()
    assert move.target.run("XLEN s") == 200
    assert move.sent_bytes < 1000
