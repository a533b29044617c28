import pytest

from tests.kv.data.search.kit import indexed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("steps", "total", "values"),
    [
        ("LIMIT 1 2 SORTBY 2 @n DESC", 6, "43"),
        ("SORTBY 2 @n DESC LIMIT 1 2", 6, "43"),
        ("SORTBY 2 @n DESC MAX 2", 6, "54"),
        ("SORTBY 2 @n DESC MAX 2 LIMIT 2 2", 6, "32"),
        ("SORTBY 2 @n DESC LIMIT 0 0", 6, ""),
        ("SORTBY 2 @n DESC LIMIT 0 2 SORTBY 1 @n", 6, "45"),
        ("FILTER @n>1 LIMIT 3 9", 4, "5"),
        ("APPLY @n%2 AS n GROUPBY 1 @n LIMIT 0 0", 2, ""),
        ("LIMIT 0 4 GROUPBY 0 REDUCE COUNT 0 AS n", 1, "4"),
    ],
)
def test_a_page_is_cut_from_all_rows_which_the_total_counts(steps, total, values) -> None:
    store = indexed("n NUMERIC", *[f"HSET k{n} n {n}" for n in range(6)], count=2)
    line = f"FT.AGGREGATE i * {steps}"
    assert store.ask(line) == [total, *[[b"n", each.encode()] for each in values]]
    assert store.ask(line, protocol=3)[b"total_results"] == total


@pytest.mark.parametrize(
    ("field", "load", "is_folded"),
    [
        ("TAG SORTABLE", "", True),
        ("TEXT SORTABLE", "", True),
        ("TAG", "", False),
        ("TAG SORTABLE UNF", "", False),
        ("TAG CASESENSITIVE SORTABLE", "", False),
        ("TAG SORTABLE", "LOAD 1 @c", False),
    ],
)
def test_a_sortable_field_of_a_hash_is_in_lower_case(field, load, is_folded) -> None:
    store = indexed(f"c {field}", "HSET a c ÅS", "HSET b c Ås", count=2)
    rows = store.ask(f"FT.AGGREGATE i * {load} GROUPBY 1 @c")[1:]
    assert [row[1].decode() for row in rows] == (["ås"] if is_folded else ["ÅS", "Ås"])


def test_json_keeps_its_case_and_false_fails_a_filter() -> None:
    writes = "JSON.SET a $ '[true,\"A\"]'", "JSON.SET b $ '[false,\"B\"]'"
    store = indexed("$[0] AS done TAG $[1] AS c TAG SORTABLE", *writes, head="ON JSON", count=2)
    assert store.ask("FT.AGGREGATE i * FILTER @done GROUPBY 1 @c") == [1, [b"c", b"A"]]
    assert store.ask("FT.AGGREGATE i * FILTER !@done") == [1, [b"done", b"0"]]
