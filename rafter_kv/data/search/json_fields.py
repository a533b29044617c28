"""Reads several paths of a JSON document in one pass over its text."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from rafter_core.slices import Incremental
from rafter_kv.data.json.nodes import Node, root_of
from rafter_kv.data.json.path_syntax import Filter, Name, Query, parse_path
from rafter_kv.data.json.paths import Evaluation

SPLIT_BYTES_MAX: Final = 256 << 10
"""Splitting cannot yield, so in a longer document each path is evaluated on its own."""
_BYTES_PER_STEP: Final = 128

_members_of: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class JsonFields:
    """Splits each object on the way once, and evaluates only what follows a path's plain names.

    Raises CommandError for an invalid path.
    """

    def __init__(self, paths: Iterable[bytes]) -> None:
        self._queries = [parse_path(path).query for path in paths]
        self._objects: dict[int, dict[str, int]] = {}
        """The wanted members of each value. Values are numbered, parents first; the root is 0."""
        self._count = 1
        self._ends = [self._add(query) for query in self._queries]

    def _add(self, query: Query) -> tuple[int, Query | None]:
        """Return the value that the plain names of a query lead to, and the rest of the query."""
        value, segments = 0, query.segments
        if any(isinstance(each, Filter) for segment in segments for each in segment.selectors):
            return 0, query  # a filter may refer to the root
        for at, segment in enumerate(segments):
            first, *others = segment.selectors
            if segment.is_deep or others or not isinstance(first, Name):
                return value, Query(segments[at:])
            try:
                name = msgspec.json.decode(first.label[:-1])
            except (msgspec.DecodeError, UnicodeError):
                return value, Query(segments[at:])
            value = self._objects.setdefault(value, {}).setdefault(name, self._count)
            self._count = max(self._count, value + 1)
        return value, None

    def splitting(self, text: bytes) -> Incremental[list[tuple[bytes, Query | None]]]:
        """Return for each path a text, empty if there is none, and what `selecting` must find."""
        if len(text) > SPLIT_BYTES_MAX:
            return [(text, query) for query in self._queries]
        texts = [text] + [b""] * self._count
        for parent, wanted in self._objects.items():
            if texts[parent].startswith(b"{"):
                members = _members_of(texts[parent])
                for name, value in wanted.items():
                    texts[value] = bytes(members.get(name, b""))
                yield len(members) + len(wanted) + len(texts[parent]) // _BYTES_PER_STEP
        return [(texts[value], rest) for value, rest in self._ends]


def selecting(text: bytes, rest: Query | None) -> Incremental[list[Node]]:
    """Return the matches of a path, given its result of `splitting`. Raises CommandError."""
    if not text:
        return []
    root = root_of(text)
    return [root] if rest is None else (yield from Evaluation(root).matches(rest))
