import math

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from rafter_kv.data.algorithms.geohash import (
    LATITUDE_MAX,
    STEPS_MAX,
    Cell,
    Place,
    cell_at,
    geohash_text,
    place_of,
    score_of,
)

PLACES = st.builds(Place, st.floats(-180, 180), st.floats(-LATITUDE_MAX, LATITUDE_MAX))


def is_at_the_edge(place: Place) -> bool:
    """Whether it has the last longitude, as far as a float tells.

    That has a bit more than the others, for which a score loses one of latitude.
    """
    return place.longitude + 180 == 360


@given(PLACES)
@example(Place(180.0, 1e-05))
@example(Place(179.99999999999997, 16.5))
def test_a_score_is_precise_to_half_a_metre(place: Place) -> None:
    kept = place_of(score_of(place))
    cells = 2 if is_at_the_edge(place) else 1
    assert abs(kept.longitude - place.longitude) <= 360 / 2**STEPS_MAX
    assert abs(kept.latitude - place.latitude) <= cells * 180 / 2**STEPS_MAX


@given(PLACES, st.integers(1, STEPS_MAX))
@example(Place(180.0, 54.27044589206855), STEPS_MAX)
def test_a_cell_is_a_range_of_scores(place: Place, steps: int) -> None:
    low, high = cell_at(place, steps).scores()
    lost = int(is_at_the_edge(place))
    assert low - lost <= score_of(place) < high + lost
    assert high - low == 4 ** (STEPS_MAX - steps)


def test_cells_wrap_around_at_the_edges() -> None:
    corner = Cell(3, 0, 2)
    assert corner.neighbor(1, -1).scores() == Cell(0, 3, 2).scores()
    assert corner.neighbor(-1, 0).scores() == Cell(2, 0, 2).scores()
    assert corner.neighbor(0, 0).scores() == corner.scores()


def test_geohash_strings_are_standard() -> None:
    place = place_of(score_of(Place(13.361389, 38.115556)))
    assert geohash_text(place) == b"sqc8b49rny0"


@pytest.mark.parametrize("score", [-1.0, 0.5, 1e18, 1e19, 1e300, -1e300, math.inf, -math.inf])
def test_any_score_decodes_to_valid_coordinates(score: float) -> None:
    place = place_of(score)
    assert abs(place.longitude) <= 180
    assert abs(place.latitude) <= LATITUDE_MAX
