"""A search outside a transaction: its retries, its waiting and what it leaves behind."""

import gc
import socket
from collections.abc import Iterator

import pytest

from rafter_kv.data.search import portions
from rafter_kv.data.search.indexing.follower import Follower
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.protocol import BUILDING, PENDING
from rafter_kv.data.search.serving import SCANNED_INLINE_MAX
from rafter_kv.results import PAGE_VALUES
from rafter_kv.server.connection import searches
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.kv.server.transactions.kit import Client
from tests.support.garbage import uncollected
from tests.support.waiting import wait_for

SEARCH = "FT.SEARCH i @t:{x} NOCONTENT"


@pytest.fixture
def served() -> Iterator[tuple[FakeServer, Client]]:
    LIBRARIES.load()
    with serving(FakeFrontEnd(3)) as server, Client(server) as client:
        client.pipeline("FT.CREATE i SCHEMA t TAG", "HSET a t x", "HSET b t x")
        yield server, client


def test_a_search_whose_tickets_keep_failing_locks_the_groups(served, monkeypatch) -> None:
    server, client = served
    assert client.pipeline(SEARCH) == [[2, b"a", b"b"]]
    assert server.front_end.clients.searches_locked_total == 0
    monkeypatch.setattr(Follower, "redeem", lambda *_: None)
    assert client.pipeline(SEARCH, "DEL a", SEARCH) == [[2, b"a", b"b"], 1, [1, b"b"]]
    assert server.front_end.clients.searches_locked_total == 2


def test_a_search_is_repeated_even_if_the_node_is_shutting_down(served, monkeypatch) -> None:
    server, client = served

    def shut_down(*_) -> None:
        for connection in [*server.front_end.clients.connections.values()]:
            connection.close_after_replies()

    monkeypatch.setattr(Follower, "redeem", shut_down)
    assert client.pipeline(SEARCH) == [[2, b"a", b"b"]]


@pytest.mark.parametrize("locks", [False, True])
def test_a_suspended_search_is_resumed(served, monkeypatch, locks: bool) -> None:
    server, client = served
    monkeypatch.setattr(portions, "PORTION_COST_MIN", 0)
    monkeypatch.setattr(portions, "PORTION_SECONDS", -1)
    if locks:
        monkeypatch.setattr(Follower, "redeem", lambda *_: None)
    assert client.pipeline(SEARCH, "DEL a", SEARCH) == [[2, b"a", b"b"], 1, [1, b"b"]]
    assert server.front_end.clients.searches_locked_total == 2 * locks


@pytest.mark.interpreted
@pytest.mark.parametrize("locks", [False, True])
def test_a_search_that_is_always_forgotten_gives_up(served, monkeypatch, locks: bool) -> None:
    _, client = served
    monkeypatch.setattr(portions, "PORTION_COST_MIN", 0)
    monkeypatch.setattr(portions, "PORTION_SECONDS", -1)
    if locks:
        monkeypatch.setattr(Follower, "redeem", lambda *_: None)
    monkeypatch.setattr(portions.Portions, "_keep", lambda *_: PENDING + "forgotten")
    assert "TRYAGAIN" in str(client.pipeline(SEARCH))


@pytest.mark.slow
def test_a_search_that_locks_may_gather_many_pages(served, monkeypatch) -> None:
    _, client = served
    monkeypatch.setattr(Follower, "redeem", lambda *_: None)
    monkeypatch.setattr("rafter_kv.data.search.evaluation.paging.PAGE_ROWS", 1)
    count = 4 * PAGE_VALUES
    client.pipeline(SEARCH, *[f"HSET {{a}}{number} t y" for number in range(count)])
    (reply,) = client.pipeline("FT.AGGREGATE i @t:{y} GROUPBY 0 REDUCE COUNT 0 AS n")
    assert reply == [1, [b"n", b"%d" % count]]


def test_a_search_gives_up_on_an_index_that_is_not_built(served, monkeypatch) -> None:
    _, client = served
    monkeypatch.setitem(searches.WAIT_SECONDS, BUILDING, 0.1)
    pairs = [f"{{a}}{number} 1" for number in range(2 * SCANNED_INLINE_MAX)]
    client.pipeline(f"MSET {' '.join(pairs)}", "FT.CREATE j SCHEMA u TAG")
    error, value = client.pipeline("FT.SEARCH j *", "GET {a}0")
    assert "BUSY The index is still being built" in str(error)
    assert value == b"1"


def test_client_list_shows_a_search_that_waits_for_its_index(served) -> None:
    server, client = served
    pairs = [f"{{a}}{number} 1" for number in range(2 * SCANNED_INLINE_MAX)]
    client.pipeline(f"MSET {' '.join(pairs)}", "FT.CREATE j SCHEMA u TAG")
    with socket.create_connection(("127.0.0.1", server.port)) as searcher:
        searcher.sendall(b"FT.SEARCH j *\r\n")
        wait_for(lambda: "wait=search_index" in str(client.pipeline("CLIENT LIST")))


def test_the_sharding_policy_sees_a_search_as_a_use_of_all_groups(served) -> None:
    server, client = served
    sampler = server.front_end.clients.statistics.command_sampler
    server.call(sampler.take)
    client.pipeline(SEARCH)
    (sample,) = server.call(sampler.take)
    assert {server.front_end.group_by_slot[slot] for slot in sample.slots} == {1, 2, 3}


def test_searches_leave_no_reference_cycles(served) -> None:
    _, client = served
    lines = SEARCH, "FT.SEARCH i (", "FT.AGGREGATE i * GROUPBY 1 @t SORTBY 2 @t DESC", "FT.INFO i"
    with uncollected():
        client.pipeline(*lines, "MULTI", "HSET c t x", *lines, "EXEC", "PING")
        gc.set_debug(gc.DEBUG_SAVEALL)
        try:
            gc.collect()
            modules = {type(each).__module__ for each in gc.garbage}
        finally:
            gc.set_debug(0)
            gc.garbage.clear()
    assert not {name for name in modules if name.startswith("rafter")}
