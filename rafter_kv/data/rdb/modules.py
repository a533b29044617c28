"""The data of Redis modules, of which rafter reads and writes one kind: JSON documents as text.

Such data begin with an ID, which holds the name of a type and the number of its encoding. Tagged
numbers and strings follow, so they can be skipped without knowing the module.
"""

from __future__ import annotations

from typing import Final

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.primitives import read_length, read_string, write_length
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import ValueType

JSON_TYPE: Final = "ReJSON-RL"
"""The name that both RedisJSON and Valkey's JSON module use."""
INDEX_TYPES: Final = ("ft_index0", "Vk-Search")
"""The names under which RediSearch and Valkey's search module store index definitions."""
TEXT_ENCODING: Final = 3
"""That of RedisJSON 2 up to Redis 8.6, and of Valkey. Redis 8.8 writes a binary one."""

_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
_ENCODING_BITS: Final = 10
_NAME_SHIFTS: Final = range(58, _ENCODING_BITS - 1, -6)
_END: Final = 0
_STRING: Final = 5


class UnreadEncodingError(RdbError):
    """A JSON document is not encoded as text."""


def module_id(name: str, encoding: int) -> bytes:
    """Encode the ID of a type, whose name has nine characters."""
    number = encoding
    for character, shift in zip(name, _NAME_SHIFTS, strict=True):
        number |= _ALPHABET.index(character) << shift
    return write_length(number)


def read_module_id(source: Source) -> tuple[str, int]:
    """Read the name of a type and its encoding."""
    number = read_length(source)
    name = "".join([_ALPHABET[number >> shift & 63] for shift in _NAME_SHIFTS])
    return name, number & ((1 << _ENCODING_BITS) - 1)


DOCUMENT_ID: Final = module_id(JSON_TYPE, TEXT_ENCODING)
DOCUMENT_END: Final = write_length(_END)
_PAYLOAD_START: Final = bytes((ValueType.MODULE,)) + DOCUMENT_ID
_DOCUMENT_NAME: Final = int.from_bytes(_PAYLOAD_START) >> _ENCODING_BITS


def skip_module_data(source: Source) -> None:
    """Read past the data that follow an ID."""
    while form := read_length(source):
        match form:
            case 1 | 2:
                read_length(source)
            case 3:
                source.take(4)
            case 4:
                source.take(8)
            case 5:
                read_string(source)
            case _:
                raise RdbError(f"data of a module have the unknown form {form}")


def document_head(size_bytes: int) -> bytes:
    """Return what precedes a text of this length. DOCUMENT_END follows it."""
    return DOCUMENT_ID + write_length(_STRING) + write_length(size_bytes)


def write_document(text: bytes) -> list[bytes]:
    """Return the chunks of a value of the RDB type MODULE."""
    return [document_head(len(text)), text, DOCUMENT_END]


def read_document(source: Source) -> bytes:
    """Read a value of the RDB type MODULE, and return its JSON text unchecked. Raises RdbError."""
    name, encoding = read_module_id(source)
    if name != JSON_TYPE:
        raise RdbError(f"values of modules are not read, except JSON; this is a {name}")
    if encoding != TEXT_ENCODING:
        raise UnreadEncodingError(f"JSON documents in the binary encoding {encoding} are not read")
    if read_length(source) != _STRING:
        raise RdbError("a JSON document does not begin with its text")
    text = read_string(source)
    if read_length(source) != _END:
        raise RdbError("a JSON document has data after its text")
    return text


def is_document(payload: bytes) -> bool:
    """Return whether a payload of DUMP claims to be a JSON document, in any encoding."""
    head = payload[: len(_PAYLOAD_START)]
    return int.from_bytes(head) >> _ENCODING_BITS == _DOCUMENT_NAME


def is_binary_document(payload: bytes) -> bool:
    """Return whether a payload of DUMP is a JSON document in an encoding that is not read."""
    return is_document(payload) and not payload.startswith(_PAYLOAD_START)
