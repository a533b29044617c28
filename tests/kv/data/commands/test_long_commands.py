"""Commands on large values: they yield often, and give the results of the released version."""

from __future__ import annotations

import json
import sys
import zlib
from collections.abc import Sized
from itertools import pairwise
from pathlib import Path
from typing import cast

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.sessions.session import BatchStatus, kept_bytes
from rafter_core.slices import STEPS_PER_TURN, finish
from rafter_core.state_machine import Update
from rafter_kv.costs import INLINE_BUDGET
from rafter_kv.data.commands.plain_values import keep_parts
from rafter_kv.data.machine.machine import BatchOutcome, KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.rdb.payload import load_incrementally
from rafter_kv.results import PAGE_VALUES, LongCommand, LongResult, PagedArray
from tests.kv.data.commands.large_values import (
    MEMBERS,
    NUMBERS,
    VALUES,
    Replica,
    split,
)
from tests.support.garbage import uncollected

WRITES = """
SINTERSTORE to s1 s2|SUNIONSTORE to s1 few s2|SDIFFSTORE to s1 s2|SDIFFSTORE to s1 few
SINTERSTORE s1 s1 s2|ZREM z1 ...|ZADD z1 LT CH ...|SADD s2 ...|SREM s1 ...|HMSET h1 ...|HDEL h1 ...
ZINTERSTORE to 2 z1 z2|ZUNIONSTORE to 3 z1 s1 z2 WEIGHTS 2 -0 3 AGGREGATE MAX|ZDIFFSTORE to 2 z1 z2
ZRANGESTORE to z1 5 -5|ZRANGESTORE z1 z1 9000 100 BYSCORE REV
ZREMRANGEBYRANK z1 10 9000|ZREMRANGEBYSCORE z1 10 inf
LPOP l1 9000|RPOP l1 9000|LPOP l1 1000000|LMPOP 2 none l1 RIGHT COUNT 9000|LTRIM l1 5000 5100
LTRIM l1 0 5000|SPOP s1 5000|SPOP s1 4097|SPOP s1 12287|SPOP s1 1000000
SORT l1 STORE to|SORT l1 DESC LIMIT 5000 7000 STORE to|SORT l1 ALPHA DESC STORE to
SORT s1 BY nothing STORE to|SORT s1 BY nothing LIMIT 5000 5 STORE to|SORT z1 BY none DESC STORE z1
SORT l1 BY weight:* GET # GET weight:* STORE to
GEOSEARCHSTORE to g1 FROMLONLAT 0 0 BYRADIUS 9000 km STOREDIST
BITOP XOR to t1 none t2|BITOP NOT t1 t1
LREM l2 0 7|LREM l2 -9000 3|LREM l2 5 nothing|LINSERT l2 AFTER last new|LINSERT l2 BEFORE none new
ZPOPMIN z1 9000|ZPOPMAX z1 9000|ZPOPMAX z1 1000000|ZMPOP 2 none z1 MAX COUNT 9000
XREADGROUP GROUP g c STREAMS x1 >|XREADGROUP GROUP g c COUNT 5000 NOACK STREAMS x1 x2 > >
XREADGROUP GROUP g c STREAMS x1 x2 > 0|XREADGROUP GROUP g c COUNT 5000 STREAMS x2 7000
XAUTOCLAIM x2 g d 0 5000 COUNT 6000|XAUTOCLAIM x2 g d 0 0 COUNT 6000 JUSTID
"""
SHORT = """
SINTERSTORE to s1 none|SDIFFSTORE to none s1 s2|ZINTERSTORE to 2 z1 none|ZINTER 2 z1 none
XTRIM x1 MAXLEN 0|XTRIM x1 MAXLEN ~ 0 LIMIT 7050|XTRIM x1 MINID 9050|XADD x1 MINID ~ 9050 * f v
BITCOUNT zeros|BITPOS t1 0 4|BITPOS zeros 1|BITPOS zeros 1 5 -5 BIT|SINTER s1 none
ZREMRANGEBYRANK z1 0 -1
"""
READS = """
SINTER s1 s2|SUNION s1 few s2|SDIFF s1 s2|SDIFF s1 few|SINTERCARD 2 s1 s2
SINTERCARD 2 s1 s2 LIMIT 3000|ZINTER 2 z1 z2|ZUNION 2 z1 z2 WITHSCORES|ZDIFF 2 z1 z2 WITHSCORES
ZINTERCARD 2 z1 z2|ZINTERCARD 2 z1 z2 LIMIT 3000
SRANDMEMBER s1 -5000|SRANDMEMBER s1 5000|SRANDMEMBER large 5000|SRANDMEMBER s1 1000000
ZRANDMEMBER z1 -5000 WITHSCORES|ZRANDMEMBER z1 1000000 WITHSCORES|ZRANDMEMBER z1 5000
SORT_RO l1|SORT_RO l1 DESC LIMIT 5000 10|SORT_RO z1 BY none DESC|SORT_RO s1 BY none LIMIT 5000 10
SORT_RO l1 BY weight:* ALPHA|SORT_RO l1 BY weight:* ALPHA DESC GET # GET weight:*
DUMP s1|DUMP z1|DUMP l1|DUMP h1
LPOS l2 last|LPOS l2 none|LPOS l2 3 RANK -2 COUNT 9000|LPOS l2 3 RANK 7000 COUNT 0 MAXLEN 90000
BITCOUNT t1
HRANDFIELD h1 -5000|HRANDFIELD h1 5000 WITHVALUES|HRANDFIELD h1 1000000 WITHVALUES
XREAD STREAMS x1 0|XREAD COUNT 5000 STREAMS x1 none x2 5000 0 9000|XRANGE x1 5000 + COUNT 6000
XINFO STREAM x2 FULL COUNT 0|XINFO STREAM x2 FULL COUNT 5000|XINFO STREAM x1 FULL COUNT 900
XPENDING x2 g - + 9000|XPENDING x2 g IDLE 0 5000 + 9000 c|DUMP x1|DUMP x2
LCS t4 t5|LCS t4 t5 LEN|LCS t5 t4 IDX WITHMATCHLEN|LCS t4 t5 IDX MINMATCHLEN 2
"""


