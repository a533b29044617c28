from collections import Counter

from rafter_kv.data.state.seeded_random import SeededRandom


def test_the_same_seed_draws_the_same_numbers() -> None:
    first, second = SeededRandom(7), SeededRandom(7)
    assert [first.below(1000) for _ in range(50)] == [second.below(1000) for _ in range(50)]


def test_numbers_are_spread_evenly() -> None:
    chance = SeededRandom(-1)
    drawn = Counter(chance.below(10) for _ in range(10_000))
    assert sorted(drawn) == list(range(10))
    assert all(850 < count < 1150 for count in drawn.values())
