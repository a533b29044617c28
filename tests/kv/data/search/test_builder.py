"""The background job yields, also if each of many indexes has little to read."""

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.search.builder import Builder
from rafter_kv.data.search.index_set import BUILT_AT_ONCE_MAX, followers_of
from tests.kv.data.search.kit import Store


def test_small_indexes_are_not_all_built_in_one_step() -> None:
    store, count = Store(), 100
    store.write(*[f"SET k{number} b" for number in range(BUILT_AT_ONCE_MAX + 1)])
    store.write(*[f"FT.CREATE i{at} PREFIX 1 {at}: SCHEMA t TAG" for at in range(count)])
    machine = store.groups[0].machine
    followers = followers_of(machine.databases.first)
    built = [0]
    for cost in Builder()._working(machine):
        assert cost >= STEPS_PER_SLICE
        built.append(sum(each.is_built for each in followers))
    assert all(each.is_built for each in followers)
    assert max(b - a for a, b in zip(built, [*built[1:], count], strict=True)) < count // 4
