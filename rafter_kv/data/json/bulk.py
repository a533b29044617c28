"""Applies a selector to thousands of short values at once, without a `Node` for each.

It selects what `paths` selects, several times as fast, but knows neither positions nor order.
"""

import operator
from collections.abc import Sequence
from itertools import chain
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Raw

from rafter_core.slices import Incremental
from rafter_kv.costs import COMPARED_PER_STEP
from rafter_kv.data.json.budget import BYTES_PER_STEP
from rafter_kv.data.json.nodes import Node, root_of
from rafter_kv.data.json.path_syntax import (
    Comparison,
    Condition,
    Exists,
    Index,
    Junction,
    Name,
    Not,
    Query,
    Selector,
    Slice,
)
from rafter_kv.data.json.paths import Evaluation
from rafter_kv.data.json.scalars import unescaped

_MISSING: Final = Raw(b"null")
"""Stands for no match, by its identity."""
_NUMBERS: Final = (int, float)
_OPERATORS: Final = {
    b"==": operator.eq, b"!=": operator.ne, b"<": operator.lt, b"<=": operator.le,
    b">": operator.gt, b">=": operator.ge,
}  # fmt: skip
_LITERAL_BYTES_MAX: Final = 8 << 10
_DECODER: Final = msgspec.json.Decoder(
    list[dict[str, Raw] | list[Raw] | str | int | float | bool | None]
)


class Children(NamedTuple):
    """Values, with the name or index of each, and for an element the length of its array."""

    values: list[Raw]
    keys: Sequence[str | int | None]
    lengths: list[int]


def name_of(label: bytes) -> str:
    """Return a `Node.label` as a key of `Children`. A name in a path need not be UTF-8."""
    return unescaped(label[1:-2]).decode(errors="surrogateescape")


def selected_by(selector: Selector, children: Children) -> list[bool]:
    """Return whether each child is selected. Not for filters."""
    places = zip(children.keys, children.lengths, strict=True)
    if isinstance(selector, Name):
        name = name_of(selector.label)
        return [key == name for key in children.keys]
    if isinstance(selector, Index):
        index = selector.index
        return [key == (index + length if index < 0 else index) for key, length in places]
    if isinstance(selector, Slice):
        ranges = {length: selector.indexes(length) for length in {*children.lengths}}
        return [key in ranges[length] for key, length in places]
    return [True] * len(children.keys)


class Bulk:
    """Opens and filters values of some KiB in all, within the budget of an evaluation."""

    def __init__(self, evaluation: Evaluation) -> None:
        self._evaluation = evaluation

    def _opened(self, values: Sequence[Raw | bytes]) -> Incremental[list[Any]]:
        """Decode the top level of each value."""
        text = b"[%b]" % b",".join(values)
        self._evaluation.budget.spend(1 + len(text) // BYTES_PER_STEP)
        yield 8 + len(text) // COMPARED_PER_STEP
        opened: list[Any] = _DECODER.decode(text)
        return opened

    def children_of(self, values: Sequence[Raw | bytes]) -> Incremental[Children]:
        """Return the children of all values."""
        opened = yield from self._opened(values)
        arrays = [each for each in opened if type(each) is list]
        objects = [each for each in opened if type(each) is dict]
        names = [*chain(*objects)]
        return Children(
            [*chain(*arrays, *map(dict.values, objects))],
            [*chain(*map(range, map(len, arrays))), *names],
            [*chain(*[[length] * length for length in map(len, arrays)])] + [0] * len(names),
        )

    def holds(self, condition: Condition, values: list[Raw]) -> Incremental[list[bool]]:
        """Return whether each value meets a condition."""
        self._evaluation.budget.spend(len(values))
        yield len(values) // 4
        if isinstance(condition, Not):
            found = yield from self.holds(condition.condition, values)
            return [not each for each in found]
        if isinstance(condition, Junction):
            found = [not condition.is_any] * len(values)
            for each in condition.conditions:
                more = yield from self.holds(each, values)
                found = [*map(operator.or_ if condition.is_any else operator.and_, found, more)]
            return found
        if (
            isinstance(condition, Exists)
            and (query := condition.query).is_relative
            and query.is_singular
        ):
            column = yield from self._column(query, values)
            return [each is not _MISSING for each in column]
        if isinstance(condition, Comparison) and condition.operator in _OPERATORS:
            left = yield from self._operands(condition.left, values)
            right = yield from self._operands(condition.right, values)
            if left and right:
                return (yield from self._compared(condition, values, left, right))
        return (yield from self._singly(condition, values))

    def _singly(self, condition: Condition, values: list[Raw]) -> Incremental[list[bool]]:
        texts = [*map(bytes, values)]
        found = dict.fromkeys(texts, False)
        for text in found:
            found[text] = yield from self._evaluation.holds(condition, root_of(text))
        return [found[text] for text in texts]

    def _column(self, query: Query, values: list[Raw]) -> Incremental[list[Raw]]:
        """Return the match of a singular query in each value."""
        for segment in query.segments:
            opened, selector = (yield from self._opened(values)), segment.selectors[0]
            if isinstance(selector, Name):
                name = name_of(selector.label)
                values = [v.get(name, _MISSING) if type(v) is dict else _MISSING for v in opened]
            else:
                assert isinstance(selector, Index), "the query is singular"
                at = selector.index
                values = [
                    v[at] if type(v) is list and -len(v) <= at < len(v) else _MISSING
                    for v in opened
                ]
            if all(each is _MISSING for each in values):
                break
        return values

    def _operands(self, operand: Query | Node, values: list[Raw]) -> Incremental[list[Any]]:
        """Return the opened operand for each value; nothing if that takes a `Node` for each."""
        if isinstance(operand, Query) and operand.is_relative:
            column = (yield from self._column(operand, values)) if operand.is_singular else []
            pairs = zip(column, (yield from self._opened(column)), strict=True)
            return [raw if raw is _MISSING else each for raw, each in pairs]
        node = yield from self._evaluation.operand(operand, root_of(b"null"))
        if node is None or node.size > _LITERAL_BYTES_MAX:
            return []
        return (yield from self._opened([node.text()])) * len(values)

    def _compared(
        self, condition: Comparison, values: list[Raw], left: list[Any], right: list[Any]
    ) -> Incremental[list[bool]]:
        compare = _OPERATORS[condition.operator]
        if_equal, if_unequal = compare(0, 0), compare is operator.ne
        found: list[bool] = []
        containers: list[int] = []
        for one, other in zip(left, right, strict=True):
            kind = type(one)
            if (kind in _NUMBERS and type(other) in _NUMBERS) or kind is type(other) is str:
                found.append(compare(one, other))
                continue
            if kind is type(other) and kind in (list, dict):
                containers.append(len(found))
            found.append(if_equal if one is other is not _MISSING else if_unequal)
        decided = yield from self._singly(condition, [values[at] for at in containers])
        for at, holds in zip(containers, decided, strict=True):
            found[at] = holds
        return found
