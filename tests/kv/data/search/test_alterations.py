import pytest

from rafter_kv.data.search import serving
from rafter_kv.data.search.index_set import index_set_of
from rafter_kv.data.search.protocol import BUILDING
from tests.kv.data.search.kit import Shard, indexed


@pytest.mark.parametrize("count", [1, 2])
def test_the_old_fields_are_searched_during_alter(monkeypatch, count: int) -> None:
    monkeypatch.setattr(serving, "SCANNED_INLINE_MAX", 10)
    store = indexed("t TAG body TEXT", "HSET a t x n 1 body fox title dog", count=count)
    for group in store.groups:
        group.run(*[f"SET k{number} v" for number in range(300)])
    store.write("FT.ALTER i SCHEMA ADD n NUMERIC", "HSET b t x")
    assert store.keys("fox") == ["a"]
    store.write("FT.ALTER i SCHEMA ADD title TEXT")
    for group in store.groups:
        assert store.keys("@t:{x}") == ["a", "b"]
        assert store.keys("@body:fox") == ["a"]
        assert store.ask("FT.TAGVALS i t") == [b"x"]
        assert store.info()[b"indexing"] == 1
        for line in ("SEARCH i '@n:[1 1]'", "SEARCH i dog", "SEARCH i * SORTBY n"):
            assert store.ask(f"FT.{line}") == BUILDING
        assert store.ask("FT.AGGREGATE i * FILTER @n>0") == BUILDING
        Shard(group).rest()
        assert len(index_set_of(group.machine.databases.first).followers) == 1
    assert store.keys("dog @n:[1 1]") == ["a"]
