import pytest

from tests.kv.data.search.kit import indexed


def test_fields_are_where_node_redis_reads_them() -> None:
    reply = indexed("t TEXT", head="STOPWORDS 1 der", count=2).ask("FT.INFO i")
    names = reply[::2]
    assert [names.index(name) for name in (b"num_docs", b"hash_indexing_failures")] == [4, 23]
    assert names[29:36] == [
        b"gc_stats", b"cursor_stats", b"stopwords_list", b"dialect_stats", b"Index Errors",
        b"field statistics", b"rafter_definition",
    ]  # fmt: skip
    assert None not in reply


def test_figures_follow_documents_and_searches() -> None:
    store = indexed("t TEXT SORTABLE", "HSET a t 'red red'", "HSET bb t fox", count=2)
    store.keys("red")
    info = store.info()
    assert info[b"key_table_size_mb"] * 2**20 == 3
    assert info[b"sortable_values_size_mb"] * 2**20 == 10
    assert info[b"offsets_per_term_avg"] == 1.5
    assert info[b"total_indexing_time"] > 0
    assert info[b"number_of_uses"] == 1
    assert [*info[b"dialect_stats"].values()] == [0, 1, 0, 0]


def test_the_last_failure_of_any_group_is_named() -> None:
    store = indexed("t TAG n NUMERIC", count=3)
    for count, key in enumerate("dbca", 1):
        store.write(f"HSET {key} t x n much")
        errors = [*store.info()[b"Index Errors"].values()]
        assert errors == [count, b"Invalid numeric value: 'much'", key.encode()]
    store.write("HSET b n 1")
    tag, number = ([*each[b"Index Errors"].values()] for each in store.info()[b"field statistics"])
    assert (tag, number) == ([0, b"N/A", b"N/A"], [3, *errors[1:]])


@pytest.mark.parametrize(
    ("kind", "value", "reason"),
    [
        ("TEXT", "1", b"Invalid JSON type for a TEXT field"),
        ("GEO", '"north"', b"Invalid geo value: 'north'"),
        ("VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2", "[1]", b"expected 2 finite"),
    ],
)
def test_a_json_document_that_fails_has_a_reason(kind: str, value: str, reason: bytes) -> None:
    store = indexed(f"$.t TAG $.f {kind}", f"JSON.SET a $ '{{\"f\":{value}}}'", head="ON JSON")
    assert reason in store.info()[b"field statistics"][1][b"Index Errors"][b"last indexing error"]
