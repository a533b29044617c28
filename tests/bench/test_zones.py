from pathlib import Path

import pytest

from bench.zones import measure


@pytest.mark.long
def test_a_write_from_another_zone_takes_two_delayed_round_trips(tmp_path: Path) -> None:
    figures = {each.name: each.value for each in measure(tmp_path, "abc", [100], 0.1)}
    assert figures["abc, 100 ms: SET at the leader"] >= 100
    assert figures["abc, 100 ms: SET in zone b"] >= 200
