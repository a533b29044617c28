"""An aggregation gets the same values from the index as from the documents."""

import json
import random

import pytest

from rafter_kv.data.search.evaluation import columns, loading
from rafter_kv.data.search.indexing import value_codes
from tests.kv.data.search.kit import indexed

WORDS = ["a", "A", " a, B", "", 'Ü"', "long" * 20]
SCHEMA = "{0}t AS t TAG {0}s AS s TEXT SORTABLE {0}n AS n NUMERIC"


@pytest.mark.slow
@pytest.mark.parametrize("is_json", [False, True])
def test_the_index_has_the_values_of_the_documents(monkeypatch, is_json: bool) -> None:
    monkeypatch.setattr(value_codes, "VALUES_MAX", 4)
    rng, store = random.Random(1), indexed(SCHEMA.format("$." * is_json), head="ON JSON" * is_json)
    choices: dict[str, list[object]] = {
        "t": [*WORDS, *[True, None, [], ["x", "Y"]] * is_json],
        "s": [*WORDS],
        "n": [1, -2.5, 1e30, "bad", *([None, [], [3, 4]] if is_json else [" 7", "inf"])],
    }
    for step in range(200):
        key = b"%d" % rng.randrange(20)
        values = {name: rng.choice(choices[name]) for name in rng.sample([*choices], 2)}
        as_hash = [b"HSET", key, *[str(each).encode() for pair in values.items() for each in pair]]
        as_json = [b"JSON.SET", key, b"$", json.dumps(values).encode()]
        store.write([b"DEL", key], as_json if is_json else as_hash)
        for steps in () if step % 10 else ("LOAD 3 t s n", "GROUPBY 3 @t @s @n REDUCE COUNT 0"):
            reply = store.ask(f"FT.AGGREGATE i * {steps}")
            assert isinstance(reply, list)
            with monkeypatch.context() as patch:
                patch.setattr(columns, "_ROW_BYTES_MAX", 0)
                assert store.ask(f"FT.AGGREGATE i * {steps}") == reply


def test_grouping_by_fields_reads_no_document_and_sums_exactly(monkeypatch) -> None:
    writes = [f"HSET {at} t US n {n}" for at, n in enumerate([1e30, 1, 0.5, -1e30, 2])]
    store = indexed(SCHEMA.format(""), *writes)
    monkeypatch.delattr(loading, "content_at")
    reply = store.ask("FT.AGGREGATE i * GROUPBY 1 @t REDUCE SUM 1 @n AS s REDUCE MIN 1 @n AS m")
    assert reply == [1, [b"t", b"US", b"s", b"3.5", b"m", b"-1e+30"]]
