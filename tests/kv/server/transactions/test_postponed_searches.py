"""A search under locks gives way to waiting requests. Here every search counts as long."""

import itertools
from collections.abc import Iterator

import pytest

from rafter_kv.data.script_requests import CALL, EXECUTE
from rafter_kv.data.search import portions
from rafter_kv.data.search.index_set import followers_of, index_set_of
from rafter_kv.data.search.indexing.follower import Follower
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.resources import IndexEnvironment
from rafter_kv.server.script_effects import searches
from rafter_kv.server.transactions.relocation import Homes
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.kv.server.transactions.kit import Client

SUM = "FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 @n AS sum"
SCRIPT = f"EVAL redis.call('SET','k',1);return(redis.pcall(unpack(ARGV))) 0 {SUM}"
BRIEF_MS, LONG_MS = 1, 1_000_000


def total(number: int) -> list[object]:
    return [1, [b"sum", b"%d" % number]]


@pytest.fixture(params=[1, 3], ids=["one group", "three groups"])
def front(request: pytest.FixtureRequest) -> FakeFrontEnd:
    return FakeFrontEnd(request.param)


@pytest.fixture
def client(front: FakeFrontEnd, monkeypatch) -> Iterator[Client]:
    LIBRARIES.load()
    with serving(front) as server, Client(server) as client:
        client.pipeline("SELECT 2", "FT.CREATE i PREFIX 3 a b c SCHEMA n NUMERIC")
        client.pipeline("HSET a n 1", "HSET b n 2", SUM)
        monkeypatch.setattr(portions, "PORTION_COST_MIN", 0)
        monkeypatch.setattr(portions, "PORTION_SECONDS", -1)
        monkeypatch.setattr(searches, "CHECK_SECONDS", 0)
        monkeypatch.setattr(searches, "ASSURED_SECONDS", 0)
        monkeypatch.setattr(searches, "HOLD_SECONDS", 100)
        yield client
    for databases in front.databases.values():
        for keyspace in databases.used():
            assert not index_set_of(keyspace).portions
            assert not any(each.readers for each in followers_of(keyspace))


@pytest.fixture
def waiting(front: FakeFrontEnd, monkeypatch):
    """Return a function that lets a request wait, from a search's first portion on."""

    def begin(milliseconds: int) -> None:
        waits = itertools.chain([0] * len(front.groups), itertools.repeat(milliseconds))
        monkeypatch.setattr(IndexEnvironment, "longest_wait_ms", lambda _: next(waits))

    return begin


@pytest.mark.slow
@pytest.mark.parametrize("wait_ms", [0, BRIEF_MS])
def test_each_search_sees_the_state_at_its_place(front, client, waiting, wait_ms: int) -> None:
    waiting(wait_ms)
    *_, replies, after = client.pipeline(
        "MULTI", SUM, "HSET c n 4", SUM, "DEL a c", SUM, "HSET b n 9", "EXEC", SUM
    )
    assert (replies, after) == ([total(3), 1, total(7), 2, total(2), 0], total(9))
    locked = [commands[-1] for _, commands, _ in front.lanes.traffic if commands[0][0] == CALL]
    assert any(b"RELEASE" in each for each in locked) == (not wait_ms)


@pytest.mark.slow
@pytest.mark.parametrize("last", ["FLUSHALL", "SWAPDB 2 3", "FT.DROPINDEX i DD"])
def test_all_is_answered_while_nobody_waits(client: Client, last: str) -> None:
    assert client.pipeline("MULTI", SUM, SCRIPT, last, "EXEC")[-1][:2] == [total(3)] * 2


def test_a_search_goes_on_taking_without_locks_and_later_ones_fail(client, waiting) -> None:
    waiting(LONG_MS)
    first, count, second = client.pipeline("MULTI", SUM, "INCR k", SUM, "EXEC")[-1]
    assert (first, count) == (total(3), 1)
    assert "BUSY The search has kept" in str(second)


@pytest.mark.slow
@pytest.mark.parametrize("at", [0, 1])
def test_a_search_that_is_still_taking_fails_if_documents_are_written(client, waiting, at) -> None:
    waiting(LONG_MS)
    lines = ["HSET a n 5"]
    lines.insert(at, SUM)
    *_, replies, after = client.pipeline("MULTI", *lines, "EXEC", SUM)
    assert "BUSY" in str(replies[at])
    assert after == total(7)


def test_a_script_is_undone_once_others_have_waited_for_long(client, waiting) -> None:
    waiting(LONG_MS)
    error, count = client.pipeline(SCRIPT, "EXISTS k")
    assert "BUSY The search has kept" in str(error)
    assert count == 0
    waiting(BRIEF_MS)
    assert client.pipeline(SCRIPT, "EXISTS k") == [total(3), 1]


def test_a_search_whose_tickets_fail_is_postponed_too(client, waiting, monkeypatch) -> None:
    monkeypatch.setattr(Follower, "redeem", lambda *_: None)
    waiting(LONG_MS)
    assert client.pipeline(SUM) == [total(3)]


def test_a_stopped_script_is_not_run_again_by_another_shard(client, waiting, monkeypatch) -> None:
    homes = iter([None])  # the first attempt finds that another shard would be better
    monkeypatch.setattr(Homes, "choose", lambda *_: next(homes, client.front.groups[-1]))
    waiting(LONG_MS)
    assert "BUSY The search has kept" in client.run(SCRIPT)
    assert not client.requests(EXECUTE)


@pytest.mark.slow
def test_short_scripts_of_one_transaction_give_way_together(client, waiting, monkeypatch) -> None:
    monkeypatch.setattr(searches, "PORTION_SECONDS", 1e-9)  # so the budget counts steps
    monkeypatch.setattr(searches, "ASSURED_SECONDS", 150e-9)
    waiting(LONG_MS)
    assert client.pipeline(SCRIPT, "DEL k") == [total(3), 1]
    replies = client.pipeline("MULTI", *[SCRIPT] * 40, "EXEC")[-1]
    assert "BUSY The search has kept" in str(replies)
    assert client.pipeline("EXISTS k") == [int(isinstance(replies, list))]
