"""rafterd beside redis-server: a short run of `make diff-redis`."""

import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest

from tests.differential.replies import are_alike, are_alike_together
from tests.differential.servers import running_servers
from tests.support.redis_server import MISSING, MISSING_REASON
from tests.support.scale import first_in_ci, scaled


@pytest.mark.timeout(300)
@pytest.mark.skipif(MISSING, reason=MISSING_REASON)
@pytest.mark.parametrize("groups", first_in_ci([8, 1]))
def test_any_commands_are_answered_as_redis_does(groups: int) -> None:
    commands = scaled({1: 1500, 8: 700}, {1: 3500, 8: 1500})[groups]
    # A process of its own: what a seed draws depends on the modules that are loaded.
    program = [sys.executable, "-m", "tests.differential", "--seed", "1"]
    program += ["--groups", f"{groups}", "--commands", f"{commands}"]
    done = subprocess.run(program, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.skipif(MISSING, reason=MISSING_REASON)
def test_sort_is_compared_without_the_error_that_another_command_left_in_redis(
    tmp_path: Path,
) -> None:
    lines = (b"RPUSH list 3 1e1", b"ZADD zset 1e999 member", b"SORT list")
    with running_servers(tmp_path) as servers:
        assert servers.compare([line.split() for line in lines]) is None


@pytest.mark.skipif(MISSING, reason=MISSING_REASON)
@pytest.mark.parametrize("groups", scaled([1], [1, 8]))
def test_a_score_of_minus_zero_stays_where_it_does_in_redis(tmp_path: Path, groups: int) -> None:
    lines = (
        b"ZADD z -0 new|ZADD z 0 new|ZADD z -0 1|ZADD z -0 0|ZINCRBY z -0 next|ZSCORE z new",
        b"ZADD z -0 " + b"x" * 65,
        b"ZUNIONSTORE z 1 z WEIGHTS -1",
        b"ZUNIONSTORE z 1 z WEIGHTS -0|ZRANGESTORE z z 0 -1",
        b"ZUNIONSTORE z 1 z WEIGHTS -0|ZRANGESTORE z z 0 0 BYSCORE",
        b"ZADD z -0 %b -0 a -0 z|ZRANGESTORE z z 0 -0 BYSCORE REV" % (b"x" * 65),
        b"ZINTERSTORE z 1 z WEIGHTS -0|COPY z other|DEL z|RENAME other z",
        b"ZADD other 0 0|ZINTER 2 z other WEIGHTS -1 -1 WITHSCORES",
        b"ZADD other 0 0|ZINTERSTORE z 2 z other WEIGHTS -1 -1",
    )
    with running_servers(tmp_path, groups=groups) as servers:
        for count, line in product((3, 100, 127, 128, 129, 4500), lines):
            filling = [b"ZADD", b"z", *(b"%d" % (at // 2) for at in range(2 * count))]
            commands = [each.split() for each in (line + b"|ZRANGE z 0 -1 WITHSCORES").split(b"|")]
            assert servers.compare([filling, *commands]) is None, (count, line)


@pytest.mark.skipif(MISSING, reason=MISSING_REASON)
def test_an_event_that_only_redis_emits_is_a_difference(tmp_path: Path) -> None:
    # In Redis 7 an approximate trim ends at a node of 4 KiB, and here at one of 100 entries.
    adding = [
        [b"XADD", b"s", b"MAXLEN", b"~", b"1", b"%d" % at, b"f", bytes(5000)] for at in (1, 2)
    ]
    with running_servers(tmp_path) as servers:
        difference = servers.compare(adding)
    assert difference is not None
    assert (difference.ours, difference.theirs) == (b"no event", b"xtrim s@0")


CONVERSIONS = (
    b"SORT z|SORT_RO z|SORT z nonsense|SORT_RO z STORE to|SORT z STORE to|SORT z BY w_*|"
    b"SORT_RO z BY w_*|SORT_RO z GET {z}*|ZADD z 2 text;SORT_RO z|ZADD z 2 text;SORT z STORE to|"
    b"MULTI;SORT_RO z;EXEC|MULTI;SORT_RO z;GET to;EXEC|MULTI;SORT_RO z;ZUNION 2 z to;EXEC|"
    b"MULTI;SORT z;ZADD z -0 3;RENAME z to;RENAME to z;EXEC|EVAL redis.call('SORT_RO',KEYS[1]) 1 z|"
    b"EVAL redis.call('SORT_RO',KEYS[1]) 2 z to|ZADD z 2 %b;ZPOPMAX z" % (b"x" * 65)
).split(b"|")
RELOCATIONS = (
    b"RENAME z to;RENAME to z|COPY z to;COPY to z REPLACE|ZUNIONSTORE z 2 z nothing|"
    b"ZRANGESTORE z z 0 -1|MULTI;ZADD z -0 4;ZUNIONSTORE to 1 z;EXEC|MOVE z 2;SELECT 2"
).split(b"|")


@pytest.mark.skipif(MISSING, reason=MISSING_REASON)
@pytest.mark.parametrize("groups", [1, 8])
def test_a_sorted_set_has_the_encoding_that_its_history_gives_it_in_redis(
    tmp_path: Path, groups: int
) -> None:
    looking = b"OBJECT ENCODING z;ZADD z -0 new;ZRANGE z 0 -1 WITHSCORES"
    lines = [b"%b;%b" % (line, looking) for line in CONVERSIONS]
    lines += [b"SORT z;ZADD z -0 2;%b;%b" % (line, looking) for line in RELOCATIONS]
    lines += [b"WATCH z;%b;MULTI;ZCARD z;EXEC" % line for line in CONVERSIONS]
    with running_servers(tmp_path, groups=groups) as servers:
        for database, line in product((0, 1), lines):
            commands = (b"SELECT %d;ZADD z 1 1;%b" % (database, line)).split(b";")
            assert servers.compare([command.split() for command in commands]) is None


@pytest.mark.parametrize(
    ("command", "ours", "theirs"),
    [
        (b"SMEMBERS", b"*2\r\n$1\r\na\r\n$1\r\nb\r\n", b"*2\r\n$1\r\nb\r\n$1\r\na\r\n"),
        (b"scan", b"*2\r\n$1\r\n0\r\n*2\r\n+a\r\n+b\r\n", b"*2\r\n$1\r\n0\r\n*2\r\n+b\r\n+a\r\n"),
        (b"sscan", b"*2\r\n$1\r\n7\r\n*1\r\n+a\r\n", b"*2\r\n$1\r\n0\r\n*2\r\n+b\r\n+a\r\n"),
        (b"HGETALL", b"%2\r\n+a\r\n:1\r\n+b\r\n:2\r\n", b"%2\r\n+b\r\n:2\r\n+a\r\n:1\r\n"),
        (b"ZSCORE", b",0.1\r\n", b",0.10000000000000001\r\n"),
        (b"PTTL", b":5000\r\n", b":4000\r\n"),
    ],
)
def test_behaviour_that_redis_leaves_unspecified_is_not_a_difference(
    command: bytes, ours: bytes, theirs: bytes
) -> None:
    assert are_alike([command], ours, theirs)


@pytest.mark.parametrize(
    ("command", "ours", "theirs"),
    [
        (b"SMEMBERS", b"*1\r\n$1\r\na\r\n", b"*2\r\n$1\r\nb\r\n$1\r\na\r\n"),
        (b"SMEMBERS", b"*1\r\n$1\r\na\r\n", b"~1\r\n$1\r\na\r\n"),
        (b"LRANGE", b"*2\r\n+a\r\n+b\r\n", b"*2\r\n+b\r\n+a\r\n"),
        (b"HGETALL", b"%2\r\n+a\r\n:1\r\n+b\r\n:2\r\n", b"%2\r\n+b\r\n:1\r\n+a\r\n:2\r\n"),
        (b"SSCAN", b"*2\r\n$1\r\n0\r\n*1\r\n+a\r\n", b"*2\r\n$1\r\n0\r\n*1\r\n+b\r\n"),
        (b"SSCAN", b"*2\r\n$1\r\n7\r\n*1\r\n+a\r\n", b"-ERR invalid cursor\r\n"),
        (b"ZSCORE", b",0.1\r\n", b",0.2\r\n"),
        (b"PTTL", b":-1\r\n", b":4000\r\n"),
        (b"GET", b"$-1\r\n", b"*-1\r\n"),
        (b"GET", b"-ERR a\r\n", b"-ERR b\r\n"),
    ],
)
def test_any_other_deviation_is_a_difference(command: bytes, ours: bytes, theirs: bytes) -> None:
    assert not are_alike([command], ours, theirs)


def test_the_replies_of_a_transaction_are_compared_one_by_one() -> None:
    commands = [[b"SMEMBERS"], [b"LRANGE"]]
    set_one, set_other = b"*2\r\n+a\r\n+b\r\n", b"*2\r\n+b\r\n+a\r\n"
    ours = b"*2\r\n" + set_one + set_one
    assert are_alike_together(commands, ours, b"*2\r\n" + set_other + set_one)
    assert not are_alike_together(commands, ours, b"*2\r\n" + set_one + set_other)
    assert not are_alike_together(commands, ours, b"*1\r\n" + set_one)
    assert not are_alike_together(commands, ours, b"*-1\r\n")


def test_a_key_without_a_deadline_is_alike_beside_what_is_not_equal() -> None:
    ours, theirs = b"*2\r\n:-2\r\n,0.1\r\n", b"*2\r\n:-2\r\n,0.10000000000000001\r\n"
    assert are_alike_together([[b"PTTL"], [b"ZSCORE"]], ours, theirs)


@pytest.mark.skipif(MISSING, reason=MISSING_REASON)
def test_a_list_that_is_passed_over_leaves_no_key_watched(tmp_path: Path) -> None:
    members = [b"m%d" % number for number in range(200)]
    unordered = [(b"WATCH", b"k"), (b"SADD", b"k", *members), (b"SORT", b"k", b"BY", b"none")]
    with running_servers(tmp_path) as servers:
        assert servers.compare(unordered) is None
        assert servers.compare([(b"MULTI",), (b"EXEC",)]) is None


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.skipif(MISSING, reason=MISSING_REASON)
def test_connections_that_keep_moving_are_answered_as_redis_does() -> None:
    program = [sys.executable, "-m", "tests.differential", "--seed", "1", "--moving-connections"]
    program += ["--groups", "2", "--commands", "1500", "--processes", "1"]
    done = subprocess.run(program, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
