import numpy as np
import pytest

from rafter_kv.data.search.indexing.signs import COMPARED, DIRECTIONS, cosine_limits, count_bits


def test_bits_are_counted_from_none_to_all() -> None:
    bits = np.random.default_rng(1).random((COMPARED, 640)) < np.linspace(0, 1, 640)
    counts = count_bits(np.packbits(bits, axis=1).view(np.uint64))
    assert counts.tolist() == bits.sum(axis=0).tolist()


@pytest.mark.slow
@pytest.mark.parametrize("degrees", [35, 60, 90, 120])
def test_a_bound_fails_a_little_less_often_than_its_risk(degrees: int) -> None:
    rng, angle = np.random.default_rng(degrees), np.radians(degrees)
    reaches = np.abs(rng.standard_normal((4000, DIRECTIONS), np.float32))
    reaches = np.sort(reaches)[:, -COMPARED:]
    others = np.cos(angle) * reaches + np.sin(angle) * rng.standard_normal(reaches.shape)
    limits = cosine_limits(0.05)[(others < 0).sum(axis=1)]
    assert 0.01 < np.mean(limits < np.cos(angle)) < 0.055
