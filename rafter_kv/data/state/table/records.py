"""The format of a page: a sequence of records, each with one key and its value.

A record has these fields; integers are little-endian:

    code        2 bytes     bits 18 to 33 of the key's hash
    size        12 bits     of the whole record
    kind        3 bits      the code of the data type, or ESCAPE (from feature level 4 on)
    expires     1 bit
    slot        2 bytes
    key size    1 byte
    deadline    6 bytes     in milliseconds; only if it expires
    key
    data                    a string, or `PackedCollection.data`; with ESCAPE, after a byte with
                            the code

Snapshots and slot migrations contain pages from feature level 3 on, so the format must not change.
Functions take a page and the offset of a record. A deadline of 0 stands for none.
"""

from collections.abc import Callable
from struct import Struct
from typing import Final

from rafter_kv.data.types.data_type import ESCAPE, EXPIRING_HASH, STRING_KIND
from rafter_kv.data.types.registry import KINDS
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.slots import SLOT_COUNT

CODES: Final = 1 << 16
DATA_BYTES_MAX: Final = 2048
KEY_BYTES_MAX: Final = 255
NEVER: Final = 1 << 48
"""Later than the deadline of any record."""

_HEADER_BYTES: Final = 7
_EXPIRING_HEADER_BYTES: Final = 13
_header: Final[Callable[..., bytes]] = Struct("<HHHB").pack
_expiring_header: Final[Callable[..., bytes]] = Struct("<HHHBIH").pack


def fits(key: bytes, kind: int, data: bytes, deadline_ms: int) -> bool:
    """Return whether a record can hold a key. Expiring fields need an index, so they do not fit."""
    return (
        len(data) <= DATA_BYTES_MAX
        and len(key) <= KEY_BYTES_MAX
        and kind != EXPIRING_HASH
        and 0 <= deadline_ms < NEVER
    )


def encode(code: int, slot: int, key: bytes, kind: int, data: bytes, deadline_ms: int) -> bytes:
    """Return the record of a key that `fits`."""
    word = kind << 12 | len(key) + len(data)
    if deadline_ms:
        word += 0x8000 + _EXPIRING_HEADER_BYTES
        low, high = deadline_ms & 0xFFFFFFFF, deadline_ms >> 32
        header = _expiring_header(code, word, slot, len(key), low, high)
    else:
        header = _header(code, word + _HEADER_BYTES, slot, len(key))
    return b"%b%b%b" % (header, key, data)


def find(page: bytes, code: int, key: bytes) -> int:
    """Return the offset of a key's record, or -1."""
    at, end, high = 0, len(page), code >> 8  # the low bits have selected the page
    while at < end:
        if page[at + 1] == high and key_at(page, at) == key:
            return at
        at += page[at + 2] | (page[at + 3] & 15) << 8
    return -1


def end_of(page: bytes, at: int) -> int:
    """Return the offset of the next record."""
    return at + (page[at + 2] | (page[at + 3] & 15) << 8)


def code_at(page: bytes, at: int) -> int:
    """Return the hash code."""
    return page[at] | page[at + 1] << 8


def kind_at(page: bytes, at: int) -> int:
    """Return the code of the value's type, or ESCAPE."""
    return page[at + 3] >> 4 & 7


def slot_at(page: bytes, at: int) -> int:
    """Return the hash slot."""
    return page[at + 4] | page[at + 5] << 8


def deadline_at(page: bytes, at: int) -> int:
    """Return the deadline, or 0."""
    if page[at + 3] < 0x80:
        return 0
    low = page[at + 7] | page[at + 8] << 8 | page[at + 9] << 16
    return low | page[at + 10] << 24 | page[at + 11] << 32 | page[at + 12] << 40


def _key_offset(page: bytes, at: int) -> int:
    return at + (_HEADER_BYTES if page[at + 3] < 0x80 else _EXPIRING_HEADER_BYTES)


