from collections.abc import Callable, Iterator

import pytest

from rafterd.shard.memory.defragmenter import Defragmenter


class Shard:
    """A pass takes a second of work, and removes the `gaps`. Sizes are in MiB."""

    def __init__(self, gaps: int = 0, other_waste: int = 0) -> None:
        self.data, self.gaps, self.other_waste = 200, gaps, other_waste
        self.now, self.passes, self.is_frozen = 0.0, 0, False
        self._timers: list[tuple[float, Callable[[], None]]] = []
        self._defragmenter = Defragmenter(
            measure=lambda: (self.data << 20, self.gaps + self.other_waste << 20),
            is_frozen=lambda: self.is_frozen,
            make_pass=self._moving,
            call_later=lambda *timer: self._timers.append(timer),
            now_seconds=lambda: self.now,
        )

    def _moving(self) -> Iterator[bool]:
        for _ in range(1000):
            while self.is_frozen:
                yield True
            self.now += 0.001
            yield False
        self.gaps, self.passes = 0, self.passes + 1

    def passes_after(self, seconds: float) -> int:
        end = self.now + seconds
        while self.now < end:
            delay, call = self._timers.pop() if self._timers else (0.1, self._defragmenter.poll)
            self.now = began = self.now + delay
            call()
            assert self.now - began < 0.005
        return self.passes


def test_gaps_are_removed_in_slices_that_leave_most_time_to_clients() -> None:
    shard = Shard(gaps=30)
    assert shard.passes_after(3.5) == 0
    assert shard.passes_after(3) == shard.passes_after(500) == 1


def test_little_or_brief_waste_starts_no_pass() -> None:
    shard = Shard(gaps=15, other_waste=100)
    shard.passes_after(1)
    shard.other_waste = 0
    assert shard.passes_after(100) == 0


def test_waste_that_stays_is_tried_once() -> None:
    assert Shard(other_waste=50).passes_after(500) == 1


@pytest.mark.parametrize(("data", "gaps", "passes"), [(200, 50, 1), (150, 50, 2), (200, 80, 2)])
def test_after_a_futile_pass_only_less_data_or_more_waste_is_urgent(
    data: int, gaps: int, passes: int
) -> None:
    shard = Shard(other_waste=50)
    shard.passes_after(10)
    shard.other_waste = 0
    shard.passes_after(1)
    shard.data, shard.gaps = data, gaps
    assert shard.passes_after(50) == passes
    assert shard.passes_after(100) == 2


def test_what_a_snapshot_keeps_starts_no_pass() -> None:
    shard = Shard(other_waste=100)
    shard.is_frozen = True
    shard.passes_after(60)
    shard.is_frozen = False
    shard.passes_after(1)
    shard.other_waste = 0
    assert shard.passes_after(60) == 0


def test_a_pass_goes_on_after_it_had_to_wait() -> None:
    shard = Shard(gaps=30)
    shard.passes_after(2)
    shard.is_frozen = True
    assert shard.passes_after(60) == 0
    shard.is_frozen = False
    assert shard.passes_after(4) == 1
