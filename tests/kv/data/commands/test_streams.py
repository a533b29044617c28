"""Entries of streams, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.differential.streams import COMMAND, ENTRIES
from tests.kv.differential import Pair
from tests.kv.stream_comparison import run_streams


@pytest.mark.slow
@settings(max_examples=250, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=40))
def test_entries_are_kept_as_redis_keeps_them(
    pair: Pair, commands: list[tuple[bytes, ...]]
) -> None:
    pair.clear()
    run_streams(pair, [*ENTRIES, *commands])


@pytest.mark.slow
def test_approximate_maxlen_removes_as_much_as_redis_does(pair: Pair) -> None:
    pair.clear()
    commands: list[tuple[bytes, ...]] = []
    commands += [(b"XADD", b"s", b"%d" % at, b"f", b"v") for at in range(1, 651)]
    commands += [(b"XDEL", b"s", b"%d" % at) for at in range(120, 460, 3)]
    for words in (
        b"MAXLEN ~ 500", b"MAXLEN ~ 400 LIMIT 80", b"MAXLEN ~ 300 LIMIT 0", b"MINID ~ 290",
        b"MINID 250", b"MINID ~ 301", b"MAXLEN 150", b"MAXLEN ~ 0 LIMIT 50", b"MAXLEN ~ 0",
    ):  # fmt: skip
        commands += [(b"XTRIM", b"s", *words.split()), (b"XINFO", b"STREAM", b"s")]
        commands += [(b"XADD", b"s", b"700-*", b"f", b"v")] * 30
    run_streams(pair, commands)


@pytest.mark.slow
def test_approximate_minid_counts_the_deleted_end_of_a_chunk(pair: Pair) -> None:
    pair.clear()
    lines = [b"XADD s %d f v" % at for at in range(1, 351)]
    lines += [b"XDEL s 100 99 200 350", b"COPY s t", b"XDEL s 5"]
    lines += [b"XTRIM s MINID " + end for end in (b"~ 99", b"~ 100", b"~ 101", b"200", b"~ 350")]
    run_streams(pair, [tuple(line.split()) for line in lines])


def test_generated_ids_use_the_log_time(pair: Pair) -> None:
    pair.clear()
    pair.now_ms = 5000
    add = (b"XADD", b"s", b"*", b"f", b"v")
    assert [pair.ours(add), pair.ours(add)] == [b"5000-0", b"5000-1"]
    pair.now_ms = 4000
    assert pair.ours(add) == b"5000-2"
    pair.now_ms = 6000
    assert pair.ours(add) == b"6000-0"


def test_the_last_id_is_not_set_below_a_deleted_one(pair: Pair) -> None:
    """Redis 7.0 does that, and may then delete an entry of an ID that was used before."""
    pair.clear()
    run_streams(pair, [*ENTRIES, (b"XDEL", b"s", b"3", b"4-7")])
    error = "-ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"
    assert pair.ours((b"XSETID", b"s", b"4-6")) == error
    assert pair.ours((b"XSETID", b"s", b"4-7")) == "+OK"
