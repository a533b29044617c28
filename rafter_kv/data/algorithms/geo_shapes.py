"""Circles and boxes on the Earth, and the geohash cells that cover them.

The Earth is a sphere and the formulas are those of Redis, so searches return the same points in the
same order.
"""

from __future__ import annotations

import math
from typing import Final

from rafter_kv.data.algorithms.geohash import (
    LATITUDE_MAX,
    LONGITUDE_MAX,
    STEPS_MAX,
    Box,
    Cell,
    Place,
    cell_at,
    scores_within,
)
from rafter_kv.data.algorithms.trigonometry import QUICK, Trigonometry

EARTH_RADIUS: Final = 6372797.560856
"""In metres."""
_MAP_HALF: Final = 20037726.37
"""Half the width of the map, in metres at the equator."""
_DEGREE: Final = math.pi / 180.0
_SURELY_MORE: Final = 1.000001
"""An approximate distance of this many times the limit exceeds the limit on every machine."""
_SMALL_DEGREES: Final = 10.0
"""Up to this angle, an arc of a parallel is under 1 % longer than the distance of its ends."""
_asin: Final = math.asin
_QUICK: Final = QUICK
"""Compiled code looks an imported name up at each use, but not a constant."""

_AROUND: Final = ((0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1))
"""The (east, north) offsets of a cell's neighbours, in search order."""


def distance(one: Place, other: Place, functions: Trigonometry) -> float:
    """Return the distance between two points in metres."""
    across = _sin(functions, (other.longitude * _DEGREE - one.longitude * _DEGREE) / 2)
    if not across:
        return _distance_north(one, other)
    low, high = one.latitude * _DEGREE, other.latitude * _DEGREE
    along = _sin(functions, (high - low) / 2)
    chord = along * along + _cos(functions, low) * _cos(functions, high) * across * across
    # Rounding can make it more than 1 for opposite points.
    sine = math.sqrt(chord) if chord < 1.0 else 1.0
    return 2.0 * EARTH_RADIUS * (_asin(sine) if functions is _QUICK else functions.asin(sine))


def _sin(functions: Trigonometry, angle: float) -> float:
    # Compiled code calls C's function directly where it is named.
    return math.sin(angle) if functions is _QUICK else functions.sin(angle)


def _cos(functions: Trigonometry, angle: float) -> float:
    return math.cos(angle) if functions is _QUICK else functions.cos(angle)


def _distance_north(one: Place, other: Place) -> float:
    return EARTH_RADIUS * abs(other.latitude * _DEGREE - one.latitude * _DEGREE)


class Shape:
    """An area around a point. Lengths are in metres.

    Membership depends only on `functions`. So do distances, unless `is_rough` is set.
    """

    __slots__ = ("center", "functions", "is_rough")

    def __init__(self, center: Place, functions: Trigonometry) -> None:
        self.center = center
        self.functions = functions
        self.is_rough = False
        """Whether only containment matters, which allows faster approximations."""

    def distance_up_to(self, one: Place, other: Place, limit: float) -> float:
        """Return the distance between two points.

        It is approximate above the limit, and well below it if the shape is rough.
        """
        length = distance(one, other, _QUICK)
        if self.functions is _QUICK or length > limit * _SURELY_MORE:
            return length
        if self.is_rough and length * _SURELY_MORE < limit:
            return length
        return distance(one, other, self.functions)

    @property
    def half_width(self) -> float:
        """How far it reaches to the east and west."""
        raise NotImplementedError

    @property
    def half_height(self) -> float:
        """How far it reaches to the north and south."""
        raise NotImplementedError

    @property
    def reach(self) -> float:
        """The distance to the farthest point that is in it."""
        raise NotImplementedError

    def distance_inside(self, place: Place) -> float | None:
        """Return how far a point is from the centre, None if it is not in the shape."""
        raise NotImplementedError

    def cells(self) -> list[Cell]:
        """Return each grid cell that covers the shape once, starting with the central one."""
        steps = self._steps()
        own = cell_at(self.center, steps)
        # Four cells are all there are: whatever the bounds, none is left out.
        bounds = self._bounds() if steps > 1 else None
        if bounds is not None and not _is_covered(bounds, own):
            steps -= 1
            own = cell_at(self.center, steps)
        box, cells = own.box(), [own]
        # On a coarse grid, the western and eastern neighbours coincide.
        last = (-1, -1)
        for east, north in _AROUND:
            if bounds is not None and steps > 1 and _is_needless(bounds, box, east, north):
                continue
            cell = own.neighbor(east, north)
            if (cell.longitude, cell.latitude) != last:
                cells.append(cell)
            last = cell.longitude, cell.latitude
        return cells

    def _bounds(self) -> Box:
        """Return the box around the shape, which may reach beyond the map."""
        center = self.center
        north = self.half_height / EARTH_RADIUS / _DEGREE
        # Degrees of longitude are shorter, the farther from the equator: the far side counts.
        edge = center.latitude + (north if center.latitude >= 0 else -north)
        east = self.half_width / EARTH_RADIUS / math.cos(edge * _DEGREE) / _DEGREE
        if self.functions is not _QUICK and not (
            _is_amid_cells(center.longitude - east) and _is_amid_cells(center.longitude + east)
        ):
            east = self.half_width / EARTH_RADIUS / self.functions.cos(edge * _DEGREE) / _DEGREE
        return Box(
            Place(center.longitude - east, center.latitude - north),
            Place(center.longitude + east, center.latitude + north),
        )

    def _steps(self) -> int:
        """Return the finest precision at which nine cells nearly always cover the shape."""
        if not self.reach:
            return STEPS_MAX
        steps, length = -1, self.reach
        while length < _MAP_HALF:
            length *= 2
            steps += 1
        latitude = abs(self.center.latitude)
        steps -= (latitude > 66) + (latitude > 80)
        return max(1, min(steps, STEPS_MAX))


