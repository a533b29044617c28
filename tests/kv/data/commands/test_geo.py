"""Places, beside a real redis-server."""

from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.algorithms.geo_shapes import distance
from rafter_kv.data.algorithms.geohash import Place, place_of, score_of
from rafter_kv.data.algorithms.trigonometry import QUICK, SAME_EVERYWHERE
from rafter_kv.data.machine.steps import TOGETHER
from tests.differential.geo import COMMAND, MEMBERS, PLACE, nearly
from tests.kv.data.lua_runtime.kit import Group
from tests.kv.differential import Pair
from tests.support.scale import scaled


@pytest.mark.slow
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(
    # Members at one place have a test of their own.
    st.lists(PLACE, min_size=1, max_size=len(MEMBERS), unique_by=nearly),
    st.lists(COMMAND, min_size=10, max_size=30),
)
def test_geo_points_are_stored_and_found_as_in_redis(
    pair: Pair, places: list[tuple[bytes, bytes]], commands: list[tuple[bytes, ...]]
) -> None:
    pair.clear()
    filling = [b"GEOADD", b"g"]
    for place, member in zip(places, MEMBERS, strict=False):
        filling += (*place, member)
    pair.run([(b"SET", b"text", b"x")])
    for command in commands:
        # Without the scores: stored distances may differ from Redis's in the last digit.
        pair.run([filling, command, (b"ZRANGE", b"to", b"0", b"-1")])


def test_stored_scores_are_places_or_distances(pair: Pair) -> None:
    pair.clear()
    pair.run([
        (b"GEOADD", b"g", b"13.361389", b"38.115556", b"Palermo", b"15.087269", b"37.502669",
         b"Catania", b"2.35", b"48.86", b"Paris"),
        (b"GEOSEARCHSTORE", b"to", b"g", b"FROMLONLAT", b"15", b"37", b"BYRADIUS", b"200", b"km"),
        (b"ZRANGE", b"to", b"0", b"-1", b"WITHSCORES"),
        (b"GEORADIUS", b"g", b"15", b"37", b"200", b"km", b"STOREDIST", b"to"),
    ])  # fmt: skip
    stored = pair.ours([b"ZMSCORE", b"to", b"Palermo", b"Catania", b"Paris"])
    assert stored == [pytest.approx(190.4424, abs=1e-4), pytest.approx(56.4413, abs=1e-4), None]


@pytest.mark.slow
def test_a_large_search_matches_the_results_and_order_of_redis(pair: Pair) -> None:
    pair.clear()
    chance = Random(5)

    def place() -> tuple[bytes, bytes]:
        edge = chance.choice([1.0, 20.0, 85.05])
        longitude = chance.choice([0.0, 179.0]) + chance.uniform(-1, 1) * chance.choice([1, 170])
        return b"%.6f" % ((longitude + 180) % 360 - 180), b"%.6f" % chance.uniform(-edge, edge)

    pair.run([(b"GEOADD", b"g", *place(), b"%d" % number) for number in range(1500)])
    for _ in range(300):
        sides = [b"%.3f" % (10 ** chance.uniform(3, 7.3)) for _ in range(2)]
        by = chance.choice([(b"BYRADIUS", sides[0]), (b"BYBOX", *sides)])
        words = chance.choice([(), (b"DESC",), (b"COUNT", b"5"), (b"COUNT", b"5", b"ANY")])
        pair.run([(b"GEOSEARCH", b"g", b"FROMLONLAT", *place(), *by, b"m", *words)])


@pytest.mark.slow
@pytest.mark.parametrize("order", [b"ASC", b"DESC"])
@pytest.mark.parametrize("count", [b"1", b"5", b"16", b"37"])
def test_any_sorts_only_the_first_that_were_found(pair: Pair, order: bytes, count: bytes) -> None:
    pair.clear()
    places = [(b"%d" % (at * 7 % 60), b"%d" % (at * 11 % 50), b"%d" % at) for at in range(60)]
    search = (b"GEOSEARCH", b"g", b"FROMLONLAT", b"21.3", b"17.7", b"BYRADIUS", b"9000", b"km")
    pair.run([(b"GEOADD", b"g", *place) for place in places])
    pair.run([(*search, order, b"COUNT", count, b"ANY")])


def test_a_replicated_search_does_not_depend_on_the_math_library() -> None:
    center, chance = Place(13.0, 52.0), Random(1)
    for _ in range(100_000):
        score = score_of(Place(chance.uniform(-60, 60), chance.uniform(-60, 60)))
        quick, exact = (
            distance(center, place_of(score), each) for each in (QUICK, SAME_EVERYWHERE)
        )
        if quick != exact:
            break
    else:
        pytest.skip("the sines of this machine are the nearest doubles")
    group, radius = Group(), min(quick, exact)
    group.run("ZADD", "g", int(score), "edge")
    search = [b"GEOSEARCH", b"g", b"FROMLONLAT", b"13", b"52", b"BYRADIUS", b"%r" % radius, b"m"]
    _, found = group.write([TOGETHER], search)
    assert found == ([b"edge"] if exact == radius else []) != group.run(*search)


@pytest.mark.slow
@pytest.mark.parametrize("size", [6, 7, 8, 40, 41, 300, 5000])
@pytest.mark.parametrize("places", scaled([3], [1, 3, 20]))
def test_count_breaks_ties_as_redis_does(pair: Pair, size: int, places: int) -> None:
    chance = Random(size)
    pair.clear()
    lines = [f"GEOADD g {chance.randrange(places)} 1 m{number}" for number in range(size)]
    lines += [
        f"GEOSEARCH g FROMLONLAT 1.3 0 BYRADIUS 5000 km {order} COUNT {count} {any_of}"
        for order in ("ASC", "DESC")
        for count in (1, size // 2, size - 1, size)
        for any_of in ("", "ANY")
    ]
    pair.run([tuple(line.encode().split()) for line in lines])
