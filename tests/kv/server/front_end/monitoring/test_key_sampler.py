"""The bounded sample of operations."""

import pytest

from rafter_kv.server.front_end.monitoring.key_sampler import (
    SAMPLES_MAX,
    SLOTS_MAX,
    KeySampler,
    Sample,
)
from rafter_kv.slots import slot_of


def offer(sampler: KeySampler, keys: list[bytes]) -> int:
    examined = 0
    for key in keys:
        if sampler.is_due():
            sample = Sample()
            sample.add([key], False)
            sampler.keep(sample)
            examined += 1
    return examined


@pytest.mark.parametrize("keys", [[b"a", b"b"] * 32_768, [b"a"] * 32_768 + [b"b"] * 32_768])
def test_few_samples_represent_periodic_and_changing_loads(keys: list[bytes]) -> None:
    sampler = KeySampler()
    for examined_max in (6 * SAMPLES_MAX, SAMPLES_MAX):
        assert offer(sampler, keys) < examined_max
        samples = sampler.take()
        assert len(samples) < SAMPLES_MAX
        for key in (b"a", b"b"):
            count = sum(sample.count for sample in samples if sample.slots == [slot_of(key)])
            assert count == pytest.approx(32_768, rel=0.3)


def test_after_a_pause_every_operation_is_sampled() -> None:
    sampler = KeySampler()
    offer(sampler, [b"a"] * 10_000)
    sampler.take()
    assert sampler.take() == []
    assert offer(sampler, [b"a"] * 10) == 10


def test_a_sample_has_a_bounded_number_of_slots() -> None:
    sample = Sample()
    sample.add([b"%d" % number for number in range(1000)], True)
    assert len(sample.slots) == SLOTS_MAX
