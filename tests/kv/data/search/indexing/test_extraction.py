import json

import pytest

from rafter_core.slices import STEPS_PER_TURN
from rafter_kv.data.search.index_set import followers_of
from tests.kv.data.search.kit import Store, blob, indexed

VECTOR = "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"


def with_json(field: str, value: object) -> Store:
    document = json.dumps({"f": value}).encode()
    return indexed(f"$.f AS f {field}", [b"JSON.SET", b"a", b"$", document], head="ON JSON")


@pytest.mark.parametrize(
    ("field", "value", "query", "is_found"),
    [
        ("TAG", "a,b", r"@f:{a\,b}", True),
        ("TAG SEPARATOR ,", "a, b", "@f:{b}", True),
        ("TAG", ["x", None, True], "@f:{x} @f:{true}", True),
        ("TAG INDEXMISSING", None, "ismissing(@f)", True),
        ("NUMERIC", [1, 9], "@f:[8 9]", True),
        ("NUMERIC", [1, 9], "@f:[2 8]", False),
        ("GEO", ["1,1", "50,50"], "@f:[50 50 1 m]", True),
        ("TEXT", ["red", "fox"], "red fox", True),
        ("TEXT", ["red", "fox"], '"red fox"', False),
        ("TEXT", 'line\n"Über"', "über", True),
        ("TEXT NOSTEM", "foxes", "fox", False),
        ("TEXT NOINDEX SORTABLE", "fox", "fox", False),
    ],
)
def test_json_values_are_indexed(field: str, value: object, query: str, is_found: bool) -> None:
    store = with_json(field, value)
    assert store.keys("*") == ["a"]
    assert store.keys(query) == ["a"] * is_found


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("NUMERIC", "1"),
        ("TEXT", {}),
        ("GEO", "1,99"),
        (VECTOR, [1]),
        (VECTOR, [1, "2"]),
        (VECTOR, [1, 1e99]),
    ],
)
def test_an_unsuitable_json_value_counts_as_a_failure(field: str, value: object) -> None:
    store = with_json(field, value)
    assert (store.keys("*"), store.info()[b"hash_indexing_failures"]) == ([], 1)


@pytest.mark.parametrize(
    ("field", "value"),
    [("NUMERIC", b"nan"), ("GEO", b"1"), (VECTOR, b"short"), (VECTOR, blob(1, float("inf")))],
)
def test_a_failure_ends_when_the_field_does(field: str, value: bytes) -> None:
    store = indexed(f"f {field}", [b"HSET", b"a", b"f", value, b"g", b""])
    assert (store.keys("*"), store.info()[b"hash_indexing_failures"]) == ([], 1)
    store.write("HDEL a f")
    assert (store.keys("*"), store.info()[b"hash_indexing_failures"]) == (["a"], 0)


@pytest.mark.slow
def test_a_long_text_is_indexed_and_removed_in_short_steps() -> None:
    store = indexed("f TEXT")
    keyspace = store.groups[0].machine.databases.first
    (follower,) = followers_of(keyspace)
    text = b" ".join(b"w%d" % (number % 9000) for number in range(40_000))
    for command, found in (([b"HSET", b"a", b"f", text], ["a"]), ([b"DEL", b"a"], [])):
        store.write(command)
        costs = [*follower.catching_up(keyspace)]
        assert len(costs) > 30
        assert max(costs) < 2 * STEPS_PER_TURN
        assert store.keys('"w8999 w0"') == found
    assert (store.info()[b"num_terms"], store.info()[b"inverted_sz_mb"]) == (0, 0)
