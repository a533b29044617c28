"""Lists in the rows of an aggregation are never nested: each level would multiply their size."""

from tests.kv.data.search.kit import indexed


def test_repeated_samples_of_lists_do_not_grow() -> None:
    level = (
        "APPLY 'split(\"1,2,3\")' AS s GROUPBY 1 @s REDUCE FIRST_VALUE 1 @t AS t "
        "GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @t 3 AS t "
    )
    store = indexed("t TAG", "HSET a t x")
    assert store.ask(f"FT.AGGREGATE i * {level * 4}") == [1, [b"t", [b"x"] * 3]]
