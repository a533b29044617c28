"""Points on the Earth as numbers of 52 bits: Redis's form of a geohash.

Latitude and longitude are divided into 2**26 steps each, and their bits interleaved. So points that
are near each other often have similar scores, and a square of the map is a range of scores.
"""

from typing import Final, final

from mypy_extensions import i64

LONGITUDE_MAX: Final = 180.0
LATITUDE_MAX: Final = 85.05112878
"""The limit of the Web Mercator projection."""
STEPS_MAX: Final = 26
"""Bits of a latitude, and of a longitude."""

_ALPHABET: Final = b"0123456789bcdefghjkmnpqrstuvwxyz"
_TEXT_DIGITS: Final = 10
_STEP: Final = 1.0 / (1 << STEPS_MAX)
_SIGN: Final = 9223372036854775808.0
"""2**63."""


@final
class Place:
    """A point, in degrees."""

    __slots__ = ("latitude", "longitude")

    def __init__(self, longitude: float, latitude: float) -> None:
        self.longitude = longitude
        self.latitude = latitude


@final
class Box:
    """A part of the map between two corners."""

    __slots__ = ("high", "low")

    def __init__(self, low: Place, high: Place) -> None:
        self.low = low
        self.high = high


@final
class Cell:
    """One of 2**steps * 2**steps equal squares of the map."""

    __slots__ = ("latitude", "longitude", "steps")

    def __init__(self, longitude: int, latitude: int, steps: int) -> None:
        self.longitude = longitude
        self.latitude = latitude
        self.steps = steps

    def neighbor(self, east: int, north: int) -> "Cell":
        """Return the adjacent cell, wrapping around at the edges."""
        mask = (1 << self.steps) - 1
        return Cell(
            (self.longitude + east) & mask if east else self.longitude,
            (self.latitude + north) & mask if north else self.latitude,
            self.steps,
        )

    def box(self) -> Box:
        return Box(self._corner(0), self._corner(1))

    def scores(self) -> tuple[int, int]:
        """Return the cell's half-open range of scores."""
        bits = _interleaved(self.latitude, self.longitude)
        shift = 2 * (STEPS_MAX - self.steps)
        return bits << shift, (bits + 1) << shift

    def _corner(self, offset: int) -> Place:
        size = float(1 << self.steps)
        return Place(
            -LONGITUDE_MAX + float(self.longitude + offset) / size * (2 * LONGITUDE_MAX),
            -LATITUDE_MAX + float(self.latitude + offset) / size * (2 * LATITUDE_MAX),
        )


def scores_within(cell: Cell, low: Cell, high: Cell) -> tuple[int, int]:
    """Like `Cell.scores`, for the area between two corners at STEPS_MAX precision."""
    shift = STEPS_MAX - cell.steps
    west = max(cell.longitude << shift, low.longitude)
    south = max(cell.latitude << shift, low.latitude)
    east = min(((cell.longitude + 1) << shift) - 1, high.longitude)
    north = min(((cell.latitude + 1) << shift) - 1, high.latitude)
    if west > east or south > north:
        return 0, 0
    return _interleaved(south, west), _interleaved(north, east) + 1


def cell_at(place: Place, steps: int, latitude_max: float = LATITUDE_MAX) -> Cell:
    """Return the cell with a point, which must be on the map."""
    size = float(1 << steps)
    return Cell(
        int((place.longitude + LONGITUDE_MAX) / (2 * LONGITUDE_MAX) * size),
        int((place.latitude + latitude_max) / (2 * latitude_max) * size),
        steps,
    )


def score_of(place: Place) -> float:
    """Return the score of a point in a sorted set."""
    return float(cell_at(place, STEPS_MAX).scores()[0])


def place_of(score: float) -> Place:
    """Return the centre of a score's cell. Every score is valid."""
    bits = _bits(score)
    return Place(
        _middle(_even_bits(bits >> 1), LONGITUDE_MAX), _middle(_even_bits(bits), LATITUDE_MAX)
    )


def _even_bits(bits: i64) -> i64:
    """Return bits 0, 2, … 62, packed into 32 bits."""
    bits &= 0x5555555555555555
    bits = (bits | (bits >> 1)) & 0x3333333333333333
    bits = (bits | (bits >> 2)) & 0x0F0F0F0F0F0F0F0F
    bits = (bits | (bits >> 4)) & 0x00FF00FF00FF00FF
    bits = (bits | (bits >> 8)) & 0x0000FFFF0000FFFF
    return (bits | (bits >> 16)) & 0xFFFFFFFF


def geohash_text(place: Place) -> bytes:
    """Return a point as other programs write it: 11 digits, of a map with all latitudes."""
    bits = cell_at(place, STEPS_MAX, 90.0).scores()[0]
    digits = bytes(_ALPHABET[(bits >> (47 - 5 * at)) & 31] for at in range(_TEXT_DIGITS))
    return digits + _ALPHABET[:1]  # 52 bits fill ten digits and a part of the last


def _interleaved(latitude: int, longitude: int) -> int:
    """Return the bits of both in turn, the lowest one from the latitude."""
    return int(_spread(latitude) | (_spread(longitude) << 1))


def _spread(bits: i64) -> i64:
    """Return up to 31 bits at the positions 0, 2, 4 and so on."""
    bits = (bits | (bits << 16)) & 0x0000FFFF0000FFFF
    bits = (bits | (bits << 8)) & 0x00FF00FF00FF00FF
    bits = (bits | (bits << 4)) & 0x0F0F0F0F0F0F0F0F
    bits = (bits | (bits << 2)) & 0x3333333333333333
    return (bits | (bits << 1)) & 0x5555555555555555


def _bits(score: float) -> i64:
    """Convert a score to an unsigned 64-bit integer as x86 does, even where C is undefined.

    Returns the same bits in a signed integer.
    """
    if -_SIGN <= score < _SIGN:
        return i64(score)
    if _SIGN <= score < 2 * _SIGN:
        return i64(score - 2 * _SIGN)
    return 0 if score > 0 else i64(-_SIGN)


def _middle(step: i64, limit: float) -> float:
    """Return the middle of one of the smallest steps from -limit to limit, as `Cell.box` has it."""
    low = float(step) * _STEP * (2 * limit) - limit
    high = float(step + 1) * _STEP * (2 * limit) - limit
    middle = (low + high) / 2
    return middle if middle < limit else limit  # noqa: FURB136 - searches spend their time here
