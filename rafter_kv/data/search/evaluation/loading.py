"""Reads the values that a reply, or the steps of an aggregation, need from each document."""

from __future__ import annotations

from rafter_kv.costs import Incremental
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.search.contents import ROOT, Loaded, content_at, loading, loading_all
from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.data.search.language.query import Query
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.schema import Schema
from rafter_kv.data.search.language.steps import KEY, SCORE
from rafter_kv.data.search.language.tokens import folded
from rafter_kv.data.search.parts import check_size
from rafter_kv.data.state.keyspace import KeySpace


class Loader:
    """The values that one request wants. Raises CommandError if it names an unknown property."""

    def __init__(self, request: Request, query: Query, schema: Schema) -> None:
        self._schema = schema
        self._is_typed = request.pipeline is not None
        self._is_revised = request.is_revised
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
            if request.is_revised and not (schema.is_json or pipeline.loads_all):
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
        for source in sources if schema.is_json else ():
            if source.startswith(ROOT) and source not in schema.fields:
                parse_path(source)

    def loading(
        self, keyspace: KeySpace, key: bytes, distances: dict[bytes, float], now_ms: int
    ) -> Incremental[Loaded]:
        """Return the values of a document. `distances` has each of `targets`, perhaps as NaN."""
        schema, loaded = self._schema, {}
        content = content_at(keyspace, key, schema, now_ms) if self._reads_content else None
        value: bytes | float | None
        size_bytes = 0
        for name, source in self._wanted:
            if source in distances:
                value = distances[source]
                value = None if value != value else value if self._is_typed else b"%.12g" % value
            elif source == KEY:
                value = key
            elif content is not None:
                value = yield from loading(
                    content, schema, source, now_ms, self._is_typed, self._is_revised
                )
                if name in self._folded and isinstance(value, bytes):
                    value = folded(value)
                if schema.is_json and isinstance(value, bytes):  # each is a copy
                    size_bytes += len(value)
                    check_size(size_bytes=size_bytes)
            else:
                value = None
            if value is not None:
                loaded[name] = value
        if not self._is_whole or content is None:
            return loaded
        whole = yield from loading_all(content, now_ms)
        return loaded | whole | loaded if loaded else whole
