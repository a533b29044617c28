"""Turns a hash or a JSON document into the values that the columns of an index store."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec
import numpy as np

from rafter_core.slices import Incremental, finish
from rafter_kv.costs import COMPARED_PER_STEP
from rafter_kv.data.json.nodes import (
    BOOLEAN,
    NULL,
    STRING,
    Node,
    child_pages,
    content_of,
    page_cost,
)
from rafter_kv.data.json.scalars import unescaped
from rafter_kv.data.search.contents import content_at
from rafter_kv.data.search.indexing.value_codes import NOT_KEPT
from rafter_kv.data.search.indexing.vectors import vector_of_blob, vector_of_numbers
from rafter_kv.data.search.json_fields import JsonFields, selecting
from rafter_kv.data.search.language.arguments import number_of, shown
from rafter_kv.data.search.language.points import point_of
from rafter_kv.data.search.language.schema import Field, Kind, Schema, VectorFormat
from rafter_kv.data.search.language.tokens import folded, splitting, words_of
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.document import Document
from rafter_kv.results import CommandError

VALUES_MAX: Final = 8192
"""The values of one field of a document. For vectors, the limit is on all their elements."""
VECTOR_ELEMENTS_MAX: Final = 1 << 20
TAGS_BYTES_MAX: Final = 1 << 20
"""One string of a TAG field."""
SORTED_BYTES_MAX: Final = 1024
"""Text is sorted by this much of its beginning."""

_VALUE_COST: Final = 4
_SHORT_BYTES: Final = 1024
_QUOTE: Final = ord('"')
_WORDS: Final = (Kind.TEXT, Kind.TAG)
_NUMBER_BYTES_MAX: Final = 32
_decode_numbers: Final = msgspec.json.Decoder(list[float]).decode


class Text(NamedTuple):
    """The words of a TEXT field in pages, with None between two values."""

    pages: list[list[bytes] | None]
    sort_value: bytes


@dataclass(slots=True)
class Extract:
    """One version of a document.

    `entries` has for each field None, a `Text`, or a list of tags, numbers, points or vectors.
    It is None itself if a value does not suit its field: such a document is not searched.
    """

    entries: list[Any] | None
    deadline_ms: int = 0
    """When the key or one of its fields expires; 0 for never."""
    has_field_deadline: bool = False
    fault: tuple[int, str] = (0, "")
    """Without `entries`: the position of the field, and what is wrong with its value."""
    values: Sequence[bytes | None] = ()
    """What each field has, for `ValueCodes`; empty if that is not known."""


class _Unsuitable(Exception):
    """A value does not suit its field. The argument is the reason, for FT.INFO."""


def sort_text(field: Field, text: bytes) -> bytes:
    """Return what a text is sorted by."""
    text = text[:SORTED_BYTES_MAX]
    return text if b"UNF" in field.flags else folded(text)


class Extractor:
    """Extracts the documents of one schema."""

    def __init__(self, schema: Schema) -> None:
        self._schema = schema
        self._fields = [*schema.fields.values()]
        self._sources = [field.source for field in self._fields]
        self._converters = [_converter(field, schema) for field in self._fields]
        self._paths = JsonFields(self._sources if schema.is_json else ())

    def reading(self, keyspace: KeySpace, key: bytes, now_ms: int) -> Incremental[Extract | None]:
        """Return a document as it is when this first runs, without what has expired by a time."""
        content = content_at(keyspace, key, self._schema, now_ms)
        if content is None:
            return None
        key_ms = keyspace.table.found_ms
        field_ms = 0 if isinstance(content, dict) else content.first_deadline_ms()
        entries: list[Any] = []
        extract = Extract(entries, min(key_ms or field_ms, field_ms or key_ms), field_ms > 0)
        try:
            if isinstance(content, Document):
                extract.values = yield from self._of_json((yield from content.text()), entries)
            else:
                if isinstance(content, dict):
                    values = [*map(content.get, self._sources)]
                else:
                    values = [content.get_at(source, now_ms) for source in self._sources]
                extract.values = values
                for field, convert, value in zip(
                    self._fields, self._converters, values, strict=True
                ):
                    if value is None:
                        entries.append(None)
                    elif len(value) <= _SHORT_BYTES or field.kind not in _WORDS:
                        entries.append(convert(value))
                    else:
                        entries.append((yield from _entry(field, [value], self._schema)))
        except (_Unsuitable, CommandError) as fault:
            reason = fault.line if isinstance(fault, CommandError) else str(fault)
            extract.entries, extract.fault = None, (len(entries), reason.removeprefix("-ERR "))
        return extract

    def _of_json(self, document: bytes, entries: list[Any]) -> Incremental[list[bytes | None]]:
        parts = yield from self._paths.splitting(document)
        for field, convert, (text, rest) in zip(self._fields, self._converters, parts, strict=True):
            is_short = rest is None and len(text) <= _SHORT_BYTES
            if not text or text == b"null":
                entries.append(None)
            elif is_short and text[0] == _QUOTE and field.kind in _WORDS:
                entries.append(convert(unescaped(text[1:-1])))
            elif is_short and text[0] in b"-0123456789" and field.kind is Kind.NUMERIC:
                entries.append([float(text)])
            elif is_short and text in (b"true", b"false") and field.kind is Kind.TAG:
                entries.append(convert(text))
            else:
                values = yield from _json_values((yield from selecting(text, rest)), field)
                entries.append((yield from _entry(field, values, self._schema)) if values else None)
        return [(NOT_KEPT if rest else text) if text else None for text, rest in parts]


def _converter(field: Field, schema: Schema) -> Callable[[bytes], object]:
    """Return the function that makes the entry of one short value."""
    vector, stop_words = field.vector, schema.stop_words
    if vector is not None:
        return lambda value: [_vector(vector_of_blob(value, vector), vector)]
    if field.kind is Kind.NUMERIC:
        return lambda value: [_suitable(number_of(value.strip()), "numeric", value)]
    if field.kind is Kind.GEO:
        return lambda value: [_suitable(point_of(value), "geo", value)]
    if field.kind is Kind.TAG:
        return lambda value: _tags_of(field, value)
    if field.flags & {b"NOINDEX", b"INDEXEMPTY", b"SORTABLE"}:
        return lambda value: finish(_text(field, [value], schema))
    return lambda value: Text([words_of(value, stop_words) or words_of(value, frozenset())], b"")


def _suitable(value: object, kind: str, text: bytes) -> object:
    if value is None:
        raise _Unsuitable(f"Invalid {kind} value: '{shown(text)}'")
    return value


def _vector(vector: object, form: VectorFormat) -> object:
    if vector is None:
        raise _no_vector(form)
    return vector


def _no_vector(form: VectorFormat) -> _Unsuitable:
    element = form.element.decode()
    return _Unsuitable(f"Invalid vector: expected {form.dimensions} finite {element} elements")


def _entry(field: Field, values: list[Any], schema: Schema) -> Incremental[object]:
    if field.kind is Kind.TEXT:
        return (yield from _text(field, values, schema))
    if field.kind is Kind.TAG:
        return (yield from _tags(field, values))
    if field.kind is not Kind.GEO:
        return values
    points: list[object] = []
    for value in values:
        points.append(_suitable(point_of(value), "geo", value))
        yield _VALUE_COST
    return points


def _text(field: Field, values: list[bytes], schema: Schema) -> Incremental[Text]:
    """Return the entry of a TEXT field. A value keeps its stop words if it has no other words."""
    pages: list[list[bytes] | None] = []
    for value in () if b"NOINDEX" in field.flags else values:
        if pages:
            pages.append(None)
        if value:
            words = yield from splitting(value, schema.stop_words)
            pages += words if any(words) else (yield from splitting(value, frozenset()))
        elif b"INDEXEMPTY" in field.flags:
            pages.append([b""])
    return Text(pages, sort_text(field, values[0]) if b"SORTABLE" in field.flags else b"")


def _tags(field: Field, values: list[bytes]) -> Incremental[list[bytes]]:
    tags: dict[bytes, None] = {}
    for value in values:
        tags.update(dict.fromkeys(_tags_of(field, value)))
        if len(tags) > VALUES_MAX:
            raise _Unsuitable(f"More than {VALUES_MAX} tags")
        yield _VALUE_COST + len(value) // COMPARED_PER_STEP
    return [*tags]


def _tags_of(field: Field, value: bytes) -> list[bytes]:
    """Return the distinct tags in one string."""
    separator, flags = field.separator, field.flags
    if 0 < len(value) <= _SHORT_BYTES and not (separator and separator in value):
        tag = value.strip() if separator else value
        if tag:
            return [tag if b"CASESENSITIVE" in flags else folded(tag)]
    tags = value.split(separator, VALUES_MAX) if separator else [value]
    if len(tags) > VALUES_MAX or len(value) > TAGS_BYTES_MAX:
        raise _Unsuitable(f"More than {VALUES_MAX} tags, or {TAGS_BYTES_MAX} bytes of them")
    stripped = map(bytes.strip, tags) if separator else tags
    distinct = dict.fromkeys(stripped if b"CASESENSITIVE" in flags else map(folded, stripped))
    if b"" in distinct and b"INDEXEMPTY" not in flags:
        del distinct[b""]
    return [*distinct]


def _json_values(nodes: list[Node], field: Field) -> Incremental[list[Any]]:
    """Return the strings, numbers or vectors that a path selects; an array stands for its items."""
    values: list[Any] = []
    for node in nodes:
        if field.vector is not None:
            values += yield from _json_vectors(node, field.vector)
            if len(values) * field.vector.dimensions > VECTOR_ELEMENTS_MAX:
                raise _Unsuitable(f"More than {VECTOR_ELEMENTS_MAX} elements of vectors")
            continue
        for page in child_pages(node) if node.is_array else [[node]]:
            for item in page:
                if item.kind != NULL:
                    values.append((yield from _json_scalar(item, field.kind)))
            if len(values) > VALUES_MAX:
                raise _Unsuitable(f"More than {VALUES_MAX} values")
            yield page_cost(page)
    return values


def _json_scalar(node: Node, kind: Kind) -> Incremental[bytes | float]:
    if kind is Kind.NUMERIC:
        if node.is_number:
            return float(node.number())
    elif node.kind == STRING:
        return (yield from content_of(node))
    elif node.kind == BOOLEAN and kind is Kind.TAG:
        return node.text()
    raise _Unsuitable(f"Invalid JSON type for a {kind.name} field")


def _json_vectors(node: Node, form: VectorFormat) -> Incremental[list[object]]:
    if node.kind == NULL:
        return []
    if node.size > 2 + _NUMBER_BYTES_MAX * form.dimensions:
        raise _no_vector(form)
    try:
        numbers = np.array(_decode_numbers(node.text()))
    except msgspec.DecodeError:
        raise _no_vector(form) from None
    yield _VALUE_COST + form.dimensions // 8
    return [_vector(vector_of_numbers(numbers, form), form)]