def checksum_and_costs(line: str) -> tuple[int, list[int]]:
    """Return a checksum of a command's reply and of the value it leaves, and what it yielded."""
    replica = Replica(line)
    text = line.encode().replace(b"XINFO", b"XINFO|STREAM")
    command = tuple(text.replace(b"...", b" ".join(NUMBERS[:4000])).split())
    results = replica.run((TOGETHER,), command)  # a transaction also builds lazy replies
    costs = replica.slices
    if line not in split(READS):
        results += replica.run(
            (b"DUMP", next(w for w in command if w in (b"to", b"x1", b"x2", *VALUES)))
        )
    return zlib.crc32(repr(results).encode()), costs


@pytest.mark.slow
@pytest.mark.parametrize("line", split(WRITES + READS + SHORT))
def test_a_command_yields_often_and_does_what_the_released_version_does(line: str) -> None:
    """The checksums, which include the order of members, were recorded with version 0.1.0."""
    released = json.loads(Path(__file__).with_name("released_checksums.json").read_text())
    checksum, costs = checksum_and_costs(line)
    assert checksum == released[line]
    assert len(costs) > 3 or line in split(SHORT)
    assert max(costs, default=0) <= STEPS_PER_TURN


def test_a_value_is_not_packed_while_a_command_empties_it() -> None:
    replica = Replica()
    replica.run((b"RPUSH", b"queue", *NUMBERS[:INLINE_BUDGET]))
    update = replica.entry((b"LPOP", b"queue", b"9000"))
    assert replica.machine.update([update]) == []
    for _ in range(3):
        replica.machine.rest(0)
    (outcome,) = finish(replica.machine.update_incrementally(update))
    assert outcome.results == [NUMBERS[:INLINE_BUDGET]]


