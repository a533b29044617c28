import pytest

from rafter_core.slices import finish
from rafter_kv.data.state.victims import Victims
from tests.kv.data.slot_transfer.kit import HALF, Cache, Move


def chosen(cache: Cache, wanted_bytes: int, locked: bytes = b"") -> Victims:
    databases = cache.machine.databases
    victims = Victims(databases, cache.rules, lambda key: key != locked, 0, cache.now_ms)
    finish(victims.choose(wanted_bytes))
    return victims


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "kinds"),
    [
        ("allkeys-lru", "a"),
        ("allkeys-lfu", "b"),
        ("allkeys-random", "abcde"),
        ("volatile-lru", "c"),
        ("volatile-lfu", "d"),
        ("volatile-ttl", "e"),
        ("volatile-random", "cde"),
    ],
)
def test_each_policy_chooses_its_kind_of_keys(policy: str, kinds: str) -> None:
    cache = Cache(policy)
    cache.rules.samples = 10
    for kind, life, reads in zip("abcde", (0, 0, 99, 99, 9), (2, 0, 2, 1, 2), strict=True):
        cache.rules.set_time(cache.rules.now_ms + 100)
        keys = [f"{kind}{number}" for number in range(300)]
        cache.run(*[f"SET {key} v" + f" EX {life}" * bool(life) for key in keys])
        cache.read("DBSIZE", *[f"GET {key}" for key in keys] * reads)
    victims = chosen(cache, 5000)
    assert {chr(key[0]) for key in victims.keys[0]} == {*kinds}
    assert abs(victims.size_bytes - 5000) < 80
    assert len({*victims.keys[0]}) == len(victims.keys[0])
    assert not victims.is_exhausted


def test_expired_keys_go_first_and_locked_ones_stay() -> None:
    cache = Cache("volatile-lru")
    cache.run("SET old v EX 9", "SET lasting v", "@3 SET other v EX 9")
    cache.rules.set_time(100)
    cache.run("SET due v PX 1")
    cache.now_ms += 1
    victims = chosen(cache, 9999)
    assert (victims.keys, victims.is_exhausted) == ({0: [b"due", b"old"], 3: [b"other"]}, True)
    victims = chosen(cache, 9999, locked=b"old")
    assert (victims.keys[0], victims.is_exhausted) == ([b"due"], False)


def test_a_small_demand_rarely_takes_a_large_key() -> None:
    cache = Cache("allkeys-lru")
    cache.run([b"SET", b"k", bytes(10_000)])
    assert 1 <= sum(len(chosen(cache, 1000).keys) for _ in range(50)) <= 12


@pytest.mark.slow
def test_keys_that_a_migration_hides_are_not_chosen() -> None:
    move = Move(HALF)
    cache = move.source = Cache("allkeys-lru")
    cache.run(*[f"SET {number} v" for number in range(600)])
    move.begin()
    move.hand_over()
    assert sorted(chosen(cache, 1 << 20).keys[0]) == sorted(cache.run("KEYS *"))
