"""Groups are created, moved, recovered and deleted while nodes are absent."""

from collections import Counter

import pytest

from rafterd.library.api.targets import Lives
from tests.daemon.testing.life_cycles import simulate_life_cycles
from tests.support.scale import scaled


@pytest.mark.slow
def test_no_command_reaches_another_group():
    assert simulate_life_cycles(0)["deletion"]


@pytest.mark.long
def test_all_steps_keep_the_groups_apart_and_lose_nothing():
    taken = sum(map(simulate_life_cycles, range(1, scaled(12, 60))), Counter())
    steps = ("creation", "deletion", "move", "export", "import", "recovery", "mistaken recovery")
    assert all(taken[step] for step in steps)


@pytest.mark.long
def test_a_handle_that_outlives_its_group_is_found(monkeypatch):
    monkeypatch.setattr(Lives, "follow", lambda *_: None)
    with pytest.raises(AssertionError, match=r"has reached the group|has read"):
        sum(map(simulate_life_cycles, range(10)), Counter())