def score_ranges(shape: Shape) -> list[tuple[int, int]]:
    """Return the ranges of scores in `Shape.cells`, without their ends outside a small shape."""
    longitude, latitude = shape.center.longitude, shape.center.latitude
    north, east = _degrees_beyond(shape.half_height), math.inf
    if abs(latitude) + north < LATITUDE_MAX:
        east = _degrees_beyond(shape.half_width / math.cos((abs(latitude) + north) * _DEGREE))
    if east > _SMALL_DEGREES or abs(longitude) + east >= LONGITUDE_MAX:
        return [cell.scores() for cell in shape.cells()]
    low = cell_at(Place(longitude - east, latitude - north), STEPS_MAX)
    high = cell_at(Place(longitude + east, latitude + north), STEPS_MAX)
    return [scores_within(cell, low, high) for cell in shape.cells()]


def _is_amid_cells(longitude: float) -> bool:
    """Return whether the last digits of a longitude cannot decide which cell it is in."""
    if not abs(longitude) < 2 * LONGITUDE_MAX:
        return False
    steps = (longitude + LONGITUDE_MAX) / (2 * LONGITUDE_MAX) * 2.0**STEPS_MAX
    return 0.001 < steps - math.floor(steps) < 0.999


def _degrees_beyond(length: float) -> float:
    """Return the angle of a length, with a margin for rounding and for curved parallels."""
    return 1.01 * length / EARTH_RADIUS / _DEGREE + 0.0001


def _is_covered(bounds: Box, own: Cell) -> bool:
    """Return whether a cell and its neighbours reach as far as the bounds do."""
    return (
        own.neighbor(0, 1).box().high.latitude >= bounds.high.latitude
        and own.neighbor(0, -1).box().low.latitude <= bounds.low.latitude
        and own.neighbor(1, 0).box().high.longitude >= bounds.high.longitude
        and own.neighbor(-1, 0).box().low.longitude <= bounds.low.longitude
    )


def _is_needless(bounds: Box, box: Box, east: int, north: int) -> bool:
    """Return whether the bounds end before the neighbour of a box in some direction."""
    return (
        (north < 0 and box.low.latitude < bounds.low.latitude)
        or (north > 0 and box.high.latitude > bounds.high.latitude)
        or (east < 0 and box.low.longitude < bounds.low.longitude)
        or (east > 0 and box.high.longitude > bounds.high.longitude)
    )


class Circle(Shape):
    """All points within a radius."""

    __slots__ = ("_radius",)

    def __init__(self, center: Place, functions: Trigonometry, radius: float) -> None:
        super().__init__(center, functions)
        self._radius = radius

    @property
    def half_width(self) -> float:
        return self._radius

    @property
    def half_height(self) -> float:
        return self._radius

    @property
    def reach(self) -> float:
        return self._radius

    def distance_inside(self, place: Place) -> float | None:
        if _distance_north(place, self.center) > self._radius * _SURELY_MORE:
            return None
        length = self.distance_up_to(self.center, place, self._radius)
        return None if length > self._radius else length


class Rectangle(Shape):
    """A box along the meridians and parallels."""

    __slots__ = ("_height", "_width")

    def __init__(self, center: Place, functions: Trigonometry, width: float, height: float) -> None:
        super().__init__(center, functions)
        self._width = width
        self._height = height

    @property
    def half_width(self) -> float:
        return self._width / 2

    @property
    def half_height(self) -> float:
        return self._height / 2

    @property
    def reach(self) -> float:
        return math.sqrt(self.half_width * self.half_width + self.half_height * self.half_height)

    def distance_inside(self, place: Place) -> float | None:
        if _distance_north(place, self.center) > self.half_height:
            return None
        beside = Place(self.center.longitude, place.latitude)
        if self.distance_up_to(place, beside, self.half_width) > self.half_width:
            return None
        return self.distance_up_to(self.center, place, math.inf)
