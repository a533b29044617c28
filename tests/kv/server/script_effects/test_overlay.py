"""Commands do in an overlay what they do directly, and their effects do it again."""

from typing import Any

import msgpack
import pytest

from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.effects import LONG_CHUNK_BYTES, pack_effects, replay
from rafter_kv.data.state.table.scratch_table import SCRATCH_KEYS_MAX
from rafter_kv.data.values.packed_array import is_dense
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import Arguments
from rafter_kv.server.script_effects.fiber import PAUSE_COST, Fiber
from rafter_kv.server.script_effects.overlay import Overlay
from tests.differential import large
from tests.differential.replies import are_alike
from tests.kv.random_commands import random_lists
from tests.kv.server.script_effects.kit import CHANGES, NOW_MS, Loop, State, Steps, steps_of, within
from tests.support.garbage import key_spaces, uncollected


def run(overlay: Overlay, command: Arguments, database: int = 0) -> Any:
    spec = DATA_COMMANDS[command[0]]
    return within(overlay, lambda: overlay.whole(overlay.execute(database, spec, command)))


def compare(applied: Steps, kept: Steps, undone: Steps, last: Steps) -> None:
    base, direct = State(), State()
    for state in (base, direct):
        for database, command in applied:
            state.run(command, database)
    for _ in range(len(kept) % 4):  # packs the small values
        base.machine.databases.first.rest()
    before, overlay = base.digests(), base.overlay()

    def run_on_both(steps: Steps) -> None:
        for database, command in steps:
            found, expected = run(overlay, command, database), direct.run(command, database)
            assert found == expected or are_alike(command, encode(found, 2), encode(expected, 2)), (
                command
            )

    run_on_both(kept)
    savepoint = overlay.savepoint()
    for database, command in undone:
        run(overlay, command, database)
    within(overlay, lambda: overlay.roll_back(savepoint))
    run_on_both(last)
    assert base.digests() == before
    base.commit(overlay)
    assert base.digests() == direct.digests()


@pytest.mark.slow
def test_random_commands_have_the_same_results_and_effects_and_leave_the_base() -> None:
    for commands in random_lists(1, 100):
        steps = steps_of(commands)
        third = len(steps) // 3
        compare(steps[:third], steps[third:-third], steps[::-3], steps[-third:])


@pytest.mark.slow
@pytest.mark.parametrize("kind", CHANGES)
def test_clones_of_large_values_share_no_change_with_the_base(kind: str) -> None:
    filling = [*large.FILLING, *large.STREAM, (b"SETRANGE", b"text", b"3000000", b"x")]
    applied = steps_of([command for command in filling if kind.encode() in command[:3]])
    short, long = (
        steps_of([tuple(line.encode().split()) for line in lines if kind in line.split()])
        for lines in (
            [f"COPY {kind} copy REPLACE", *CHANGES[kind].split(",")],
            large.COMMANDS.splitlines(),
        )
    )
    compare(applied + short[1:2], short, long, short + long)


@pytest.mark.slow
@pytest.mark.parametrize("prefix", [b"", b"m"])
@pytest.mark.parametrize(("size", "count"), [(20, 3), (600, 5), (6000, 4500)])
def test_a_replica_pops_the_members_that_the_overlay_chose(
    prefix: bytes, size: int, count: int
) -> None:
    members = [b"%b%d" % (prefix, number * 7919 % 10007) for number in range(size)]
    leader, replica = (State(b"SADD s " + b" ".join(members), b"SPOP s 2") for _ in range(2))
    for _ in range(4):
        replica.machine.databases.first.rest()
    overlay = leader.overlay()
    for line in (b"SPOP s", b"SADD s 20000", b"SPOP s %d" % count, b"SPOP s"):
        run(overlay, line.split())
    left = {*run(overlay, [b"SMEMBERS", b"s"])}
    for state in (leader, replica):
        state.commit(overlay)
        assert {*state.run([b"SMEMBERS", b"s"])} == left


