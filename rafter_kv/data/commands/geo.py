"""Geospatial commands. A geo point is a sorted set member whose score is its geohash."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final, cast

from librt.vecs import append, vec

from rafter_core.slices import STEPS_PER_SLICE, Incremental, as_list, freeing
from rafter_kv.costs import CHANGES_PER_PAGE, COMPARED_PER_STEP, INLINE_BUDGET, PICK_COST
from rafter_kv.data.algorithms.doubles import parse_double
from rafter_kv.data.algorithms.geo_shapes import Circle, Rectangle, Shape, distance, score_ranges
from rafter_kv.data.algorithms.geohash import (
    LATITUDE_MAX,
    LONGITUDE_MAX,
    Place,
    geohash_text,
    place_of,
    score_of,
)
from rafter_kv.data.algorithms.trigonometry import QUICK, SAME_EVERYWHERE, Trigonometry
from rafter_kv.data.command_spec import Access, Division, Trait
from rafter_kv.data.commands.arguments import integer_text, option_count, require_integer
from rafter_kv.data.commands.declare import GROW, LISTED, MOVABLE, READ, TWO, data_commands
from rafter_kv.data.commands.long_commands import reply_of_pages, run_inline
from rafter_kv.data.commands.sorted_set_keys import gather, read_sorted_set, store
from rafter_kv.data.commands.sorted_sets import add_member, add_parsed
from rafter_kv.data.growth_rules import Part, Stores
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.columns import Strings
from rafter_kv.data.values.long_sort import first_indexes
from rafter_kv.data.values.sorted_set import Entry, SortedSet
from rafter_kv.data.values.table import Table
from rafter_kv.results import (
    NO_ARRAY,
    NOT_A_FLOAT,
    NUMBER,
    PAGE_VALUES,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    Result,
    draining,
)

_METRES: Final = {b"M": 1.0, b"KM": 1000.0, b"FT": 0.3048, b"MI": 1609.34}
"""Unit -> its length."""
_TWO_DIGITS: Final = [b"%02d" % number for number in range(100)]
_PER_MEMBER: Final = "O(N) where N is the number of members given."
_PER_FOUND: Final = (
    "O(N+log(M)) where N is the number of members in the squares of the map around the shape and "
    "M that of the members in the shape."
)
_DISTANCES: Final = "`STOREDIST` rounds distances correctly, so the last digit may differ."

command: Final = data_commands(group="geo")

NUMBERS_MAX: Final = 8192
"""A range is copied in one slice, and the worst input takes quadratic time."""


class _Found:
    """The members in a shape, by column: an object for each would cost more than the search."""

    __slots__ = ("distances", "members", "order", "scores")

    def __init__(self) -> None:
        self.members = Strings([])
        self.scores = vec[float]()
        self.distances = vec[float]()
        """In metres, negated for DESC. Approximate unless the command needs them."""
        self.order: list[Sequence[int]] = []
        """The indexes of the result, in pages."""

    def add(self, entries: list[Any], shape: Shape, sign: float) -> None:
        """Add the entries that lie within a shape."""
        scores, distances = self.scores, self.distances
        inside: list[bytes] = []
        for entry in entries:
            score, member = cast("Entry", entry)
            length = shape.distance_inside(place_of(score))
            if length is not None:
                scores, distances = append(scores, score), append(distances, sign * length)
                inside.append(member)
        self.scores, self.distances = scores, distances
        self.members.extend(inside)

    def pages(self) -> Iterator[Sequence[int]]:
        """Yield the pages of `order`, and then empty ones while the members are freed."""
        yield from draining(self.order)
        parts, self.members = self.members.allocations(), Strings([])
        for _ in freeing(parts):
            yield []


def _parse_unit(text: bytes) -> float:
    unit = _METRES.get(text.upper())
    if unit is None:
        raise CommandError("-ERR unsupported unit provided. please use M, KM, FT, MI")
    return unit


def _parse_place(longitude: bytes, latitude: bytes) -> Place:
    degrees = parse_double(longitude), parse_double(latitude)
    if degrees[0] is None or degrees[1] is None:
        raise CommandError(NOT_A_FLOAT)
    place = Place(degrees[0], degrees[1])
    if abs(place.longitude) > LONGITUDE_MAX or abs(place.latitude) > LATITUDE_MAX:
        raise CommandError(
            f"-ERR invalid longitude,latitude pair {place.longitude:f},{place.latitude:f}"
        )
    return place


def _parse_length(text: bytes, name: str) -> float:
    length = parse_double(text)
    if length is None:
        raise CommandError(f"-ERR need numeric {name}")
    return length


def _length_text(metres: float, unit: float) -> bytes:
    """Format a length in a unit, with four decimals."""
    digits: int = round(metres / unit * 10_000)
    high, low = _TWO_DIGITS[digits // 100 % 100], _TWO_DIGITS[digits % 100]
    return b"%b.%b%b" % (integer_text(digits // 10_000), high, low)


def _coordinates(place: Place) -> Result:
    """Format a point as Redis does, with 17 decimals."""
    return [_degrees(place.longitude), _degrees(place.latitude)]


def _degrees(value: float) -> Result:
    return [NUMBER, (b"%.17f" % value).rstrip(b"0").rstrip(b".")]


def _first_place(arguments: Arguments) -> int:
    """Return the position of GEOADD's first member, after the options."""
    first = 2
    while first < len(arguments) and arguments[first].upper() in (b"NX", b"XX", b"CH"):
        first += 1
    return first


