"""A query as a tree. Its fields exist and have the right types, and its parameters are values."""

from __future__ import annotations

from enum import Enum, auto
from typing import TypeAlias

from msgspec import Struct

from rafter_kv.data.search.language.schema import Field, Kind


class Form(Enum):
    """Which words or tags a `Term` stands for."""

    EXACT = auto()
    STEMMED = auto()
    PREFIX = auto()
    SUFFIX = auto()
    INFIX = auto()
    WILDCARD = auto()
    FUZZY = auto()


class Term(Struct, frozen=True):
    """A word or a tag in any of the fields. `edits` is the distance of a FUZZY one."""

    fields: tuple[Field, ...]
    text: bytes
    form: Form = Form.EXACT
    edits: int = 0

    @property
    def is_tag(self) -> bool:
        return bool(self.fields) and self.fields[0].kind is Kind.TAG


class Phrase(Struct, frozen=True):
    """Adjacent words in one value of one of the fields."""

    fields: tuple[Field, ...]
    words: tuple[bytes, ...]

    @property
    def children(self) -> tuple[Term, ...]:
        return tuple(Term(self.fields, word) for word in self.words)


class Range(Struct, frozen=True):
    """Numbers between two inclusive bounds."""

    field: Field
    low: float
    high: float


class Circle(Struct, frozen=True):
    """Geo points within a radius."""

    field: Field
    longitude: float
    latitude: float
    meters: float


class Target(Struct, frozen=True):
    """A vector to measure from. Results have the distance under `name`, unless that is empty."""

    field: Field
    blob: bytes
    name: bytes


class Ball(Struct, frozen=True):
    """Vectors within a distance."""

    target: Target
    radius: float


class Missing(Struct, frozen=True):
    """Documents without a field."""

    field: Field


class AllOf(Struct, frozen=True):
    """An intersection. Without children it matches every document."""

    children: tuple[Node, ...]


class AnyOf(Struct, frozen=True):
    """A union. Without children it matches nothing."""

    children: tuple[Node, ...]


class Not(Struct, frozen=True):
    """The documents that a child does not match."""

    child: Node


class Optional(Struct, frozen=True):
    """Matches every document; the child only adds to scores."""

    child: Node


class Weighted(Struct, frozen=True):
    """Multiplies what a child adds to scores."""

    child: Node
    weight: float


Node: TypeAlias = (
    Term | Phrase | Range | Circle | Ball | Missing | AllOf | AnyOf | Not | Optional | Weighted
)


class Query(Struct, frozen=True):
    """A filter and, with `nearest`, the search for its `count` closest vectors."""

    root: Node
    nearest: Target | None
    count: int
    targets: tuple[Target, ...]
    """All whose distance has a name, `nearest` included."""
