"""An index that does not fit, or raises an exception, costs nothing but itself."""

import pytest

from rafter_core.slices import finish
from rafter_kv.data.search.indexing import extraction
from rafter_kv.data.search.indexing.follower import EVICTION_SECONDS
from rafter_kv.data.search.protocol import BUILDING
from rafter_kv.data.state.key_usage import UsageRules
from rafter_kv.data.state.victims import Victims
from tests.kv.data.search.kit import Shard, Store

COUNT, VECTOR_BYTES = 300, 8192
ALL_BYTES = COUNT * VECTOR_BYTES
CREATE = "FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2048 DISTANCE_METRIC L2"
COUNTING = "FT.SEARCH i * LIMIT 0 0"


def with_room(room_bytes: int, evicts: bool = False) -> tuple[Store, Shard]:
    store = Store()
    shard = Shard(store.groups[0])
    store.groups[0].run(*[[b"HSET", b"%d" % at, b"v", bytes(VECTOR_BYTES)] for at in range(COUNT)])
    shard.bytes_max, shard.evicts = shard.machine.used_bytes + room_bytes, evicts
    store.write(CREATE)
    shard.rest()
    return store, shard


@pytest.mark.slow
@pytest.mark.parametrize("deleted", [0, 200])
def test_a_build_that_does_not_fit_frees_its_memory_until_there_is_room(deleted: int) -> None:
    store, shard = with_room(ALL_BYTES // 2)
    shard.rest(1000)
    assert shard.free_bytes() == ALL_BYTES // 2
    assert store.ask(COUNTING).startswith("-OOM the index `i` does not fit in memory")
    assert b"needs about 3 MiB" in store.info()[b"index_error"]
    assert (shard.machine.index_builder.figures.failed, len(shard.reports)) == (1, 1)
    store.write([b"DEL", b"none", *[b"%d" % at for at in range(deleted)]])
    shard.bytes_max += 0 if deleted else ALL_BYTES
    shard.rest()
    assert store.ask(COUNTING) == [COUNT - deleted]
    assert b"index_error" not in store.info()


def test_a_build_waits_for_eviction_but_not_for_ever() -> None:
    store, shard = with_room(ALL_BYTES // 4, evicts=True)
    for _ in range(2):
        shard.rest(EVICTION_SECONDS - 1)
        assert store.ask(COUNTING) == BUILDING
        shard.bytes_max += ALL_BYTES // 4
    shard.rest()
    shard.rest(EVICTION_SECONDS + 1)
    assert store.ask(COUNTING).startswith("-OOM")


@pytest.mark.slow
def test_an_altered_index_needs_no_room_beside_the_former() -> None:
    store, shard = with_room(ALL_BYTES * 3 // 2)
    store.write("FT.ALTER i SCHEMA ADD t TAG")
    shard.rest()
    shard.rest(2)
    assert store.keys("@t:{x}") == []


@pytest.mark.parametrize(("error", "code"), [(KeyError, "-ERR"), (MemoryError, "-OOM")])
def test_an_exception_costs_only_its_index(error: type[Exception], code: str) -> None:
    def fail(*_: object) -> None:
        raise error

    store = Store()
    shard = Shard(store.groups[0])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(extraction, "number_of", fail)
        store.write("HSET a n 1", "FT.CREATE i SCHEMA n NUMERIC", "FT.CREATE j SCHEMA n TAG")
        for _ in range(20):
            shard.rest(1)
        assert store.write("HSET b n 2") == 1
        assert store.keys("*").startswith(f"{code} the index `i`")
        assert store.ask("FT.SEARCH j * NOCONTENT") == [2, b"a", b"b"]
        assert len(shard.reports) == 5
    shard.rest(20)
    assert store.keys("*") == ["a", "b"]


@pytest.mark.slow
def test_an_eviction_frees_what_was_wanted_from_keys_and_index_together() -> None:
    store, shard = with_room(2 * ALL_BYTES)
    store.groups[0].run(*[f"SET k{at} v" for at in range(COUNT)])  # or it is indexed at once anyway
    machine, rules = shard.machine, UsageRules(1)
    rules.configure("allkeys-random", 5, 10, 1)
    half_bytes = machine.used_bytes // 2
    victims = Victims(machine.databases, rules, lambda _: True, 0, 1)
    finish(victims.choose(half_bytes))
    store.write([b"RAFTER.EVICT", b"ANY", *victims.keys[0]])
    assert machine.used_bytes == pytest.approx(half_bytes, rel=0.05)
    assert store.ask(COUNTING)[0] == pytest.approx(COUNT / 2, rel=0.05)