@command(b"GEOADD", -5, GROW, "3.2.0", "Adds members to a geospatial index.",
         "O(M*log(N)) where N is the size of the sorted set and M the number of members.",
         division=Division(step=3, find_first=_first_place, is_incremental=True,
                           check=lambda words: _parse_place(words[0], words[1])),
         access=Access.WRITE)  # fmt: skip
def geoadd(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]."""
    first = _first_place(arguments)
    if first == 2 and len(arguments) == 5:
        score = score_of(_parse_place(arguments[2], arguments[3]))
        return add_member(keyspace, arguments[1], arguments[4], score, now_ms)
    options = {option.upper() for option in arguments[2:first]}
    words = [*arguments[first:]]
    if not words or len(words) % 3 or options >= {b"NX", b"XX"}:
        return SYNTAX_ERROR
    return run_inline(add_parsed(keyspace, arguments[1], options, words, 3, _parse_places, now_ms))


def _parse_places(words: list[bytes]) -> list[float]:
    return [score_of(_parse_place(words[at], words[at + 1])) for at in range(0, len(words), 3)]


@command(b"GEOPOS", -2, READ, "3.2.0", "Returns the longitude and latitude of members.",
         _PER_MEMBER, division=LISTED, traits=Trait.PLAIN_READ | Trait.LOGGED_READ)  # fmt: skip
def geopos(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GEOPOS key [member ...]."""
    return [
        [NO_ARRAY] if score is None else _coordinates(place_of(score))
        for score in _scores(keyspace, arguments, now_ms)
    ]


@command(b"GEOHASH", -2, READ, "3.2.0", "Returns the positions of members as geohashes.",
         _PER_MEMBER, division=LISTED, traits=Trait.PLAIN_READ | Trait.LOGGED_READ)  # fmt: skip
