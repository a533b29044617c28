"""The values of GEO fields."""

from __future__ import annotations

from typing import Final

from rafter_kv.data.algorithms.geo_shapes import EARTH_RADIUS
from rafter_kv.data.search.language.arguments import number_of

EARTH_METERS: Final = EARTH_RADIUS
_LATITUDE_MAX: Final = 85.05112878
_POINT_BYTES_MAX: Final = 128


def point_of(text: bytes) -> tuple[float, float] | None:
    """Parse `longitude,latitude`; return None if that is not a point which GEOADD accepts."""
    words = text.replace(b",", b" ", 1).split() if len(text) <= _POINT_BYTES_MAX else []
    if len(words) != 2:
        return None
    longitude, latitude = number_of(words[0]), number_of(words[1])
    if longitude is None or latitude is None:
        return None
    return (
        (longitude, latitude) if abs(longitude) <= 180 and abs(latitude) <= _LATITUDE_MAX else None
    )