def test_a_scan_finds_each_key_once_while_the_found_ones_are_deleted() -> None:
    overlay = State(*[b"SET %d v" % number for number in range(300)]).overlay()
    run(overlay, [b"RENAME", b"0", b"300"])
    cursor, found = b"", []
    while cursor != b"0":
        cursor, keys = run(overlay, [b"SCAN", cursor or b"0"])
        found += keys
        run(overlay, [b"DEL", b"none", *keys])
    assert sorted(map(int, found)) == [*range(1, 301)]
    assert (run(overlay, [b"DBSIZE"]), run(overlay, [b"RANDOMKEY"])) == (0, [])


def test_values_and_deadlines_stay_when_an_overlay_outgrows_its_first_table() -> None:
    overlay = State(b"SET first 1 PX 500", b"RPUSH list a").overlay()
    for line in (b"INCR first", b"RPUSH list b"):
        run(overlay, line.split())
    run(overlay, [b"MSET", *[b"%d" % (at // 2) for at in range(2 * SCRATCH_KEYS_MAX)]])
    lines = b"GET first", b"PTTL first", b"LLEN list", b"DBSIZE"
    assert [run(overlay, line.split()) for line in lines] == [b"2", 500, 2, SCRATCH_KEYS_MAX + 2]


def test_a_key_that_has_expired_in_the_base_is_absent_and_can_be_made_again() -> None:
    base = State(b"SET a 5 PX 10")
    overlay = base.overlay(NOW_MS + 20)
    assert run(overlay, [b"INCR", b"a"]) == 1
    assert run(overlay, [b"KEYS", b"*"]) == [b"a"]
    assert run(overlay, [b"DBSIZE"]) == 1
    base.commit(overlay)
    assert base.digests() == State(b"SET a 1").digests()


@pytest.mark.slow
@pytest.mark.parametrize("steps_left", range(0, 200, 10))
def test_dbsize_is_exact_when_expired_keys_are_removed_during_a_pause(steps_left: int) -> None:
    keys = [b"%d" % number for number in range(20)]
    base = State(*[b"SET %b 1 PX 10" % key for key in keys])
    overlay, counts = base.overlay(NOW_MS + 20), []
    for key in keys:
        run(overlay, [b"INCR", key])
    fiber = overlay.fiber = Fiber(Loop().slices)
    fiber.cost = PAUSE_COST - steps_left
    if fiber.begin(
        lambda: counts.append(overlay.execute(0, DATA_COMMANDS[b"DBSIZE"], [b"DBSIZE"]))
    ):
        assert base.machine.databases.first.remove_due(NOW_MS + 20, 100) == 20
        for _ in fiber.rest():
            pass
    assert counts == [20]


def steps_in(text: str) -> Steps:
    return steps_of([tuple(line.encode().split()) for line in text.split(",")])


COLLECTIONS = "ZADD z 1 a,SADD s a,HSET h a 1,RPUSH l a,XADD x 1 f v"
ADDITIONS = "ZADD z 2 b,ZADD z 0 c,SADD s b,HSET h b 2"


def test_new_members_are_added_without_a_clone() -> None:
    overlay = State(*COLLECTIONS.encode().split(b",")).overlay()
    assert [run(overlay, command) for _, command in steps_in(ADDITIONS)] == [1] * 4
    assert [keyspace.key_count for keyspace, _ in overlay.changes()] == [0]


@pytest.mark.slow
@pytest.mark.parametrize(
    "later",
    [
        ADDITIONS,
        "ZADD z 5 a,SADD s a,HSET h a 5",
        "ZADD z nan d,HSET s d 1,SADD h d",
        "SADD z d,ZADD h 1 d,SADD l d",
        "ZRANGE z 0 -1,SCARD s,HGETALL h",
        "ZREM z b,SREM s a,DEL h,HLEN h,DBSIZE",
        "RPUSH names h,SORT names BY nosort GET *->b",
        "SWAPDB 0 1,ZCARD z,SELECT 1,ZCARD z",
        "FLUSHDB,SADD s c,SCARD s,ZCARD z",
    ],
)
def test_later_commands_see_deferred_writes(later: str) -> None:
    for undone in ([], steps_in("ZADD z 9 undone")):
        compare(steps_in(COLLECTIONS), steps_in(ADDITIONS), undone, steps_in(later))


def test_removals_that_find_nothing_are_not_recorded_unless_they_add_up() -> None:
    overlay = State(*COLLECTIONS.encode().split(b",")).overlay()
    for _, command in steps_in("DEL none,SREM s b,XTRIM x MAXLEN 1,RPOPLPUSH none l"):
        run(overlay, command)
    assert not overlay.chunks_since(0)
    for number in range(20):
        run(overlay, [b"SREM", b"%d" % number + bytes(100_000), b"m"])
    assert overlay.written_bytes > 1_500_000


def test_a_deletion_is_recorded_only_for_the_keys_that_existed() -> None:
    base = State(b"HSET a f v", b"SET b 1", b"SET kept 1")
    overlay = base.overlay()
    run(overlay, b"SET c 1".split())
    assert run(overlay, b"DEL a none b a c".split()) == 3
    assert [run(overlay, line.split()) for line in (b"EXISTS a b c", b"DBSIZE")] == [0, 1]
    assert run(overlay, b"HSET a g w".split()) == 1
    assert not any(b"none" in chunk for chunk in overlay.chunks_since(0))
    base.commit(overlay)
    assert base.digests() == State(b"HSET a g w", b"SET kept 1").digests()


def test_a_closed_overlay_is_freed_without_the_collector() -> None:
    base = State(b"RPUSH a 1", b"MOVE a 1", b"SET b 1")
    with uncollected():
        overlay = base.overlay()
        for line in (b"MOVE b 1", b"SWAPDB 0 1", b"SORT a GET *"):
            run(overlay, line.split())
        overlay.close()
        assert key_spaces() == 0


def test_a_scan_pauses_while_it_matches_a_costly_pattern() -> None:
    overlay = State(*[b"SET %b%d v" % (b"a" * 20_000, number) for number in range(50)]).overlay()

    def scan() -> None:
        pattern = b"*" + b"a?" * 500 + b"b*"
        overlay.execute(0, DATA_COMMANDS[b"SCAN"], [b"SCAN", b"0", b"MATCH", pattern])

    assert overlay.fiber.begin(scan)
    overlay.fiber.cancel()


def test_deadlines_of_an_idle_hash_change_only_in_the_overlay() -> None:
    lines = (
        b"HSETEX h PX 90000 FIELDS 2 a 1 b 2,HPEXPIRE h 500 FIELDS 1 a,HGETEX h PX 70 FIELDS 1 b,"
        b"HPTTL h FIELDS 2 a b,HSET h c 3,HGETALL h"
    )
    steps = steps_of([tuple(line.split()) for line in lines.split(b",")])
    compare(steps[:1], steps[1:4], steps[4:], steps[2:])


@pytest.mark.slow
def test_an_overlay_packs_numbers_in_binary_as_its_base_does() -> None:
    state, keys = State(), [b"%d" % number for number in range(200)]
    keyspace = state.machine.databases.first
    for key in keys:
        state.run((b"SADD", key, *[b"100%03d" % number for number in range(200)]), 0)
    for _ in range(20):
        keyspace.rest()
    overlay = state.overlay()
    for key in keys:
        assert run(overlay, (b"SREM", key, b"100007")) == 1
    values = [overlay._layer(0).keyspace.table.get(key) for key in keys]
    forms = {is_dense(value.data) for value in values if isinstance(value, PackedCollection)}
    assert forms == {True}


def test_a_long_value_is_recorded_in_the_same_format_and_replayed_in_many_steps() -> None:
    base, writes = State(), [[b"SET", b"j", b"1"], [b"SET", b"k", b"x" * LONG_CHUNK_BYTES, b"NX"]]
    overlay = base.overlay()
    for command in writes:
        run(overlay, command)
    overlay.close()
    assert overlay.chunks_since(0) == [msgpack.packb(writes)]
    effects = pack_effects(NOW_MS, None, 1, overlay.chunks_since(0))
    assert len([*replay(base.machine.databases, effects, lambda _: None)]) > 16
    assert base.run([b"STRLEN", b"k"]) == LONG_CHUNK_BYTES
