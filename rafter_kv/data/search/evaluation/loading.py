"""Reads the values that a reply, or the steps of an aggregation, need from each document."""

from __future__ import annotations

from typing import Any, Final, TypeAlias, final

from rafter_core.slices import Incremental
from rafter_kv.data.json.nodes import root_of
from rafter_kv.data.search.contents import (
    ROOT,
    Content,
    Loaded,
    content_at,
    field_of,
    loading_all,
    value_of,
)
from rafter_kv.data.search.json_fields import JsonFields, selecting
from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.data.search.language.query import Query
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.schema import Field, Schema
from rafter_kv.data.search.language.steps import KEY, SCORE
from rafter_kv.data.search.language.tokens import folded
from rafter_kv.data.search.parts import check_size
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.document import Document

Column: TypeAlias = tuple[bytes, list[Any]]
"""A name, and its value in each of several documents; None where one lacks it."""

_NAME_BYTES_MAX: Final = 64
"""Each row repeats the names, so with more the size of a page has to be watched."""


@final
class Loader:
    """The values that one request wants. Raises CommandError if it names an unknown property."""

    def __init__(self, request: Request, query: Query, schema: Schema) -> None:
        self._schema = schema
        self._is_typed = request.pipeline is not None
        self._folded: set[bytes] = set()
        targets = {target.name for target in query.targets}
        wanted: dict[bytes, bytes] = {}
        if request.pipeline is not None:
            pipeline = request.pipeline
            known = {KEY, *targets, *([SCORE] if request.has_scores else [])}
            for name in pipeline.implied:
                if name not in schema.fields and name not in known and not pipeline.loads_all:
                    raise error(f"Property `{shown(name)}` not loaded nor in schema")
            self._is_whole = pipeline.loads_all
            if not (schema.is_json or pipeline.loads_all):
                fields = filter(None, map(schema.fields.get, pipeline.implied))
                self._folded = {field.name for field in fields if field.is_normalized}
            names = [*[target.name for target in query.targets], *pipeline.implied]
            wanted = {name: name for name in names if name != SCORE} | pipeline.loaded
        else:
            self._is_whole = request.has_content and request.returned is None
            if self._is_whole:
                wanted = {target.name: target.name for target in query.targets}
                if schema.is_json and request.sorted_by in schema.fields:
                    wanted[request.sorted_by] = request.sorted_by
            elif request.has_content:
                wanted = {name: source for source, name in request.returned or ()}
        self._wanted = [*wanted.items()]
        self.targets = [target for target in query.targets if target.name in wanted.values()]
        """Those whose distances are wanted."""
        sources = [each for each in wanted.values() if each not in targets and each != KEY]
        self._reads_content = self._is_whole or bool(sources)
        self.is_quick = not (self._is_whole or schema.is_json)
        """Whether `picked` has all values of a document."""
        self.wants_only_distances = (
            not self._is_whole
            and all(source in targets for source in wanted.values())
            and sum(len(name) for name in wanted) <= _NAME_BYTES_MAX
        )
        """Whether `distance_columns` has all values, as for NOCONTENT."""
        self.fields: dict[bytes, Field] | None = None
        """By name, the wanted fields, if an aggregation wants nothing else."""
        is_plain = self._is_typed and not self._is_whole and len(sources) == len(wanted)
        if is_plain and all(source in schema.fields for source in sources):
            self.fields = {name: schema.fields[source] for name, source in wanted.items()}
        self._places: dict[bytes, int] = {}
        self._paths: JsonFields | None = None
        if schema.is_json:
            paths = {
                source: schema.fields[source].source if source in schema.fields else source
                for source in sources
                if source in schema.fields or source.startswith(ROOT)
            }
            self._places = {source: at for at, source in enumerate(paths)}
            self._paths = JsonFields(paths.values()) if paths else None

    def content_at(self, keyspace: KeySpace, key: bytes, now_ms: int) -> Content | None:
        """Return the value of a key, if `loading` needs it."""
        return content_at(keyspace, key, self._schema, now_ms) if self._reads_content else None

    def distance_columns(self, distances: dict[bytes, list[float]]) -> list[Column]:
        """Return the values of several documents, if it `wants_only_distances`."""
        return [
            (name, [self._printed(each) for each in distances[source]])
            for name, source in self._wanted
        ]

    def _printed(self, distance: float) -> bytes | float | None:
        if distance != distance:
            return None
        return distance if self._is_typed else b"%.12g" % distance

    def converting(self, name: bytes, stored: bytes) -> Incremental[bytes | float | None]:
        """Return the value of one of the `fields` that is not NUMERIC, given its stored form."""
        if self._schema.is_json:
            return (yield from value_of(root_of(stored), True))
        return folded(stored) if name in self._folded else stored

    def loading(
        self, content: Content | None, key: bytes, distances: dict[bytes, float], now_ms: int
    ) -> Incremental[Loaded]:
        """Return the values of a document. `distances` has each of `targets`, perhaps as NaN."""
        selected: Loaded = {}
        if isinstance(content, Document):
            selected = yield from self._selecting(content)
        loaded = self.picked(content, key, distances, now_ms, selected)
        if not self._is_whole or content is None:
            return loaded
        whole = yield from loading_all(content, now_ms)
        return loaded | whole | loaded if loaded else whole

    def _selecting(self, document: Document) -> Incremental[Loaded]:
        """Return the wanted values of a JSON document by name."""
        selected: Loaded = {}
        if self._paths is None:
            return selected
        text = yield from document.text()
        parts = yield from self._paths.splitting(text)
        size_bytes = 0
        for name, source in self._wanted:
            if source not in self._places:
                continue
            nodes = yield from selecting(*parts[self._places[source]])
            value = (yield from value_of(nodes[0], self._is_typed)) if nodes else None
            if value is not None:
                selected[name] = value
            if isinstance(value, bytes):  # each is a copy
                size_bytes += len(value)
                check_size(size_bytes=size_bytes)
        return selected

    def picked(
        self,
        content: Content | None,
        key: bytes,
        distances: dict[bytes, float],
        now_ms: int,
        selected: Loaded | None = None,
    ) -> Loaded:
        """Return the values that are wanted by name. Those of JSON must be `selected` already."""
        loaded: Loaded = {}
        value: bytes | float | None
        for name, source in self._wanted:
            if distances and source in distances:
                value = self._printed(distances[source])
            elif source == KEY:
                value = key
            elif content is None or isinstance(content, Document):
                value = None if selected is None else selected.get(name)
            else:
                value = field_of(content, self._schema, source, now_ms, self._is_typed)
                if self._is_typed and name in self._folded and isinstance(value, bytes):
                    value = folded(value)
            if value is not None:
                loaded[name] = value
        return loaded
