"""Other commands run between the portions of a long search, which still sees one state."""

import pytest

from rafter_core.slices import finish
from rafter_kv.data.search import portions
from rafter_kv.data.search.index_set import followers_of, index_set_of
from rafter_kv.data.search.protocol import CROWDED, DISTURBED, OUTDATED, PENDING
from tests.kv.data.search.kit import Shard, Store, indexed, words_of
from tests.kv.data.slot_transfer.kit import HALF, Move

COUNT = 600
SUM = "FT.AGGREGATE i * LOAD 3 $.n AS n GROUPBY 0 REDUCE SUM 1 @n AS sum"
TOTAL = [1, [b"sum", b"%d" % COUNT]]
QUICK, SLOW = 0.01, 2.0
"""Ticks with which a search takes its documents within HOLD_SECONDS, or does not."""


def slow_store(tick_seconds: float) -> tuple[Store, Shard]:
    store = indexed("$.t AS t TAG", head="ON JSON PREFIX 1 d")
    store.groups[0].run(*[[b"JSON.SET", b"d%d" % at, b"$", b'{"n":1}'] for at in range(COUNT)])
    shard = Shard(store.groups[0])
    shard.rest()
    shard.tick_seconds = tick_seconds
    return store, shard


def suspended(shard: Shard) -> tuple[int, int]:
    keyspace = shard.machine.databases.first
    return len(index_set_of(keyspace).portions), sum(f.readers for f in followers_of(keyspace))


def ask(store: Store, step: bytes, context: bytes = b"") -> object:
    return finish(store.asking([[b"RAFTER.SEARCH", step, b"", context, *words_of(SUM)]]))[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tick_seconds", "pins", "write", "reply"),
    [
        (QUICK, 0, "DEL " + " ".join(f"d{at}" for at in range(COUNT)), TOTAL),
        (QUICK, 0, "JSON.SET d0 $.n 5", TOTAL),
        (QUICK, 0, "FLUSHDB", OUTDATED),
        (SLOW, 1, "SET other 1", TOTAL),
        (SLOW, 1, "JSON.SET d0 $.n 5", DISTURBED),
        (SLOW, 1, "FLUSHALL", OUTDATED),
        (SLOW, 1, "FT.DROPINDEX i", OUTDATED),
        (SLOW, 1, "FT.ALTER i SCHEMA ADD $.n AS n NUMERIC", TOTAL),
        (SLOW, 1, "RAFTER.EVICT ANY d0", DISTURBED),
        (QUICK, 0, "FT.DROPINDEX i DD", TOTAL),
    ],
    ids=lambda each: str(each)[:8],
)
def test_a_write_goes_ahead(tick_seconds: float, pins: int, write: str, reply: object) -> None:
    store, shard = slow_store(tick_seconds)

    def between() -> None:
        assert suspended(shard) == (1, pins)
        store.write(write)
        index_set_of(shard.machine.databases.first)  # as the next search would

    store.between = between
    assert store.ask(SUM) == reply
    assert suspended(shard) == (0, 0)


def test_documents_beyond_the_limit_on_copies_are_read_at_once(monkeypatch) -> None:
    monkeypatch.setattr(portions, "COPIED_BYTES_MAX", 60_000)
    assert slow_store(QUICK)[0].ask(SUM) == TOTAL


def test_abandoned_searches_are_bounded_and_forgotten(monkeypatch) -> None:
    monkeypatch.setattr(portions, "SEARCHES_MAX", 2)
    store, shard = slow_store(SLOW)
    assert [ask(store, b"+ALONE") == CROWDED for _ in range(3)] == [False, False, True]
    assert suspended(shard) == (2, 2)
    shard.rest(portions.KEPT_SECONDS)
    assert suspended(shard) == (0, 0)


def test_the_last_portion_may_be_asked_for_again() -> None:
    store, _ = slow_store(QUICK)
    pending = result = ask(store, b"+ALONE")
    name = str(pending).removeprefix(PENDING).encode()
    while result == pending:
        result = ask(store, b"RESUME", name)
    assert isinstance(result, list)
    assert ask(store, b"RESUME", name) == result


@pytest.mark.slow
def test_a_search_that_only_waited_for_indexing_is_tried_again() -> None:
    store, _ = slow_store(SLOW)
    store.groups[0].run(*[f"JSON.SET d{at} $.n 1" for at in range(COUNT)])
    store.between = lambda: store.write("JSON.SET d0 $.n 1")
    assert store.ask(SUM) == CROWDED


@pytest.mark.slow
def test_a_search_does_not_lose_the_slots_that_are_handed_over_meanwhile() -> None:
    store, _ = slow_store(SLOW)
    move = Move(HALF)
    move.source = store.groups[0]
    move.begin()
    move.source.run(*[f"JSON.SET d{at} $.n 1" for at in range(COUNT)])
    store.between = move.hand_over
    assert store.ask(SUM) == OUTDATED


def test_a_search_begins_again_after_a_snapshot_is_installed() -> None:
    store, shard = slow_store(SLOW)
    other = store.groups[0].follower
    chunks = [*other.save_snapshot(other.prepare_snapshot())]
    store.between = lambda: shard.machine.recover_from_snapshot(chunks)
    assert [store.ask(SUM), store.ask(SUM)] == [OUTDATED, TOTAL]
