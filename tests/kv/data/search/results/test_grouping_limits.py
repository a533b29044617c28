"""A list puts a row in many groups, which must not multiply its memory without a limit."""

import pytest

from rafter_kv.data.search import parts
from tests.kv.data.search.kit import Store, indexed

LIMIT_BYTES = 200_000
HEAD = "FT.AGGREGATE i * LOAD 3 list long n APPLY split(@list) AS list"


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Store:
    monkeypatch.setattr(parts, "BYTES_MAX", LIMIT_BYTES)
    values = ",".join(map(str, range(200)))
    return indexed("t TAG", f"HSET a list {values} long {'x' * 5000} n 1")


@pytest.mark.slow
@pytest.mark.parametrize(
    "steps",
    [
        "APPLY @list AS other GROUPBY 1 @list REDUCE COUNT_DISTINCT 1 @other",
        "APPLY @list AS other GROUPBY 1 @list REDUCE TOLIST 1 @other LIMIT 0 1",
        "APPLY @list AS other GROUPBY 1 @list REDUCE RANDOM_SAMPLE 2 @other 200 LIMIT 0 1",
        "GROUPBY 1 @list " + "REDUCE QUANTILE 2 @n 0.5 " * 126,
        "GROUPBY 1 @list REDUCE FIRST_VALUE 1 @long",
        "GROUPBY 2 @list @long",
    ],
    ids=["distinct", "list", "sample", "quantile", "first", "key"],
)
def test_groups_that_would_hold_too_much_are_refused(store: Store, steps: str) -> None:
    reply = store.ask(f"{HEAD} {steps}")
    assert isinstance(reply, str)
    assert "MiB" in reply


def test_values_that_no_group_keeps_do_not_count(store: Store) -> None:
    store.write(*[f"HSET {number} list a,b,c,d,e long {'x' * 5000}" for number in range(20)])
    store.write("DEL a")
    reducers = "REDUCE COUNT_DISTINCT 1 @long REDUCE FIRST_VALUE 1 @long REDUCE TOLIST 1 @long"
    assert store.ask(f"{HEAD} GROUPBY 1 @list {reducers}")[0] == 5
