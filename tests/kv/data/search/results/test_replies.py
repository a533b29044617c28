import pytest

from tests.kv.data.search.kit import Store, indexed


@pytest.fixture(scope="module")
def hashes() -> Store:
    return indexed(
        "name TEXT SORTABLE NOSTEM price AS cost NUMERIC kind TAG",
        "HSET a name Apple price 3 kind fruit",
        "HSET b name Bean price 0.5 kind seed",
        "HSET c name Cherry price 8 kind fruit note red",
        "HSET d name Dust",
        count=2,
    )


def test_a_search_has_the_shapes_of_both_protocols(hashes: Store) -> None:
    line = "FT.SEARCH i @cost:[8] RETURN 5 cost note AS color absent WITHSCORES"
    assert hashes.ask(line) == [1, b"c", b"0", [b"cost", b"8", b"color", b"red"]]
    result = {b"id": b"c", b"score": 0, b"extra_attributes": {b"cost": b"8", b"color": b"red"}}
    assert hashes.ask(line, protocol=3) == {
        b"attributes": [], b"format": b"STRING", b"results": [result | {b"values": []}],
        b"total_results": 1, b"warning": [],
    }  # fmt: skip


def test_a_json_document_is_returned_whole_or_by_paths() -> None:
    text = '{"n":2.0,"s":"x","list":[1,{"b":true}]}'
    store = indexed("$.n AS n NUMERIC", f"JSON.SET a $ '{text}'", head="ON JSON")
    assert store.ask("FT.SEARCH i *") == [1, b"a", [b"$", text.encode()]]
    assert store.ask("FT.SEARCH i * RETURN 6 n $.s AS s $.list $..b")[2] == [
        b"n", b"2", b"s", b"x", b"$.list", b'[1,{"b":true}]', b"$..b", b"1",
    ]  # fmt: skip


def test_information_has_the_order_that_clients_read(hashes: Store) -> None:
    reply = hashes.ask("FT.INFO i")
    info = dict(zip(reply[::2], reply[1::2], strict=True))
    assert info[b"index_definition"][:4] == [b"key_type", b"HASH", b"prefixes", [b""]]
    assert [b" ".join(field) for field in info[b"attributes"]] == [
        b"identifier name attribute name type TEXT WEIGHT 1 SORTABLE NOSTEM",
        b"identifier price attribute cost type NUMERIC",
        b"identifier kind attribute kind type TAG SEPARATOR ,",
    ]
    assert info[b"num_docs"] == 4
    assert hashes.info()[b"attributes"][0][b"flags"] == [b"SORTABLE", b"NOSTEM"]


def text_of(value: object) -> str:
    if isinstance(value, list):
        return f"[{' '.join(map(text_of, value))}]"
    return value.decode() if isinstance(value, bytes) else str(value)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("steps", "rows"),
    [
        ("LOAD 3 @__key AS k LIMIT 1 2", "[k b] [k c]"),
        ("LOAD * FILTER '@note == \"red\"'", "[note red name Cherry price 8 kind fruit]"),
        ("SORTBY 2 @cost DESC", "[cost 8] [cost 3] [cost 0.5] []"),
        ("SORTBY 4 @kind DESC @cost ASC MAX 2", "[kind seed cost 0.5] [kind fruit cost 3]"),
        ("APPLY @cost*2 AS x FILTER @x>6", "[cost 8 x 16]"),
        ("GROUPBY 1 @kind REDUCE COUNT 0 AS n", "[kind fruit n 2] [kind seed n 1] [kind None n 1]"),
        ("GROUPBY 0 REDUCE AVG 1 @cost", "[__generated_aliasavgcost 3.83333333333]"),
        ("GROUPBY 0 REDUCE MIN 1 cost AS a REDUCE MAX 1 cost AS b", "[a 0.5 b 8]"),
        ("GROUPBY 0 REDUCE SUM 1 cost AS a REDUCE STDDEV 1 cost AS b", "[a 11.5 b 3.81881307913]"),
        (
            "GROUPBY 0 REDUCE QUANTILE 2 cost 0.5 AS a REDUCE COUNT_DISTINCT 1 kind AS b",
            "[a 3 b 2]",
        ),
        ("GROUPBY 0 REDUCE TOLIST 1 @kind AS a", "[a [fruit seed]]"),
        ("GROUPBY 0 REDUCE FIRST_VALUE 4 @name BY @cost DESC AS a", "[a cherry]"),
        ("APPLY 'split(\"x,y\")' AS s GROUPBY 1 @s REDUCE COUNT 0 AS n", "[s x n 4] [s y n 4]"),
        (
            "GROUPBY 1 @kind REDUCE COUNT 0 AS n GROUPBY 1 @n REDUCE COUNT 0 AS m",
            "[n 1 m 2] [n 2 m 1]",
        ),
    ],
)
def test_an_aggregation_runs_its_steps(hashes: Store, steps: str, rows: str) -> None:
    reply = hashes.ask(f"FT.AGGREGATE i * {steps}")
    assert " ".join(map(text_of, reply[1:])) == rows


def test_a_cursor_has_all_rows_at_once(hashes: Store) -> None:
    assert hashes.ask("FT.AGGREGATE i * WITHCURSOR COUNT 1") == [[4, [], [], [], []], 0]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("FT.SEARCH i * SORTBY note", "Property `note` not loaded nor in schema"),
        ("FT.AGGREGATE i * APPLY @note AS x", "Property `note` not loaded nor in schema"),
        ("FT.AGGREGATE i * GROUPBY 1 @kind SORTBY 1 @cost", "`cost` not loaded nor in pipeline"),
        ("FT.AGGREGATE i * GROUPBY 0 REDUCE HLL 1 @cost", "REDUCE HLL is not supported"),
        ("FT.AGGREGATE i * APPLY @name+1 AS x", "Could not convert `apple`"),
        ("FT.TAGVALS i name", "Not a tag field"),
    ],
)
def test_a_wrong_property_is_named(hashes: Store, line: str, error: str) -> None:
    assert error in hashes.ask(line)


def test_long_names_count_toward_the_size_of_a_reply() -> None:
    store = indexed("n NUMERIC", *(f"HSET k{number} n 1" for number in range(300)))
    assert "more than" in str(store.ask("FT.AGGREGATE i * APPLY 1 AS", b"x" * 900_000))[:200]
