from collections import Counter

from xxhash import xxh3_64_intdigest

from rafter_kv.data.state.seeded_random import SeededRandom


def test_the_same_seed_draws_the_same_numbers() -> None:
    first, second = SeededRandom(7), SeededRandom(7)
    assert [first.below(1000) for _ in range(50)] == [second.below(1000) for _ in range(50)]


def test_the_numbers_are_those_that_every_version_draws() -> None:
    chance, limits = SeededRandom(7), [1, 3, 4096, (1 << 31) + 1, (1 << 63) - 1] * 20
    expected = [xxh3_64_intdigest(b"%d" % at, 7) % limit for at, limit in enumerate(limits, 1)]
    assert [chance.below(limit) for limit in limits] == expected


def test_numbers_are_spread_evenly() -> None:
    chance = SeededRandom(-1)
    drawn = Counter(chance.below(10) for _ in range(10_000))
    assert sorted(drawn) == list(range(10))
    assert all(850 < count < 1150 for count in drawn.values())