def key_at(page: bytes, at: int) -> bytes:
    """Return the key."""
    begin = _key_offset(page, at)
    return page[begin : begin + page[at + 6]]


def value_at(page: bytes, at: int) -> Value:
    """Return a string or a new `PackedCollection`."""
    data, kind = page[_key_offset(page, at) + page[at + 6] : end_of(page, at)], kind_at(page, at)
    if kind == STRING_KIND:
        return data
    return PackedCollection(data[0], data[1:]) if kind == ESCAPE else PackedCollection(kind, data)


def with_data(page: bytes, at: int, data: bytes) -> bytes | None:
    """Return the page with other data in a record; None unless that has the same length."""
    begin, end = _key_offset(page, at) + page[at + 6], end_of(page, at)
    return b"%b%b%b" % (page[:begin], data, page[end:]) if end - begin == len(data) else None


def offsets(page: bytes) -> list[int]:
    """Return the offsets of all records. Raises ValueError for a malformed page."""
    found: list[int] = []
    at = 0
    while at < len(page):
        found.append(at)
        at = checked_end_of(page, at)
    return found


def checked_end_of(page: bytes, at: int) -> int:
    """Like `end_of`, for a page from outside. Raises ValueError for a malformed record."""
    if (
        at + _HEADER_BYTES > len(page)
        or not _key_offset(page, at) + page[at + 6] <= end_of(page, at) <= len(page)
        or (kind_at(page, at) >= EXPIRING_HASH and not _escaped_kind(page, at))
        or slot_at(page, at) >= SLOT_COUNT
    ):
        raise ValueError(f"the record at byte {at} of a page is malformed")
    return end_of(page, at)


def _escaped_kind(page: bytes, at: int) -> int:
    """Return the code of a registered type that follows ESCAPE, or 0."""
    begin = _key_offset(page, at) + page[at + 6]
    kind = page[begin] if kind_at(page, at) == ESCAPE and begin < end_of(page, at) else 0
    return kind if kind >= ESCAPE and kind in KINDS else 0


def earliest_ms(page: bytes) -> int:
    """Return the earliest deadline in a page, or NEVER."""
    at, earliest = 0, NEVER
    while at < len(page):
        deadline_ms = deadline_at(page, at)
        if 0 < deadline_ms < earliest:
            earliest = deadline_ms
        at = end_of(page, at)
    return earliest


def split_by_code(page: bytes, bit: int) -> tuple[bytes, bytes]:
    """Return the records whose code lacks a bit, and those whose code has it."""
    clear: list[bytes] = []
    marked: list[bytes] = []
    at = 0
    while at < len(page):
        end = end_of(page, at)
        (marked if code_at(page, at) & bit else clear).append(page[at:end])
        at = end
    return b"".join(clear), b"".join(marked)


def select_slots(page: bytes, mask: bytes, wanted: int) -> bytes:
    """Return the records whose slot has the byte `wanted` in `mask`."""
    selected: list[bytes] = []
    at = begin = 0
    while at < len(page):
        end = end_of(page, at)
        if mask[slot_at(page, at)] != wanted:
            if begin < at:
                selected.append(page[begin:at])
            begin = end
        at = end
    if not begin:
        return page
    selected.append(page[begin:])
    return b"".join(selected)


def keys_in(page: bytes) -> list[bytes]:
    """Return the keys of a page. Raises ValueError if it is malformed."""
    return [key_at(page, at) for at in offsets(page)]


def kinds_in(page: bytes) -> list[int]:
    """Return the type code of each record. Raises ValueError for a malformed page."""
    return [_escaped_kind(page, at) or kind_at(page, at) for at in offsets(page)]


def decode(page: bytes) -> list[tuple[bytes, Value, int]]:
    """Return key, value and deadline of each record. Raises ValueError for a malformed page."""
    return [(key_at(page, at), value_at(page, at), deadline_at(page, at)) for at in offsets(page)]
