from collections.abc import Callable

import pytest

from rafterd.counters import Counter
from rafterd.multiraft.shared import COUNTER_WORDS
from rafterd.serving.backups.saves import Saves


@pytest.mark.parametrize("fails", [False, True])
def test_a_save_ends_when_its_snapshots_exist_or_one_fails(fails: bool) -> None:
    counters = memoryview(bytearray(8 * COUNTER_WORDS)).cast("Q")
    counters[Counter.SAVED_SECONDS] = 5
    indexes = {1: (9, 4), 2: (7, 7), 3: (2, 0)}
    requested: list[int] = []
    timers: list[Callable[[], None]] = []
    Saves(lambda: indexes, requested.append, counters, lambda _, poll: timers.append(poll)).begin()
    del indexes[3]  # the replica has left the node
    timers.pop()()
    assert (requested, counters[Counter.SAVING]) == ([1, 3, 1], 1)
    indexes[1] = (20, 4 if fails else 9)
    counters[Counter.SNAPSHOTS_FAILED_TOTAL] += fails
    timers.pop()()
    assert (timers, counters[Counter.SAVING], counters[Counter.SAVE_FAILED]) == ([], 0, fails)
    assert counters[Counter.UNSAVED_ENTRIES] == (16 if fails else 11)
    assert (counters[Counter.SAVED_SECONDS] == 5) == fails
