import pytest

from rafter_core.slices import STEPS_PER_TURN
from rafter_kv.data.search import parts
from rafter_kv.data.search.evaluation import matching
from rafter_kv.data.search.indexing import vocabulary
from tests.kv.data.search.kit import Store, blob, indexed

COUNT = 3000


@pytest.fixture(scope="module")
def store() -> Store:
    store = indexed("t TEXT n NUMERIC")
    lines = [
        [b"HSET", b"k%d" % at, b"t", b"all w%d" % at, b"n", b"%d" % -at] for at in range(COUNT)
    ]
    store.groups[0].run(*lines)
    store.build()
    return store


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        f"FT.SEARCH i all LIMIT 0 {COUNT}",
        f"FT.SEARCH i * SORTBY t NOCONTENT LIMIT 0 {COUNT}",
        "FT.AGGREGATE i * GROUPBY 1 @t REDUCE SUM 1 @n AS s SORTBY 2 @s DESC",
    ],
)
def test_a_large_result_is_computed_in_short_steps(store: Store, line: str) -> None:
    reply = store.ask(line)
    assert reply[0] == COUNT
    assert len(reply) > COUNT
    assert len(store.costs) > 50
    assert max(store.costs) <= 2 * STEPS_PER_TURN


def test_a_late_page_has_the_right_documents(store: Store) -> None:
    assert store.keys("*", "SORTBY n LIMIT 2998 5") == ["k1", "k0"]
    assert store.ask("FT.SEARCH i * LIMIT 5000 5") == [COUNT]


@pytest.mark.parametrize("huge", [2**63 - 1, 10**19 - 1])
def test_offsets_and_counts_may_exceed_native_integers(huge: int) -> None:
    store = indexed(
        "v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
        [b"HSET", b"a", b"v", blob(1)],
        [b"HSET", b"b", b"v", blob(2)],
    )
    for query in "*", f"*=>[KNN {huge} @v $v]":
        assert store.keys(query, f"LIMIT 1 {huge} PARAMS 2 v", blob(0)) == ["b"]
        assert store.keys(query, f"LIMIT {huge} {huge} PARAMS 2 v", blob(0)) == []


@pytest.mark.parametrize(
    ("module", "limit", "line", "error"),
    [
        (parts, "RESULTS_MAX", "FT.SEARCH i * LIMIT 0 999", "use LIMIT"),
        (parts, "RESULTS_MAX", "FT.AGGREGATE i *", "use LIMIT"),
        (parts, "ROWS_MAX", "FT.AGGREGATE i * GROUPBY 0 REDUCE COUNT 0", "narrow the query"),
        (parts, "BYTES_MAX", "FT.SEARCH i * LIMIT 0 999", "RETURN or LOAD"),
        (vocabulary, "EXPANSIONS_MAX", "FT.SEARCH i w1*", "make it longer"),
        pytest.param(
            matching, "COST_MAX", "FT.SEARCH i %w1%", "too much work", marks=pytest.mark.interpreted
        ),
    ],
)
def test_past_a_limit_there_is_an_error_and_no_partial_result(
    store: Store, monkeypatch, module: object, limit: str, line: str, error: str
) -> None:
    monkeypatch.setattr(module, limit, 500)
    assert error in store.ask(line)
    assert store.keys("w7") == ["k7"]


@pytest.mark.interpreted
@pytest.mark.parametrize("options", ["", "SORTBY n"])
@pytest.mark.parametrize("pattern", ["%%x{}%%", "*x{}*", "w'?x{}'"])
def test_too_many_patterns_are_refused_before_any_is_expanded(
    store: Store, monkeypatch, pattern: str, options: str
) -> None:
    monkeypatch.setattr(matching, "COST_MAX", 10 * COUNT)
    assert "too much work" in store.keys("|".join(map(pattern.format, range(50))), options)
    assert sum(store.costs) < COUNT
