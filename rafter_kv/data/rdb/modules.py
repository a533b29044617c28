"""The data of Redis modules, of which rafter reads and writes JSON as text, and Bloom filters.

Such data begin with an ID, which holds the name of a type and the number of its encoding. Tagged
numbers and strings follow, so they can be skipped without knowing the module.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.primitives import (
    StoredString,
    read_double,
    read_length,
    read_string,
    write_length,
)
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import ValueType

JSON_TYPE: Final = "ReJSON-RL"
"""The name that both RedisJSON and Valkey's JSON module use."""
BLOOM_TYPE: Final = "MBbloom--"
"""That of RedisBloom. Valkey's filters have another name, and other bits."""
INDEX_TYPES: Final = ("ft_index0", "Vk-Search")
"""The names under which RediSearch and Valkey's search module store index definitions."""
TEXT_ENCODING: Final = 3
"""That of RedisJSON 2 up to Redis 8.6, and of Valkey. Redis 8.8 writes a binary one."""

_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
_ENCODING_BITS: Final = 10
_NAME_SHIFTS: Final = range(58, _ENCODING_BITS - 1, -6)
_ID_BYTES: Final = 9
_LONG_NUMBER: Final = b"\x81"


class Tag(IntEnum):
    """What precedes each field."""

    END = 0
    SIGNED = 1
    UNSIGNED = 2
    FLOAT = 3
    DOUBLE = 4
    STRING = 5


class UnreadEncodingError(RdbError):
    """The value of a module is not read, but `skip_module_data` can pass over its rest."""


def module_id(name: str, encoding: int) -> bytes:
    """Encode the ID of a type, whose name has nine characters."""
    number = encoding
    for character, shift in zip(name, _NAME_SHIFTS, strict=True):
        number |= _ALPHABET.index(character) << shift
    return write_length(number)


def read_module_id(source: Source) -> tuple[str, int]:
    """Read the name of a type and its encoding."""
    number = read_length(source)
    name = "".join([_ALPHABET[(number >> shift) & 63] for shift in _NAME_SHIFTS])
    return name, number & ((1 << _ENCODING_BITS) - 1)


def _name_in(head: bytes) -> str:
    is_id = len(head) == _ID_BYTES and head.startswith(_LONG_NUMBER)
    return read_module_id(Source(head))[0] if is_id else ""


def next_module_type(source: Source) -> str:
    """Return the name in the ID that follows, without consuming it. Raises RdbError."""
    return _name_in(source.peek(_ID_BYTES)) if source.peek(1) == _LONG_NUMBER else ""


def module_type_of(payload: bytes) -> str:
    """Return the name of the module's type that a payload of DUMP claims to have, or ""."""
    is_of_module = bool(payload) and payload[0] == ValueType.MODULE
    return _name_in(payload[1 : 1 + _ID_BYTES]) if is_of_module else ""


DOCUMENT_ID: Final = module_id(JSON_TYPE, TEXT_ENCODING)
DOCUMENT_END: Final = write_length(Tag.END)
_PAYLOAD_START: Final = bytes((ValueType.MODULE,)) + DOCUMENT_ID


def _read_field(source: Source, tag: int) -> object:
    match tag:
        case Tag.SIGNED | Tag.UNSIGNED:
            return read_length(source)
        case Tag.FLOAT:
            return source.take(4)
        case Tag.DOUBLE:
            return read_double(source)
        case Tag.STRING:
            return StoredString(source)
        case _:
            raise RdbError(f"data of a module have the unknown form {tag}")


def module_fields(source: Source, count_max: int) -> list[object]:
    """Read the fields that follow an ID, but not the tag that ends them."""
    fields: list[object] = []
    while len(fields) < count_max and source.peek(1)[0] != Tag.END:
        fields.append(_read_field(source, read_length(source)))
    return fields


def skip_module_data(source: Source) -> None:
    """Read past the data that follow an ID."""
    while tag := read_length(source):
        _read_field(source, tag)


def document_head(size_bytes: int) -> bytes:
    """Return what precedes a text of this length. DOCUMENT_END follows it."""
    return DOCUMENT_ID + write_length(Tag.STRING) + write_length(size_bytes)


def write_document(text: bytes) -> list[bytes]:
    """Return the chunks of a value of the RDB type MODULE."""
    return [document_head(len(text)), text, DOCUMENT_END]


def read_document(source: Source) -> bytes:
    """Read a document with its ID, and return its JSON text unchecked. Raises RdbError."""
    _, encoding = read_module_id(source)
    if encoding != TEXT_ENCODING:
        raise UnreadEncodingError(f"JSON documents in the binary encoding {encoding} are not read")
    if read_length(source) != Tag.STRING:
        raise RdbError("a JSON document does not begin with its text")
    text = read_string(source)
    if read_length(source) != Tag.END:
        raise RdbError("a JSON document has data after its text")
    return text


def is_binary_document(payload: bytes) -> bool:
    """Return whether a payload of DUMP is a JSON document in an encoding that is not read."""
    return module_type_of(payload) == JSON_TYPE and not payload.startswith(_PAYLOAD_START)