@pytest.mark.slow
def test_the_pending_entries_of_a_dump_are_read_in_slices() -> None:
    replica = Replica("x2")
    replica.run((b"XTRIM", b"x2", b"MAXLEN", b"0"))
    (payload,) = replica.run((b"DUMP", b"x2"))
    assert isinstance(payload, bytes)
    parts = finish(load_incrementally(payload, 16 << 10))
    keeping = keep_parts(parts)
    next(keeping)
    assert sum(1 for _ in parts) > MEMBERS // 100


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["SORT l1", "SORT s1 BY none", "GEORADIUS g1 0 0 9000 km", "GEORADIUS g1 0 0 1700 km"]
)
def test_the_long_result_of_a_write_that_only_reads_is_kept_in_images_too(line: str) -> None:
    leader, follower, other = Replica(line), Replica(line), KeyValueMachine()
    command = tuple(line.encode().split())
    (found,) = leader.run(command)
    follower.run(command, is_leader=False)
    other.recover_from_snapshot(follower.machine.save_snapshot(follower.machine.prepare_snapshot()))
    assert other.hash() == leader.machine.hash()
    again = Batch(1, 1, leader.index, 1, [command])
    update = Update(leader.index + 1, pack_payload(1_000_000, [again]), [again])
    for machine in (leader.machine, other):
        (outcome,) = finish(machine.update_incrementally(update))
        (result,) = outcome.results
        assert outcome.status is BatchStatus.DUPLICATE
        assert (result.whole() if isinstance(result, LongResult) else result) == found


@pytest.mark.slow
@pytest.mark.parametrize("is_sliced", [False, True])
@pytest.mark.parametrize("line", ["SINTERCARD 2 s1 s2", "DUMP s1", "SINTER s1 s2"])
def test_a_long_read_in_a_repeated_batch_does_not_see_the_next_batch(
    line: str, is_sliced: bool
) -> None:
    machine = Replica(line).machine
    machine.may_stop = False
    repeated = Batch(1, 2, 1, 1, [(b"SET", b"a", b"1"), tuple(line.encode().split())], [0])
    behind = Batch(1, 3, 1, 1, [(b"SREM", b"s1", *NUMBERS[:9000])])
    seen = []
    for index, batches in enumerate(([repeated], [repeated, behind]), 100):
        update = Update(index, pack_payload(1_000_000, batches), batches)
        outcomes = (
            finish(machine.update_incrementally(update))
            if is_sliced
            else machine.update([update])[0]
        )
        result = cast("list[BatchOutcome]", outcomes)[0].results[1]
        seen.append(result.whole() if isinstance(result, LongResult) else result)
    assert seen[0] == seen[1]


@pytest.mark.slow
def test_the_result_of_a_long_pop_is_cached_for_a_retry() -> None:
    """Also in an image; it is freed in parts once the client's node has it."""
    replica, other = Replica("s1"), KeyValueMachine()
    freed: list[Sized] = []
    replica.machine.free_with(freed.extend)
    (popped,) = replica.run((b"SPOP", b"s1", b"9000"))
    assert isinstance(popped, list)
    again = Batch(1, 1, replica.index, 1, [(b"SPOP", b"s1", b"9000")])
    update = Update(9, pack_payload(1_000_000, [again]), [again])
    other.recover_from_snapshot(replica.machine.save_snapshot(replica.machine.prepare_snapshot()))
    assert other.hash() == replica.machine.hash()
    for machine in (replica.machine, other):
        ((outcome,),) = cast("list[list[BatchOutcome]]", machine.update([update]))
        assert outcome.status is BatchStatus.DUPLICATE
        (result,) = outcome.results
        assert (result.whole() if isinstance(result, LongResult) else result) == popped
    assert not freed
    replica.run((b"SCARD", b"s1"))
    (kept,) = freed
    assert isinstance(kept, PagedArray)
    assert sum(map(len, kept.allocations())) == 9000


@pytest.mark.slow
@pytest.mark.parametrize("key", [b"s1", b"z1", b"l1", b"h1"])
def test_large_values_are_restored_in_slices(key: bytes) -> None:
    replica = Replica(key.decode())
    (payload,) = replica.run((b"DUMP", key))
    assert isinstance(payload, bytes)
    bad = payload[:-1] + bytes([payload[-1] ^ 1])
    results = replica.run((b"RESTORE", b"to", b"5000", payload), (b"RESTORE", b"other", b"0", bad))
    assert results == ["+OK", "-ERR DUMP payload version or checksum are wrong"]
    assert len(replica.slices) > 20
    assert max(replica.slices) <= STEPS_PER_TURN
    assert replica.run((b"DUMP", b"to")) == [payload]


