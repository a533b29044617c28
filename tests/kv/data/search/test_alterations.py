import pytest

from rafter_core.slices import finish
from rafter_kv.data.search import serving
from rafter_kv.data.search.coordination import searching
from rafter_kv.data.search.index_set import index_set_of
from rafter_kv.data.search.protocol import BUILDING
from tests.kv.data.search.kit import Shard, Store, as_client_sees, indexed, words_of


@pytest.mark.interpreted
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


def being_altered() -> tuple[Store, Shard]:
    store = indexed("t TAG")
    store.groups[0].run(*[f"HSET k{number} t x" for number in range(2100)])
    shard = Shard(store.groups[0])
    shard.rest()
    store.write("FT.ALTER i SCHEMA ADD n NUMERIC")
    return store, shard


@pytest.mark.slow
def test_the_former_index_is_freed_only_after_its_searches() -> None:
    store, shard = being_altered()
    freed: list[object] = []
    shard.machine.free_with(freed.extend)
    (former,) = index_set_of(shard.machine.databases.first).followers.values()
    work = searching(store, words_of("FT.AGGREGATE i * LOAD 1 u LIMIT 0 0"), b"", 2)
    while not former.readers:
        next(work)
    shard.rest()
    assert former.index not in freed
    assert as_client_sees(finish(work)) == [2100]
    shard.rest()
    assert former.index in freed


@pytest.mark.slow
def test_the_former_index_counts_as_one_that_a_restarted_replica_lacks() -> None:
    machine = being_altered()[1].machine
    machine.index_builder.rest(machine, None)
    figures = machine.index_builder.figures
    assert (figures.built, figures.failed, figures.percent) == (1, 0, 1)