def geohash(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GEOHASH key [member ...]."""
    return [
        None if score is None else geohash_text(place_of(score))
        for score in _scores(keyspace, arguments, now_ms)
    ]


def _scores(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> list[float | None]:
    members = read_sorted_set(keyspace, arguments[1], now_ms)
    return [None if members is None else members.score(member) for member in arguments[2:]]


@command(b"GEODIST", -4, READ, "3.2.0", "Returns the distance between two members.",
         traits=Trait.PLAIN_READ)  # fmt: skip
def geodist(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GEODIST key member1 member2 [M | KM | FT | MI]."""
    if len(arguments) > 5:
        return SYNTAX_ERROR
    unit = _parse_unit(arguments[4]) if len(arguments) == 5 else 1.0
    one, other = _scores(keyspace, arguments[:4], now_ms)
    if one is None or other is None:
        return None
    return _length_text(distance(place_of(one), place_of(other), _for_reads(keyspace)), unit)


def _for_reads(keyspace: KeySpace) -> Trigonometry:
    return SAME_EVERYWHERE if keyspace.repeats_reads else QUICK


class _Search:
    """The parsed arguments of GEORADIUS, GEOSEARCH and their variants.

    Arguments are parsed in the same order as in Redis, so the same error is reported first.
    """

    def __init__(self, name: bytes, members: SortedSet | None, functions: Trigonometry) -> None:
        self.unit = 1.0
        self.destination: bytes | None = None
        self.stores_distance = False
        self._members = members
        self._functions = functions
        self._name = name
        self._is_search = name.startswith(b"GEOSEARCH")
        self._flags: set[bytes] = set()
        self._count = 0
        self._order = b""
        self._center: Place | None = None
        self._origin = b""
        self._radius: float | None = None
        self._sides: tuple[float, float] | None = None

    def parse(self, arguments: Arguments) -> None:
        """Parse the command's arguments. Raises CommandError."""
        if self._name == b"GEOSEARCHSTORE":
            self.destination = arguments[1]
            first = 3
        elif self._is_search:
            first = 2
        elif self._name.startswith(b"GEORADIUSBYMEMBER"):
            first = 5
            if self._members is not None:
                self._center = self._place_of(arguments[2])
                self._parse_radius(arguments[3:5])
        else:
            first = 6
            self._center = _parse_place(arguments[2], arguments[3])
            self._parse_radius(arguments[4:6])
        words, at = as_list(arguments), first
        while at < len(words):
            at += self._parse_option(words[at].upper(), words[at + 1 : at + 4])
        self._check()

    def _parse_option(self, word: bytes, following: list[bytes]) -> int:
        """Parse an option; return the number of arguments consumed."""
        if word in (b"WITHDIST", b"WITHHASH", b"WITHCOORD", b"ANY"):
            self._flags.add(word)
            return 1
        if word in (b"ASC", b"DESC"):
            self._order = word
            return 1
        if word == b"COUNT" and following:
            count = require_integer(following[0])
            if count <= 0:
                raise CommandError("-ERR COUNT must be > 0")
            self._count = count
            return 2
        if self._is_search:
            return self._parse_option_of_search(word, following)
        if word in (b"STORE", b"STOREDIST") and following and not self._name.endswith(b"_RO"):
            self.destination = following[0]
            self.stores_distance = word == b"STOREDIST"
            return 2
        raise CommandError(SYNTAX_ERROR)

    def _parse_option_of_search(self, word: bytes, following: list[bytes]) -> int:
        if word == b"FROMMEMBER" and following and self._origin != b"FROMLONLAT":
            self._origin = word
            if self._members is not None:
                self._center = self._place_of(following[0])
            return 2
        if word == b"FROMLONLAT" and len(following) > 1 and self._origin != b"FROMMEMBER":
            self._center = _parse_place(following[0], following[1])
            self._origin = word
            return 3
        if word == b"BYRADIUS" and len(following) > 1 and self._sides is None:
            self._parse_radius(following)
            return 3
        if word == b"BYBOX" and len(following) > 2 and self._radius is None:
            width = _parse_length(following[0], "width")
            height = _parse_length(following[1], "height")
            if width < 0 or height < 0:
                raise CommandError("-ERR height or width cannot be negative")
            self.unit = _parse_unit(following[2])
            self._sides = width * self.unit, height * self.unit
            return 4
        if word == b"STOREDIST" and self.destination is not None:
            self.stores_distance = True
            return 1
        raise CommandError(SYNTAX_ERROR)

    def _parse_radius(self, words: Arguments) -> None:
        radius = _parse_length(words[0], "radius")
        if radius < 0:
            raise CommandError("-ERR radius cannot be negative")
        self.unit = _parse_unit(words[1])
        self._radius = radius * self.unit

    def _place_of(self, member: bytes) -> Place:
        score = None if self._members is None else self._members.score(member)
        if score is None:
            raise CommandError("-ERR could not decode requested zset member")
        return place_of(score)

    def _check(self) -> None:
        name = self._name.decode()
        if self.destination is not None and self._flags - {b"ANY"}:
            subject = "GEOSEARCHSTORE" if self._is_search else "STORE option in GEORADIUS"
            raise CommandError(
                f"-ERR {subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )
        if self._is_search and not self._origin:
            raise CommandError(
                f"-ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}"
            )
        if self._is_search and self._radius is None and self._sides is None:
            raise CommandError(
                f"-ERR exactly one of BYRADIUS and BYBOX can be specified for {name}"
            )
        if b"ANY" in self._flags and not self._count:
            raise CommandError("-ERR the ANY argument requires COUNT argument")

    def run(self) -> Incremental[_Found]:
        """Return the points within the shape, in the requested order."""
        members, found = self._members, _Found()
        if members is None:
            return found
        is_any = b"ANY" in self._flags
        # COUNT implies the nearest members.
        order = self._order or (b"ASC" if self._count and not is_any else b"")
        shape = self._shape()
        shape.is_rough = not (order or self.stores_distance or b"WITHDIST" in self._flags)
        for entries in _entries_near(members, shape):
            found.add(entries, shape, -1.0 if order == b"DESC" else 1.0)
            if is_any and len(found.members) >= self._count:
                found.distances = found.distances[: self._count]  # only the first are sorted
                break
            yield len(entries) // 2 if shape.functions is QUICK else STEPS_PER_SLICE
        distances, count = found.distances, len(found.distances)
        if not order:
            for at in range(0, count, PAGE_VALUES):
                found.order.append(range(at, min(at + PAGE_VALUES, count)))
        elif 0 < self._count < count <= NUMBERS_MAX:
            found.order = [*(yield from _first_as_in_redis(distances, self._count))]
        else:
            found.order = [*(yield from first_indexes(distances, min(self._count or count, count)))]
        return found

    def _shape(self) -> Shape:
        center, functions = self._center, self._functions
        assert center is not None, "it was parsed"
        if self._sides is not None:
            return Rectangle(center, functions, *self._sides)
        assert self._radius is not None, "it was parsed"
        return Circle(center, functions, self._radius)

    def reply(self, found: _Found, page: Sequence[int]) -> list[Result]:
        """Return the reply of a search without STORE."""
        flags = self._flags
        has_distance, has_hash = b"WITHDIST" in flags, b"WITHHASH" in flags
        has_place = b"WITHCOORD" in flags
        result: list[Result] = []
        for at in as_list(page):
            member = found.members.get(at)
            if not (has_distance or has_hash or has_place):
                result.append(member)
                continue
            item: list[Result]
            if has_distance:
                item = [member, _length_text(abs(found.distances[at]), self.unit)]
            else:
                item = [member]
            if has_hash:
                item.append(int(found.scores[at]))
            if has_place:
                item.append(_coordinates(place_of(found.scores[at])))
            result.append(item)
        return result

    def entries(self, found: _Found, page: Sequence[int]) -> list[Entry]:
        """Return the sorted set entries that STORE writes for these points."""
        if self.stores_distance:
            return [(abs(found.distances[at]) / self.unit, found.members.get(at)) for at in page]
        return [(found.scores[at], found.members.get(at)) for at in page]


class SearchedArea:
    """What a search with STORE reads. `members` need only have its center. Raises CommandError."""

    def __init__(self, arguments: Arguments, members: SortedSet) -> None:
        wanted = _Search(arguments[0], members, SAME_EVERYWHERE)
        wanted.parse(arguments)
        self._shape = wanted._shape()
        self.cells = [(low, high) for low, high in score_ranges(self._shape) if low != high]
        """The ranges of scores, in the order of the search."""
        self.enough = wanted._count if b"ANY" in wanted._flags else 0
        """If not 0, it stops after finding so many."""

    def has(self, score: float) -> bool:
        """Return whether a member is within the shape."""
        return self._shape.distance_inside(place_of(score)) is not None


def _entries_near(members: SortedSet, shape: Shape) -> Iterator[list[Any]]:
    """Yield the entries in the cells around a shape, in pages."""
    order = members.order_for_many()
    size = PAGE_VALUES if shape.functions is QUICK else CHANGES_PER_PAGE  # exact ones are slow
    entries: list[Any] = []
    for low, high in score_ranges(shape):
        if low == high:
            continue
        end = order.position((float(high), b""))
        for first in range(order.position((float(low), b"")), end, PAGE_VALUES):
            entries += order.between(first, min(first + PAGE_VALUES, end))
            while len(entries) >= size:
                yield entries[:size]
                del entries[:size]
    yield entries


def _first_as_in_redis(distances: vec[float], count: int) -> Incremental[list[list[int]]]:
    """Like `first_indexes`, but break ties as Redis does."""
    first = [*chain.from_iterable((yield from first_indexes(distances, count + 1)))]
    if len({distances[at] for at in first}) < len(first):  # otherwise every sort gives the same
        first = yield from smallest(list(distances), count)
    return [first[at : min(at + PAGE_VALUES, count)] for at in range(0, count, PAGE_VALUES)]


@command(b"GEORADIUSBYMEMBER_RO", -5, READ, "3.2.10", "Read-only variant of GEORADIUSBYMEMBER.",
         _PER_FOUND, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"GEORADIUS_RO", -6, READ, "3.2.10", "Read-only variant of GEORADIUS.", _PER_FOUND,
         traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"GEOSEARCH", -7, READ, "6.2.0", "Returns the members in a circle or a box.", _PER_FOUND,
         traits=Trait.PLAIN_READ)  # fmt: skip
def search(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GEOSEARCH key FROMMEMBER … | FROMLONLAT … BYRADIUS … | BYBOX … and options.

    Also GEORADIUS_RO and GEORADIUSBYMEMBER_RO.
    """
    members = read_sorted_set(keyspace, arguments[1], now_ms)
    wanted = _Search(arguments[0], members, _for_reads(keyspace))
    wanted.parse(arguments)
    return run_inline(_reply(wanted))


def _reply(wanted: _Search) -> Incremental[Result]:
    found = yield from wanted.run()
    cost = len(found.members) // COMPARED_PER_STEP
    for page in found.order:
        cost += PICK_COST * len(page)
    if cost <= INLINE_BUDGET and len(found.order) == 1:
        return wanted.reply(found, found.order[0])
    return reply_of_pages("", map(partial(wanted.reply, found), found.pages()), cost, ())


def _radius_keys(arguments: Arguments) -> list[int]:
    """Return where the source is and, with STORE or STOREDIST, the destination."""
    destination, at = 0, 5
    while at + 1 < len(arguments):
        if arguments[at].upper() in (b"STORE", b"STOREDIST"):
            at += 1
            destination = at
        at += 1
    return [1, destination] if destination else [1]


def _stored_count(arguments: Arguments) -> int:
    return option_count(arguments, b"COUNT", 1) or 0


_STORES_FOUND: Final = Stores(Part.RANGE, count=_stored_count)


@command(b"GEORADIUS", -6, (*GROW, MOVABLE), "3.2.0",
         "Returns or stores the members near a point. Deprecated: use GEOSEARCH.", _PER_FOUND,
         find_keys=_radius_keys, access=Access.READ_FIRST, growth=_STORES_FOUND,
         traits=Trait.DROPPABLE_REPLY, differs=_DISTANCES)  # fmt: skip
@command(b"GEORADIUSBYMEMBER", -5, (*GROW, MOVABLE), "3.2.0",
         "Returns or stores the members near a member. Deprecated: use GEOSEARCH.", _PER_FOUND,
         find_keys=_radius_keys, access=Access.READ_FIRST, growth=_STORES_FOUND,
         traits=Trait.DROPPABLE_REPLY, differs=_DISTANCES)  # fmt: skip
@command(b"GEOSEARCHSTORE", -8, GROW, "6.2.0",
         "Stores the members in a circle or a box at another key.", _PER_FOUND, positions=TWO,
         access=Access.WRITE_FIRST, growth=_STORES_FOUND, differs=_DISTANCES)  # fmt: skip
def search_and_store(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GEOSEARCHSTORE destination source …, and GEORADIUS and GEORADIUSBYMEMBER [STORE key]."""
    source = arguments[2 if arguments[0] == b"GEOSEARCHSTORE" else 1]
    members = read_sorted_set(keyspace, source, now_ms)
    wanted = _Search(arguments[0], members, SAME_EVERYWHERE)
    wanted.parse(arguments)
    if wanted.destination is None:
        return run_inline(_reply(wanted))
    event = b"geosearchstore" if arguments[0] == b"GEOSEARCHSTORE" else b"georadiusstore"
    return run_inline(store(keyspace, wanted.destination, _gather(wanted), now_ms, event))


def _gather(wanted: _Search) -> Incremental[Table]:
    found = yield from wanted.run()
    return (yield from gather(map(partial(wanted.entries, found), found.pages())))


def smallest(numbers: list[float], count: int) -> Incremental[list[int]]:
    """Return the indexes of the `count` smallest of up to NUMBERS_MAX numbers, ascending.

    For COUNT, Redis uses the Bentley-McIlroy quicksort and skips the ranges past the count. That
    sort is not stable, so every swap affects which members a client gets.
    """
    order = [*range(len(numbers))]
    ranges = [(0, len(order))]
    while ranges:
        begin, end = ranges.pop()
        if begin >= count:
            continue
        part = order[begin:end]
        if len(part) < 7:
            part.sort(key=numbers.__getitem__)
        else:
            below, above = yield from _divide(numbers, part)
            ranges += [(begin, begin + below), (end - above, end)]
        order[begin:end] = part
        yield len(part)
    return order[:count]


def _divide(numbers: list[float], part: list[int]) -> Incremental[tuple[int, int]]:
    """Arrange indexes around a pivot; return how many are below it, and how many above."""
    _swap(part, 0, _pivot([numbers[index] for index in part]))
    pivot, last = numbers[part[0]], len(part) - 1
    # Items equal to the pivot collect at both ends, and then move to the middle.
    front, low, high, back = 1, 1, last, last
    while low <= high:
        if (high - low + 1) % STEPS_PER_SLICE == 0:
            yield STEPS_PER_SLICE
        if numbers[part[low]] <= pivot:
            if numbers[part[low]] == pivot:
                _swap(part, front, low)
                front += 1
            low += 1
        elif numbers[part[high]] >= pivot:
            if numbers[part[high]] == pivot:
                _swap(part, high, back)
                back -= 1
            high -= 1
        else:
            _swap(part, low, high)
    below, above = low - front, back - high
    for begin, end, length in (0, low, min(front, below)), (low, last + 1, min(above, last - back)):
        for at in range(length):
            _swap(part, begin + at, end - length + at)
    return below, above


def _pivot(values: list[float]) -> int:
    """Return the position of the pivot: the middle, the median of three, or of three medians."""
    first, middle, last = 0, len(values) // 2, len(values) - 1
    if len(values) == 7:
        return middle
    if len(values) > 40:
        step = len(values) // 8
        first = _median(values, 0, step, 2 * step)
        middle = _median(values, middle - step, middle, middle + step)
        last = _median(values, last - 2 * step, last - step, last)
    return _median(values, first, middle, last)


def _median(values: list[float], first: int, middle: int, last: int) -> int:
    one, two, three = values[first], values[middle], values[last]
    if one < two < three or one >= two > three:
        return middle
    return last if (one < two) == (one < three) else first


def _swap(part: list[int], one: int, other: int) -> None:
    part[one], part[other] = part[other], part[one]
