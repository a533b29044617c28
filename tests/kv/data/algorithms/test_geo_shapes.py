import math
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.data.algorithms.geo_shapes import (
    EARTH_RADIUS,
    Circle,
    Rectangle,
    Shape,
    distance,
    score_ranges,
)
from rafter_kv.data.algorithms.geohash import (
    LATITUDE_MAX,
    STEPS_MAX,
    Place,
    cell_at,
    place_of,
    score_of,
)
from rafter_kv.data.algorithms.trigonometry import QUICK, SAME_EVERYWHERE

PLACES = st.builds(Place, st.floats(-180, 180), st.floats(-LATITUDE_MAX, LATITUDE_MAX))
LENGTHS = st.floats(1, 2e7)


def test_distances_are_those_along_the_surface() -> None:
    quarter = EARTH_RADIUS * math.pi / 2
    for functions in (QUICK, SAME_EVERYWHERE):
        assert math.isclose(distance(Place(0, 0), Place(90, 0), functions), quarter)
        assert math.isclose(distance(Place(0, 0), Place(180, 0), functions), 2 * quarter)
        assert math.isclose(distance(Place(7, -45), Place(7, 45), functions), quarter)


@pytest.mark.slow
@given(PLACES, PLACES, LENGTHS, LENGTHS)
def test_reads_and_writes_agree_on_what_is_inside(
    center: Place, place: Place, width: float, height: float
) -> None:
    for quick, exact in (
        (Circle(center, QUICK, width), Circle(center, SAME_EVERYWHERE, width)),
        (
            Rectangle(center, QUICK, width, height),
            Rectangle(center, SAME_EVERYWHERE, width, height),
        ),
    ):
        lengths = quick.distance_inside(place), exact.distance_inside(place)
        exact.is_rough = True
        assert (exact.distance_inside(place) is None) == (lengths[1] is None)
        if None in lengths:
            assert lengths == (None, None)
        else:
            assert math.isclose(*lengths, rel_tol=1e-7, abs_tol=1e-7)  # type: ignore[arg-type]


@pytest.mark.slow
@given(PLACES, st.floats(0, 2 * math.pi), st.floats(0, 0.99), st.floats(1, 3e6))
def test_cells_cover_a_circle_within_the_map(
    center: Place, direction: float, part: float, radius: float
) -> None:
    circle = Circle(center, QUICK, radius)
    degrees = math.degrees(part * radius / EARTH_RADIUS)
    place = Place(
        center.longitude + degrees * math.cos(direction),
        center.latitude + degrees * math.sin(direction),
    )
    if abs(place.longitude) < 180 and abs(place.latitude) < LATITUDE_MAX:
        assert circle.distance_inside(place) is not None
        assert_is_covered(circle, place)


@pytest.mark.slow
def test_narrowed_ranges_lose_no_member_that_the_cells_have() -> None:
    draw, inside = random.Random(1), 0
    for _ in range(600):
        center = Place(draw.uniform(-180, 180), draw.uniform(-85, 85))
        size = 10 ** draw.uniform(0, 6.3)
        degrees = 1.1 * math.degrees(size / EARTH_RADIUS)
        wide = degrees / math.cos(math.radians(min(85, abs(center.latitude) + degrees)))
        for shape in (Circle(center, QUICK, size), Rectangle(center, QUICK, 2 * size, 2 * size)):
            both = [cell.scores() for cell in shape.cells()], score_ranges(shape)
            for _ in range(20):
                longitude = (center.longitude + draw.uniform(-wide, wide) + 180) % 360 - 180
                latitude = max(-85, min(85, center.latitude + draw.uniform(-degrees, degrees)))
                score = score_of(Place(longitude, latitude))
                if shape.distance_inside(place_of(score)) is not None:
                    inside += 1
                    found = [sum(low <= score < high for low, high in each) for each in both]
                    assert found[0] == found[1]
    assert inside > 10_000


def assert_is_covered(shape: Shape, place: Place) -> None:
    (score, _) = cell_at(place, STEPS_MAX).scores()
    ranges = [cell.scores() for cell in shape.cells()]
    assert len(set(ranges)) == len(ranges) <= 9
    assert any(low <= score < high for low, high in ranges)


def test_a_shape_larger_than_the_map_covers_all_of_it() -> None:
    for length in (1e8, 1e300, math.inf):
        for functions in (QUICK, SAME_EVERYWHERE):
            assert len(list(Circle(Place(1, 1), functions, length).cells())) == 4
            assert len(list(Rectangle(Place(1, 1), functions, length, 1).cells())) == 4
