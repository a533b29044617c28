"""The service of a group with reads, entries and results that take several slices."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest

from rafter_core.sessions.batch import Batch
from rafter_core.slices import STEPS_PER_SLICE, STEPS_PER_TURN
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import PAGE_BYTES, PagedArray
from rafterd.kv_service.long_answers import take_page, whole_results
from rafterd.multiraft.routing.outbound import OutboundBatch, Route
from rafterd.multiraft.routing.request_timeout import RequestTimeout
from rafterd.multiraft.routing.requests import (
    Reply,
    decode_reply,
    encode_reply,
)
from rafterd.multiraft.routing.submission import PLAIN, Submission
from tests.daemon.fakes import FakeConnection
from tests.daemon.service_bench import DONE, B, Bench

# ---- what takes long ---------------------------------------------------------------------------

MANY = 40
"""Commands of 500 keys each."""
KEYS = [b"k%d" % number for number in range(2 * STEPS_PER_SLICE - 2)]


def join_pieces(replies: list[tuple[str, Reply]]) -> list[tuple[str, list[Any]]]:
    """Put the pieces of each answer together, as a router does."""
    joined: list[tuple[str, list[Any]]] = []
    is_whole = True
    for name, reply in replies:
        assert reply.status is DONE
        if is_whole:
            joined.append((name, []))
        assert (name, len(joined[-1][1])) == (joined[-1][0], reply.start)
        joined[-1][1].extend(reply.results)
        is_whole = reply.is_last
    assert is_whole
    return joined


@pytest.mark.parametrize("rides", ["before", "after", "round"])
def test_a_read_of_many_keys_is_answered_in_slices_from_one_state(rides: str) -> None:
    bench = Bench().lead()
    if rides == "after":
        bench.submit("old", "SET k7 1")
    bench.put("long", [[b"MGET", *KEYS]] * MANY, [])
    bench.submit("short", "GET k7")
    if rides != "round":
        bench.submit("new", "SET k7 2", origin=B)
    bench.turn()
    bench.echo()
    bench.acknowledge()
    bench.acknowledge()
    (slices,) = bench.slices
    assert len(slices) > MANY // 2
    assert max(slices) < 2 * STEPS_PER_SLICE
    answers = dict(join_pieces(bench.answers))
    seen = {"before": None, "after": b"1", "round": None}[rides]
    if rides == "after":
        # Behind its own router's write, and the other's is in the same entry.
        seen = b"2"
    assert answers["short"] == [seen]
    assert [values[7] for values in answers["long"]] == [seen] * MANY
    names = [name for name, _ in join_pieces(bench.answers)]
    assert names.index("long") + 1 == names.index("short")


def test_reads_after_a_long_read_wait_for_it() -> None:
    bench = Bench().lead()
    bench.put("long", [[b"MGET", *KEYS]] * MANY, [])
    bench.turn()
    bench.submit("short", "GET k7", origin=B)
    bench.submit("write", "SET k7 1", origin=B)
    bench.turn()
    bench.acknowledge()
    assert [name for name, _ in join_pieces(bench.answers)] == ["long", "short", "write"]
    assert dict(join_pieces(bench.answers))["short"] == [None]


# ---- long results ------------------------------------------------------------------------------

MEMBERS = 10_000


def _with_long_list() -> Bench:
    bench = Bench().lead()
    bench.write("RPUSH l " + " ".join(f"m:{number}" for number in range(MEMBERS)))
    bench.slices.clear()
    return bench


def _gathered(replies: list[tuple[str, Reply]], name: str, count: int) -> list[Any]:
    """Return the results that a router makes of all pieces of one answer."""
    commands = [[b"PING"]] * count
    outbound = OutboundBatch(
        Route(1, (1,), 1, 1, RequestTimeout(1.0, lambda: 0.0)),
        1,
        Batch(1, 1, 1, 1, commands),
        [Submission(commands, True, FakeConnection().slot(), 0, PLAIN)],
        0.0,
    )
    pieces = [reply for owner, reply in replies if owner == name]
    assert [reply.is_last for reply in pieces] == [False] * (len(pieces) - 1) + [True]
    for reply in pieces:
        # Over a link each piece is an item of its own.
        item, rest = encode_reply(reply)
        assert rest is None
        piece = decode_reply(msgpack.unpackb(msgpack.packb(item)))
        if not take_page(outbound, piece):
            assert piece.start == len(outbound.results)
            outbound.results += piece.results
    return [
        encode(result, 2) if isinstance(result, PagedArray) else result
        for result in whole_results(outbound)
    ]


@pytest.mark.parametrize("head", [[b"MGET"], [b"HMGET", b"h"]], ids=["MGET", "HMGET"])
def test_large_values_that_are_read_by_name_are_sent_in_pages(head: list[bytes]) -> None:
    bench, value = Bench().lead(), "v" * 60_000
    bench.write(f"SET k {value}")
    bench.write(f"HSET h k {value}")
    bench.put("a", [[*head, *[b"k", b"missing"] * 100], [*head, b"k"]], [])
    bench.turn()
    bench.echo()
    pieces = [reply for name, reply in bench.answers if name == "a"]
    assert max(len(msgpack.packb(encode_reply(each)[0])) for each in pieces) < 2 * PAGE_BYTES
    expected = encode([value.encode(), None] * 100, 2)
    assert _gathered(bench.answers, "a", 2) == [expected, [value.encode()]]


def test_a_long_result_is_sent_in_pages_and_yields_between_them() -> None:
    bench = _with_long_list()
    bench.put("a", [[b"LLEN", b"l"], [b"LRANGE", b"l", b"0", b"-1"], [b"GET", b"k"]], [])
    bench.put("b", [[b"LLEN", b"l"]], [], origin=B)
    bench.turn()
    bench.echo()
    [slices] = bench.slices
    assert len(slices) > MEMBERS // STEPS_PER_TURN
    assert max(slices) < STEPS_PER_TURN
    expected = encode([b"m:%d" % number for number in range(MEMBERS)], 2)
    assert _gathered(bench.answers, "a", 3) == [MEMBERS, expected, None]
    # In order: a router takes an early answer for a sign that the one before it is lost.
    assert [name for name, _ in bench.answers][-2:] == ["a", "b"]


@pytest.mark.slow
def test_a_long_result_between_writes_is_a_point_in_time_view() -> None:
    bench = _with_long_list()
    commands = ["RPUSH l new", "LRANGE l 0 -1", "LPOP l 9990", "LRANGE l 0 -1", "DEL l"]
    bench.put("a", [text.encode().split() for text in commands], [0, 2, 4], sequence=2)
    bench.submit("b", "SET k v", "EXISTS l", origin=B)
    bench.turn()
    bench.acknowledge()
    every = [*[b"m:%d" % number for number in range(MEMBERS)], b"new"]
    results = _gathered(bench.answers, "a", 5)
    popped = encode(every[:9990], 2)
    assert results == [MEMBERS + 1, encode(every, 2), popped, every[9990:], 1]
    assert [name for name, _ in bench.answers][-1] == "b"