@pytest.mark.slow
@pytest.mark.parametrize("line", ["SUNIONSTORE to s1 s2", "SPOP s1 9000", "ZUNION 2 z1 z2"])
def test_scripts_and_transactions_execute_them_in_slices_as_well(line: str) -> None:
    command = tuple(line.encode().split())
    plain, scripted, together = Replica(line), Replica(line), Replica(line)
    (expected,) = plain.run(command)
    script = b"redis.call('INCR', 'n') return redis.call(unpack(ARGV))"
    (result,) = scripted.run((b"EVAL", script, b"0", *command))
    if isinstance(expected, list):
        assert result == [member for member in expected if type(member) is bytes]
    else:
        assert result == expected
    assert len(scripted.slices) > 3
    assert scripted.run((b"GET", b"n")) == [b"1"]
    assert together.run((TOGETHER,), (b"INCR", b"n"), command, (b"INCR", b"n"))[1:] == [
        1, expected, 2,
    ]  # fmt: skip
    assert max(together.slices) <= STEPS_PER_TURN
    assert together.run((b"INCR", b"n"), is_leader=False) == [3]


@pytest.mark.slow
def test_a_consumer_is_removed_in_slices() -> None:
    replica = Replica("x2")
    removal = (b"XGROUP|DELCONSUMER", b"DELCONSUMER", b"x2", b"g", b"c")
    assert replica.run(removal) == [MEMBERS - 500]
    assert len(replica.slices) > 3
    assert max(replica.slices) <= STEPS_PER_TURN
    assert replica.run((b"XPENDING", b"x2", b"g")) == [
        [499, b"11789-0", b"12287-0", [[b"e", b"499"]]]
    ]


@pytest.mark.slow
@pytest.mark.parametrize("line", ["LRANGE l1 0 -1", "XREAD STREAMS x1 0", "ZUNION 2 z1 z2"])
def test_a_long_array_of_a_transaction_stays_in_pieces_and_as_it_was_read(line: str) -> None:
    replica, command = Replica(line), tuple(line.encode().split())
    (expected,) = replica.run(command)
    update = replica.entry((TOGETHER,), command, (b"FLUSHALL",))
    (outcome,) = finish(replica.machine.update_incrementally(update))
    assert isinstance(outcome.results[1], PagedArray)
    assert outcome.results[1].whole() == expected
    assert kept_bytes(outcome.results[1:2]) == kept_bytes([expected])


def test_many_positions_of_an_element_are_sent_in_short_pieces() -> None:
    replica = Replica("")
    replica.run((b"RPUSH", b"same", *[b"x"] * 3000))
    (search,) = replica.machine.lookup(([b"LPOS same x COUNT 0".split()], 0))
    assert isinstance(search, LongCommand)
    places = finish(search.executed())
    assert isinstance(places, PagedArray)
    assert max(map(len, places.pages())) <= PAGE_VALUES
    assert places.whole() == [*range(3000)]


def test_the_long_result_of_a_read_is_freed_in_parts() -> None:
    replica = Replica("")
    replica.run((b"RPUSH", b"same", *[b"x"] * 3000))
    (search,) = replica.machine.lookup(([b"LPOS same x COUNT 0".split()], 0))
    assert isinstance(search, LongCommand)
    places = finish(search.executed())
    assert isinstance(places, PagedArray)
    parts: list[Sized] = []
    replica.machine.free_with(parts.extend)
    replica.machine.lazy_free_source(places)
    assert sum(map(len, parts)) == 3000
    assert max(map(len, parts)) <= PAGE_VALUES


@pytest.mark.slow
def test_a_nearest_search_allocates_and_frees_little_per_slice() -> None:
    replica = Replica("g1")
    command = b"GEOSEARCH g1 FROMLONLAT 0 0 BYRADIUS 30000 km ASC COUNT 10".split()
    (result,) = replica.machine.lookup(([command], 0))
    assert isinstance(result, LongResult)
    with uncollected():  # a collection would free the garbage of other tests
        blocks = [sys.getallocatedblocks() for _ in result.whole_incrementally()] + [
            sys.getallocatedblocks()
        ]
    assert max(abs(after - before) for before, after in pairwise(blocks)) < MEMBERS
