"""Searches over several groups: equal to brute force, independent of the division, of one state."""

from random import Random

import pytest

from rafter_kv.data.search.indexing.history import CHANGES_MAX, TICKET_MILLISECONDS
from rafter_kv.data.search.protocol import FORBIDDEN, OUTDATED, pack_grants
from tests.kv.data.search.kit import Store, blob, indexed
from tests.support.scale import scaled
from tests.support.search_model import RandomSearch, definition, random_document, writes

AGGREGATIONS = [
    "GROUPBY 1 @tag REDUCE COUNT 0 REDUCE STDDEV 1 @n REDUCE TOLIST 1 @title",
    "GROUPBY 1 @exact REDUCE QUANTILE 2 @n 0.5 REDUCE FIRST_VALUE 1 @body",
    "ADDSCORES LOAD 1 @__key APPLY '@n / 3' AS third SORTBY 2 @third DESC MAX 7",
    "APPLY '@n / 7' AS x GROUPBY 0 REDUCE SUM 1 @x REDUCE RANDOM_SAMPLE 2 @x 3",
]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(3, 120)))
def test_random_searches_equal_brute_force_however_the_keys_are_divided(seed: int) -> None:
    rng, is_json, metric = Random(seed), seed % 2 == 1, ("L2", "IP", "COSINE")[seed % 3]
    stores, documents = [Store(1), Store(3)], {}
    for store in stores:
        store.write([b"FT.CREATE", b"i", *definition(is_json, metric)])
    for count in (90, *[4] * 7):
        for _ in range(count):
            key = b"doc:%d" % rng.randrange(110)
            documents[key] = random_document(rng)
            commands = writes(key, documents[key], is_json)
            if rng.random() < 0.15:
                del documents[key], commands[1]
            for store in stores:
                store.write(*commands)
        for _ in range(6):
            search = RandomSearch(rng, b"i", metric)
            whole, divided = (store.ask(search.command) for store in stores)
            assert not search.mismatch(whole, documents)
            assert divided == whole
    for steps in AGGREGATIONS:
        whole, divided = (store.ask(f"FT.AGGREGATE i 'run|fox' {steps}") for store in stores)
        assert len(whole) > 1
        assert divided == whole


def tokens() -> Store:
    schema = "kind TAG n NUMERIC body TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    return indexed(schema, "HSET a kind token body word", "HSET b kind other body word", count=2)


@pytest.mark.slow
@pytest.mark.parametrize(
    "commands",
    [
        ["HSET c kind token"],
        ["DEL a"],
        ["HSET a unindexed 1"],
        ["HSET b kind token", "HSET b kind other"],
        ["HSET c kind token", "DEL c"],
        ["FLUSHALL", "FT.CREATE i SCHEMA kind TAG"],
        ["FT.ALTER i SCHEMA ADD more TAG"],
        [f"HSET c n {number}" for number in range(CHANGES_MAX + 1)],
    ],
    ids=["comes", "goes", "changes", "passes by", "passes through", "flush", "alter", "overflow"],
)
def test_a_match_that_changes_between_the_rounds_outdates_the_search(commands: list[str]) -> None:
    store = tokens()
    store.between = lambda: store.write(*commands)
    assert store.keys("@kind:{token}") == OUTDATED
    assert isinstance(store.keys("@kind:{token}"), list)


def test_writes_beside_the_query_do_not_outdate_it() -> None:
    store = tokens()
    store.between = lambda: store.write("HSET b n 1", "HSET c kind other", "DEL c", "SET d e")
    assert store.keys("@kind:{token}") == ["a"]


def test_a_ranked_search_is_outdated_by_new_statistics_only() -> None:
    store = tokens()
    store.write("HSET c body unrelated")
    store.between = lambda: store.write("HSET c n 1")
    assert store.keys("word") == ["a", "b"]
    store.between = lambda: store.write("HSET d body unrelated")
    assert store.keys("word") == OUTDATED
    store.between = lambda: store.write("HSET e body unrelated")
    assert store.keys("word", "SORTBY kind") == ["b", "a"]


def test_only_a_near_vector_outdates_a_search_for_neighbors() -> None:
    store = tokens()
    store.write(*[[b"HSET", b"k%d" % at, b"v", blob(at)] for at in range(12)])
    search = "*=>[KNN 2 @v $q]", "PARAMS 2 q", blob(0)
    store.between = lambda: store.write([b"HSET", b"far", b"v", blob(99)], "DEL k11")
    assert store.keys(*search) == ["k0", "k1"]
    store.between = lambda: store.write([b"HSET", b"near", b"v", blob(0.5)], "DEL near")
    assert store.keys(*search) == OUTDATED


@pytest.mark.parametrize("expiry", ["PEXPIRE a 10", "HPEXPIRE a 10 FIELDS 1 kind"])
def test_a_match_that_expires_between_the_rounds_outdates_the_search(expiry: str) -> None:
    store = tokens()
    store.write(expiry)
    store.between = lambda: store.advance(20)
    assert store.keys("@kind:{token}") == OUTDATED


def test_another_replica_does_not_honor_a_ticket() -> None:
    store = tokens()

    def fail_over() -> None:
        store.groups[0].machine = store.groups[0].follower

    store.between = fail_over
    assert store.keys("@kind:{token}") == OUTDATED


def test_the_ticket_of_an_abandoned_search_ends() -> None:
    store = tokens()

    def linger() -> None:
        store.advance(TICKET_MILLISECONDS + 1)
        store.write("SET {a} 1", "SET {b} 1")

    store.between = linger
    assert store.keys("@kind:{token}") == OUTDATED


def test_tag_values_are_those_of_one_state() -> None:
    store = tokens()
    store.between = lambda: store.write("HSET a n 1")
    assert store.ask("FT.TAGVALS i kind") == [b"other", b"token"]
    store.between = lambda: store.write("HSET a kind third")
    assert store.ask("FT.TAGVALS i kind") == OUTDATED


@pytest.mark.parametrize(
    ("permissions", "is_allowed"),
    [
        ([[b"*"]], True),
        ([[b"a:*", b"b*"]], True),
        ([[b"x*"], [b"a*", b"b:*"]], True),
        ([[b"a:*"], [b"b:*"]], False),
        ([[b"a:1*", b"b:*"]], False),
        ([[b"a:", b"b:"]], False),
        ([[b"a:\\*", b"b:*"]], False),
        ([], False),
    ],
)
def test_one_set_of_patterns_must_cover_all_prefixes(permissions, is_allowed: bool) -> None:
    store = indexed("t TAG", "HSET a:1 t x", head="PREFIX 2 a: b:", count=2)
    for line in ("FT.SEARCH i *", "FT.AGGREGATE i *", "FT.TAGVALS i t", "FT.INFO i"):
        assert (store.ask(line, grants=pack_grants(permissions)) != FORBIDDEN) == is_allowed
