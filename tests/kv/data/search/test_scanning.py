import pytest

from rafter_kv.data.search.index_set import followers_of, index_set_of
from rafter_kv.data.search.scanning import ByPrefix
from tests.kv.data.search.kit import Shard, Store


def filled() -> Store:
    store = Store()
    store.groups[0].run(*[f"HSET {at % 50}:{at} t x" for at in range(500)])
    return store


@pytest.mark.slow
def test_many_indexes_cost_about_as_much_as_one_of_the_same_documents() -> None:
    costs = []
    for prefixes in (["''"], [f"{at}:" for at in range(50)]):
        store = filled()
        store.write(*[f"FT.CREATE i{each} PREFIX 1 {each} SCHEMA t TAG" for each in prefixes])
        keyspace = store.groups[0].machine.databases.first
        costs.append(sum(sum(each.catching_up(keyspace)) for each in followers_of(keyspace)))
    assert costs[1] < 1.2 * costs[0]
    assert store.ask("FT.SEARCH i7: * LIMIT 0 0") == [10]


@pytest.mark.slow
def test_an_index_that_joins_a_walk_gets_all_keys() -> None:
    store = filled()
    keyspace = store.groups[0].machine.databases.first
    for name in "abc":
        store.write(f"FT.CREATE {name} SCHEMA t AS {name} TAG")
        work = followers_of(keyspace)[0].catching_up(keyspace)
        for _ in range(200):
            next(work)
    assert [store.ask(f"FT.SEARCH {name} * LIMIT 0 0") for name in "cab"] == [[500]] * 3


@pytest.mark.slow
@pytest.mark.parametrize("is_dropped", [False, True])
def test_the_keys_of_a_waiting_build_count_as_memory_until_it_ends(is_dropped: bool) -> None:
    store = filled()
    store.write("FT.CREATE a PREFIX 1 none SCHEMA t TAG", "FT.CREATE b SCHEMA t TAG")
    keyspace = store.groups[0].machine.databases.first
    followers = followers_of(keyspace)

    def listed_bytes() -> int:
        return index_set_of(keyspace).used_bytes() - sum(each.used_bytes for each in followers)

    store.ask("FT.SEARCH a *")
    assert listed_bytes() > 500 * 40
    if is_dropped:
        store.write("FT.DROPINDEX b")
    store.build()
    assert listed_bytes() == 0


def test_a_walk_stops_when_its_lists_do_not_fit() -> None:
    store = Store()
    shard = Shard(store.groups[0])
    store.groups[0].run(*[f"HSET {at:02000} t x" for at in range(500)])
    shard.bytes_max = shard.machine.used_bytes + 300_000
    store.write("FT.CREATE a PREFIX 1 none SCHEMA t TAG", "FT.CREATE b SCHEMA t TAG")
    keyspace = shard.machine.databases.first
    assert (
        min(shard.free_bytes() for _ in followers_of(keyspace)[0].catching_up(keyspace)) > -50_000
    )
    for _ in range(3):
        shard.rest(10)
    assert store.ask("FT.SEARCH a *") == [0]
    assert store.ask("FT.SEARCH b *").startswith("-OOM")


def test_an_item_with_overlapping_prefixes_is_found_once() -> None:
    table = ByPrefix([(1, [b"ab", b"a", b"a"]), (2, [b"abc", b"b"]), (3, [b""])])
    assert [table.of(key) for key in (b"", b"ab", b"abcd")] == [[3], [3, 1], [3, 1, 2]]


def test_a_waiting_build_keeps_no_keys_of_other_types() -> None:
    store = filled()
    store.groups[0].run("JSON.SET j $ 1", *[f"SET s{at} v" for at in range(100)])
    store.write("FT.CREATE a SCHEMA t TAG", "FT.CREATE b ON JSON SCHEMA $.t TAG")
    machine = store.groups[0].machine
    machine.index_builder.rest(machine, None)
    assert store.ask("FT.SEARCH a * LIMIT 0 0") == [500]
    machine.index_builder.rest(machine, None)
    assert machine.index_builder.figures.backlog == 1
