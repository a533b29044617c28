"""A query as a tree. Its fields exist and have the right types, and its parameters are values."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import TypeAlias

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


@dataclass(frozen=True, slots=True)
class Term:
    """A word or a tag in any of the fields. `edits` is the distance of a FUZZY one."""

    fields: tuple[Field, ...]
    text: bytes
    form: Form = Form.EXACT
    edits: int = 0

    @property
    def is_tag(self) -> bool:
        return bool(self.fields) and self.fields[0].kind is Kind.TAG


@dataclass(frozen=True, slots=True)
class Phrase:
    """Adjacent words in one value of one of the fields."""

    fields: tuple[Field, ...]
    words: tuple[bytes, ...]

    @property
    def children(self) -> tuple[Term, ...]:
        return tuple(Term(self.fields, word) for word in self.words)


@dataclass(frozen=True, slots=True)
class Range:
    """Numbers between two inclusive bounds."""

    field: Field
    low: float
    high: float


@dataclass(frozen=True, slots=True)
class Circle:
    """Geo points within a radius."""

    field: Field
    longitude: float
    latitude: float
    meters: float


@dataclass(frozen=True, slots=True)
class Target:
    """A vector to measure from. Results have the distance under `name`, unless that is empty."""

    field: Field
    blob: bytes
    name: bytes


@dataclass(frozen=True, slots=True)
class Ball:
    """Vectors within a distance."""

    target: Target
    radius: float


@dataclass(frozen=True, slots=True)
class Missing:
    """Documents without a field."""

    field: Field


@dataclass(frozen=True, slots=True)
class AllOf:
    """An intersection. Without children it matches every document."""

    children: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class AnyOf:
    """A union. Without children it matches nothing."""

    children: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class Not:
    """The documents that a child does not match."""

    child: Node


@dataclass(frozen=True, slots=True)
class Optional:
    """Matches every document; the child only adds to scores."""

    child: Node


@dataclass(frozen=True, slots=True)
class Weighted:
    """Multiplies what a child adds to scores."""

    child: Node
    weight: float


Node: TypeAlias = (
    Term | Phrase | Range | Circle | Ball | Missing | AllOf | AnyOf | Not | Optional | Weighted
)


@dataclass(frozen=True, slots=True)
class Query:
    """A filter and, with `nearest`, the search for its `count` closest vectors."""

    root: Node
    nearest: Target | None
    count: int
    targets: tuple[Target, ...]
    """All whose distance has a name, `nearest` included."""
