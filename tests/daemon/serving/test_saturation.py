"""When one shard counts as too busy for all connections."""

import pytest

from rafterd.serving.saturation import SAMPLES, Saturation, idle_seconds


def after(saturation: Saturation, busy: list[int], free_cores: float, count: int = SAMPLES) -> bool:
    for _ in range(count):
        saturation.sample(busy[0], busy, free_cores)
    return saturation.is_saturated


@pytest.mark.parametrize(
    ("percent", "free_cores", "expected"), [(99, 3, True), (80, 3, False), (99, 0.2, False)]
)
def test_saturation_requires_a_busy_shard_and_a_free_core(
    percent: int, free_cores: float, expected: bool
) -> None:
    assert after(Saturation(), [percent, 1], free_cores) == expected


def test_short_peaks_do_not_add_up() -> None:
    saturation = Saturation()
    for _ in range(5):
        assert not after(saturation, [99, 1], 3, SAMPLES - 1)
        assert not after(saturation, [50, 1], 3, 1)


def test_it_ends_only_when_the_load_of_all_shards_fits_into_one() -> None:
    saturation = Saturation()
    assert after(saturation, [99, 1, 1], 3)
    assert after(saturation, [50, 30, 30], 3)
    assert not after(saturation, [30, 10, *[1] * 62], 3)


def test_the_idle_time_of_this_machine_is_known() -> None:
    assert idle_seconds()
