"""Writes are slowed while a migration is their only way to more memory."""

from collections.abc import Callable
from unittest.mock import Mock

import pytest

from rafter_kv.replica_placement.room import Room, Space
from rafterd.split_policy.write_pace import (
    LEASE_SECONDS,
    OPEN_SECONDS,
    PaceControl,
    PaceWrites,
    WritePauses,
)

LIMIT_BYTES = 1 << 30


class Load:
    """Group 1 would fill its node in `full_seconds`. Group 2 receives slots on the same node."""

    def __init__(self, full_seconds: float, evicts: int = 0) -> None:
        self.seconds = self.fill = self.copied = 0.0
        self.pauses = [0]
        self.spare: dict[int, Space] = {}
        self._full_seconds, self._evicts = full_seconds, evicts
        self._control = PaceControl(lambda m: self.pauses.append(m.pause_ms), lambda: self.seconds)

    def run(self, seconds: int, target: int) -> None:
        for _ in range(2 * seconds):
            self.seconds += 0.5
            share = OPEN_SECONDS / (OPEN_SECONDS + self.pauses[-1] / 1000)
            self.fill += 0.5 * share / self._full_seconds
            sizes = int(self.fill * LIMIT_BYTES), int(self.copied * LIMIT_BYTES)
            room = Room({1: Space(sum(sizes), LIMIT_BYTES, 0, self._evicts), **self.spare})
            for group, size_bytes in enumerate(sizes, 1):
                room.add(group, size_bytes, [1])
            self._control.follow(room, target, False)


@pytest.mark.parametrize("full_seconds", [5, 30, 300])
def test_memory_outlasts_a_migration_five_times_slower_than_the_load(full_seconds: int) -> None:
    load = Load(full_seconds)
    load.run(5 * full_seconds, 2)
    assert 0.5 < load.fill < 1
    load.run(1, 0)
    assert load.pauses[-1] == 0


@pytest.mark.parametrize(("full_seconds", "evicts", "target"), [(999, 0, 2), (9, 1, 2), (9, 0, 0)])
def test_slow_growth_caches_and_clusters_that_do_not_migrate_are_left_alone(
    full_seconds: int, evicts: int, target: int
) -> None:
    load = Load(full_seconds, evicts)
    load.run(3, target)
    load.copied = 0.4
    load.run(3, target)
    assert load.pauses == [0]


def test_pauses_end_when_the_leader_falls_silent() -> None:
    due: list[Callable[[], None]] = []
    pause = Mock(is_on=False, is_releasing=False, wait=due.append)
    pauses = WritePauses(pause, lambda _, call: due.append(call), lambda: pause.begin.call_count)
    for _ in range(2):
        pauses.handlers[PaceWrites](2, 0, PaceWrites(1000))
    for _ in range(99):
        if due:
            due.pop()()
    assert pause.begin.call_count == 1 + LEASE_SECONDS


def test_the_reservation_for_a_merge_is_not_growth() -> None:
    sent: list[PaceWrites] = []
    control = PaceControl(sent.append, iter([1.0, 2.0, 2.1]).__next__)
    for _ in range(2):
        room = Room({1: Space(LIMIT_BYTES // 4, LIMIT_BYTES)})
        room.add(1, LIMIT_BYTES // 4, [1])
        control.follow(room, 0, False)
    room.expect_slots(1, LIMIT_BYTES // 4)
    control.follow(room, 1, False)
    assert sent == []


@pytest.mark.parametrize(("full_seconds", "is_slowed"), [(2, True), (20, False)])
def test_only_a_load_that_would_fill_a_node_unnoticed_is_slowed_before_a_migration(
    full_seconds: int, is_slowed: bool
) -> None:
    load = Load(full_seconds)
    load.spare[2] = Space(0, LIMIT_BYTES)
    while load.fill < 0.75:
        load.run(1, 0)
    assert load.fill < 0.85
    assert any(load.pauses) == is_slowed
