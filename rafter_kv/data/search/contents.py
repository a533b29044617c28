"""Reads the values of a hash or a JSON document, for indexing and for replies."""

from __future__ import annotations

from functools import partial
from typing import Final, TypeAlias

from rafter_core.slices import Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.json.nodes import BOOLEAN, NULL, STRING, Node, content_of
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.json.paths import select
from rafter_kv.data.search.cleanup import ending_with
from rafter_kv.data.search.language.arguments import number_of
from rafter_kv.data.search.language.schema import Kind, Schema
from rafter_kv.data.search.language.values import number_text
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.document import Document
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.packed_array import decode
from rafter_kv.data.values.packed_collection import EMPTY_HASH, PackedCollection, type_of

ROOT: Final = b"$"
_FIELDS_AT_ONCE_MAX: Final = 32
_TYPE_NAMES: Final = ("hash", "ReJSON-RL")

Content: TypeAlias = dict[bytes, bytes] | HashValue | Document
"""A dict is a copy of a small hash without deadlines of fields."""
Loaded: TypeAlias = dict[bytes, bytes | float]
"""Values by name. Only an aggregation has floats: numbers, distances and booleans."""


def is_document(keyspace: KeySpace, key: bytes, schema: Schema) -> bool:
    """Return whether a key has the prefix and the type of an index, even if it has expired."""
    return key.startswith(schema.prefixes) and keyspace.is_of(key, _TYPE_NAMES[schema.is_json])


def content_at(keyspace: KeySpace, key: bytes, schema: Schema, now_ms: int) -> Content | None:
    """Return the value of a key if it has the type of an index. This is not a use of the key."""
    table = keyspace.table
    value = table.get(key)
    if value is None or 0 < table.found_ms <= now_ms:
        return None
    if isinstance(value, PackedCollection):
        if value.number == EMPTY_HASH.number and not schema.is_json:
            items = decode(value.data)
            return {items[at]: items[at + 1] for at in range(1, len(items), 2)}
        if type_of(value).name == _TYPE_NAMES[schema.is_json]:
            value = value.unpack()
    if schema.is_json:
        return value if isinstance(value, Document) else None
    if not isinstance(value, HashValue):
        return None
    return None if 0 < value.first_deadline_ms() <= now_ms and value.is_expired(now_ms) else value


def loading_all(content: Content, now_ms: int) -> Incremental[Loaded]:
    """Return all fields of a hash, or a JSON document under the name `$`."""
    if isinstance(content, Document):
        text = yield from content.text()
        return {ROOT: text}
    if isinstance(content, dict):
        return {**content}
    has_expired = 0 < content.first_deadline_ms() <= now_ms
    if len(content) <= _FIELDS_AT_ONCE_MAX and not has_expired:
        return dict(content.table.items())
    content.readers += 1
    work = _copying(content, has_expired, now_ms)
    return (yield from ending_with(work, partial(_stop_reading, content)))


def _copying(value: HashValue, has_expired: bool, now_ms: int) -> Incremental[Loaded]:
    loaded: Loaded = {}
    for page in pages_of(value.table.items()):
        if has_expired:
            loaded.update([pair for pair in page if value.get_at(pair[0], now_ms) is not None])
        else:
            loaded.update(page)
        yield len(page)
    return loaded


def _stop_reading(value: HashValue) -> None:
    value.readers -= 1


def loading(
    content: Content, schema: Schema, source: bytes, now_ms: int, is_typed: bool = False
) -> Incremental[bytes | float | None]:
    """Return a field of the schema or of a hash, or the first match of a path.

    With `is_typed`, a number is a float. Raises CommandError for an invalid path.
    """
    if not isinstance(content, Document):
        return field_of(content, schema, source, now_ms, is_typed)
    field = schema.fields.get(source)
    if field is None and not source.startswith(ROOT):
        return None
    path = parse_path(source if field is None else field.source)
    nodes = yield from select(path, (yield from content.text()))
    return (yield from value_of(nodes[0], is_typed)) if nodes else None


def field_of(
    content: dict[bytes, bytes] | HashValue,
    schema: Schema,
    source: bytes,
    now_ms: int,
    is_typed: bool,
) -> bytes | float | None:
    """Do as `loading` for a hash."""
    field = schema.fields.get(source)
    name = source if field is None else field.source
    text = content.get(name) if isinstance(content, dict) else content.get_at(name, now_ms)
    is_number = is_typed and field is not None and field.kind is Kind.NUMERIC
    return number_of(text) if is_number and text is not None else text


def value_of(node: Node, is_typed: bool) -> Incremental[bytes | float | None]:
    """Return a match as `loading` does. A typed boolean is a float."""
    if node.is_number:
        number = node.number()
        if is_typed:
            return float(number)
        return number_text(number) if number == int(number) and abs(number) < 1e15 else node.text()
    kind = node.kind
    if kind == STRING:
        return (yield from content_of(node))
    if kind == BOOLEAN:
        if is_typed:
            return float(node.text() == b"true")
        return b"1" if node.text() == b"true" else b"0"
    return None if kind == NULL else node.text()
