"""`entries-read` and `lag` of consumer groups after trimming and deletion."""

from random import Random

import pytest

from rafter_kv.resp.reply_encoding import encode
from tests.differential.replies import are_alike
from tests.kv.data.commands.stream_kit import Group
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_port
from tests.support.scale import scaled
from tests.support.tools import need_tool

OVERTAKEN = """XGROUP CREATE s g 0 MKSTREAM; XADD s 1 f v; XREADGROUP GROUP g c STREAMS s >;
XADD s 2 f v; XADD s 3 f v; XADD s 4 f v; XADD s MAXLEN 2 5 f v"""
READ = "XREADGROUP GROUP g c COUNT 1 STREAMS s >"


def progress(group):
    (reply,) = group("XINFO GROUPS s")
    return reply[-3], reply[-1]


def test_the_lag_is_what_is_left_to_read_after_trimming_has_overtaken_a_group():
    group = Group(OVERTAKEN)
    assert progress(group) == (1, 2)
    for expected in ((4, 1), (5, 0)):
        group(READ)
        assert progress(group) == expected


def test_a_count_that_level_4_has_left_wrong_is_corrected_at_the_end_of_the_stream():
    group = Group(f"{OVERTAKEN}; {READ}; {READ}", level=4)
    assert progress(group) == (3, 2)
    group.level = 5
    group("XADD s 6 f v")
    group(READ)
    assert progress(group) == (6, 0)


@pytest.mark.parametrize(("level", "expected"), [(4, (9, -8)), (5, (1, 0))])
@pytest.mark.parametrize("line", ["SETID s g $", "CREATE s h $"])
def test_entries_read_cannot_be_set_above_the_entries_added(line, level, expected):
    group = Group(f"XADD s 1 f v; XGROUP CREATE s g 0; XGROUP {line} ENTRIESREAD 9", level)
    reply = group("XINFO GROUPS s")[-1]
    assert (reply[-3], reply[-1]) == expected


def random_lines(random):
    yield from ("XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE s h $")
    last = 0
    for _ in range(30):
        for _ in range(random.choice([0, 0, 1, 3])):
            last += 1
            yield f"XADD s {last} f v"
        name, count = random.choice("gh"), random.randint(0, 6)
        near, policy = (
            random.randint(max(0, last - 7), last),
            random.choice(["DELREF", "ACKED", ""]),
        )
        yield random.choice([
            *[f"XREADGROUP GROUP {name} c COUNT {count} STREAMS s >"] * 3,
            f"XTRIM s MAXLEN {count} {policy}", f"XTRIM s MINID {near} {policy}", f"XDEL s {near}",
            f"XACKDEL s {name} {policy} IDS 1 {near}", f"XACK s {name} {near}",
            f"XGROUP SETID s {name} {near}",
        ])  # fmt: skip
        yield "XINFO GROUPS s"
    yield "XINFO STREAM s FULL"


@pytest.mark.slow
def test_random_trims_and_deletions_leave_the_counts_of_redis_8(tmp_path):
    with (
        running_redis_port(tmp_path, program=need_tool("redis-server")) as port,
        RawClient(port) as redis,
    ):
        for seed in range(scaled(40, 1000)):
            group = Group()
            redis.command(b"FLUSHALL")
            for line in random_lines(Random(seed)):
                command = line.encode().split()
                ours, theirs = encode(group(line), 2), redis.command(*command)
                assert are_alike(command, ours, theirs), (seed, line, ours, theirs)
