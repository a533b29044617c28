"""A query as a tree. Its fields exist and have the right types, and its parameters are values."""

from __future__ import annotations

from enum import IntEnum, auto
from typing import TypeAlias, final

from rafter_kv.data.search.language.schema import Field, Kind


class Form(IntEnum):
    """Which words or tags a `Term` stands for."""

    EXACT = auto()
    STEMMED = auto()
    PREFIX = auto()
    SUFFIX = auto()
    INFIX = auto()
    WILDCARD = auto()
    FUZZY = auto()


@final
class Term:
    """A word or a tag in any of the fields. `edits` is the distance of a FUZZY one."""

    __slots__ = ("edits", "fields", "form", "text")

    def __init__(
        self, fields: tuple[Field, ...], text: bytes, form: Form = Form.EXACT, edits: int = 0
    ) -> None:
        self.fields = fields
        self.text = text
        self.form = form
        self.edits = edits

    @property
    def is_pattern(self) -> bool:
        return self.form is not Form.EXACT and self.form is not Form.STEMMED

    @property
    def is_tag(self) -> bool:
        return bool(self.fields) and self.fields[0].kind is Kind.TAG


@final
class Phrase:
    """Adjacent words in one value of one of the fields."""

    __slots__ = ("fields", "words")

    def __init__(self, fields: tuple[Field, ...], words: tuple[bytes, ...]) -> None:
        self.fields = fields
        self.words = words

    @property
    def children(self) -> tuple[Term, ...]:
        return tuple([Term(self.fields, word) for word in self.words])


@final
class Range:
    """Numbers between two inclusive bounds."""

    __slots__ = ("field", "high", "low")

    def __init__(self, field: Field, low: float, high: float) -> None:
        self.field = field
        self.low = low
        self.high = high


@final
class Circle:
    """Geo points within a radius."""

    __slots__ = ("field", "latitude", "longitude", "meters")

    def __init__(self, field: Field, longitude: float, latitude: float, meters: float) -> None:
        self.field = field
        self.longitude = longitude
        self.latitude = latitude
        self.meters = meters


@final
class Target:
    """A vector to measure from. Results have the distance under `name`, unless that is empty."""

    __slots__ = ("blob", "field", "name")

    def __init__(self, field: Field, blob: bytes, name: bytes) -> None:
        self.field = field
        self.blob = blob
        self.name = name


@final
class Ball:
    """Vectors within a distance."""

    __slots__ = ("radius", "target")

    def __init__(self, target: Target, radius: float) -> None:
        self.target = target
        self.radius = radius


@final
class Missing:
    """Documents without a field."""

    __slots__ = ("field",)

    def __init__(self, field: Field) -> None:
        self.field = field


@final
class AllOf:
    """An intersection. Without children it matches every document."""

    __slots__ = ("children",)

    def __init__(self, children: tuple[Node, ...]) -> None:
        self.children = children


@final
class AnyOf:
    """A union. Without children it matches nothing."""

    __slots__ = ("children",)

    def __init__(self, children: tuple[Node, ...]) -> None:
        self.children = children


@final
class Not:
    """The documents that a child does not match."""

    __slots__ = ("child",)

    def __init__(self, child: Node) -> None:
        self.child = child


@final
class Optional:
    """Matches every document; the child only adds to scores."""

    __slots__ = ("child",)

    def __init__(self, child: Node) -> None:
        self.child = child


@final
class Weighted:
    """Multiplies what a child adds to scores."""

    __slots__ = ("child", "weight")

    def __init__(self, child: Node, weight: float) -> None:
        self.child = child
        self.weight = weight


Node: TypeAlias = (
    Term | Phrase | Range | Circle | Ball | Missing | AllOf | AnyOf | Not | Optional | Weighted
)


@final
class Query:
    """A filter and, with `nearest`, the search for its `count` closest vectors."""

    __slots__ = ("count", "nearest", "root", "targets")

    def __init__(
        self, root: Node, nearest: Target | None, count: int, targets: tuple[Target, ...]
    ) -> None:
        self.root = root
        self.nearest = nearest
        self.count = count
        self.targets = targets
        """All whose distance has a name, `nearest` included."""
