import gc
import itertools
import weakref
from collections.abc import Iterator

import pytest

from rafterd.shard.memory.reclaimer import GROWTH_BYTES, CycleCollector
from tests.support.garbage import collected


class Cycle:
    __slots__ = ("__weakref__", "itself")

    def __init__(self) -> None:
        self.itself = self
        gc.collect(1)  # it grows old


@pytest.fixture(autouse=True)
def _no_other_garbage() -> Iterator[None]:
    with collected():
        yield


def test_an_old_cycle_is_freed_and_counted_once_memory_has_grown() -> None:
    collector, cycle = CycleCollector(float), weakref.ref(Cycle())
    assert collector.poll(GROWTH_BYTES - 1) == 0
    assert collector.poll(GROWTH_BYTES) == 1
    assert cycle() is None


def test_cycles_are_also_freed_if_they_fill_memory_that_was_resident() -> None:
    for _ in range(20):
        Cycle()
    assert CycleCollector(float).poll(0) == 20


@pytest.mark.parametrize(("seconds", "is_visited_again"), [(0.001, True), (0.01, False)])
def test_only_a_slow_collection_sets_its_survivors_aside(
    seconds: float, is_visited_again: bool
) -> None:
    survivor = Cycle()
    CycleCollector(itertools.count(0.0, seconds).__next__).poll(GROWTH_BYTES)
    assert any(each is survivor for each in gc.get_objects()) == is_visited_again
