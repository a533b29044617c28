"""Reads and changes an array of strings and doubles without decoding it.

A *plain* array is msgpack. That of a table begins with a *head* of one byte. A *dense* array has
numbers in binary. Snapshots and slot migrations contain it from feature level 4 on:

    form        1 byte      OF_LIST; OF_TABLE, with a head; or OF_SCORES, with a head and pairs
    count       2 bytes     of the items; all numbers are big-endian
    length      3 bytes     of all strings together, numbers counted as their digits
    items                   as in msgpack, except for the numbers

A string that is a canonical integer, or a score that is a whole number, becomes one of:

    10nnnnnn                up to 63
    0nnnnnnn nnnnnnnn       up to 32,767
    1101ssss, 1110ssss      positive, negative; the magnitude follows in s bytes

An *offset* is where an item begins. Finding one walks over the items before it, which takes a few
nanoseconds each when compiled. Equal items of one array have equal bytes.
"""

from collections.abc import Callable
from math import copysign, inf
from typing import Any, Final

import msgspec
from mypy_extensions import i64

PACKED_BYTES_MAX: Final = 16 << 10
"""Collections stay in one array up to about this size, since a change copies it."""

OF_LIST: Final = 0xC1
OF_TABLE: Final = 0xC2
OF_SCORES: Final = 0xC3
_DENSE_HEADER_BYTES: Final = 6
_SAMPLED_ITEMS: Final = 8
_SAVED_SHARE: Final = 6
"""An array becomes dense if that saves 1/N of its first items."""

_TINY: Final = 0x80
_BIN_8: Final = 0xC4
_BIN_16: Final = 0xC5
_BIN_32: Final = 0xC6
_DOUBLE: Final = 0xCB
_POSITIVE: Final = 0xD0
_ARRAY_16: Final = 0xDC
_NEGATIVE: Final = 0xE0
_SIZES: Final = bytes(
    [2] * 0x80 + [1] * 0x40 + [0] * 11 + [9] + [0] * 4 + [*range(1, 17)] * 3  # by the first byte
)
_BYTES: Final = [bytes([byte]) for byte in range(256)]
_UNITS: Final = [2.0 ** (max(exponent, 1) - 1075) for exponent in range(2047)] + [inf]
"""The value of the last bit of a double, by its exponent."""
encode: Final[Callable[[object], bytes]] = msgspec.msgpack.Encoder().encode
_decode: Final[Callable[[bytes], list[Any]]] = msgspec.msgpack.Decoder().decode


def is_dense(data: bytes) -> bool:
    """Return whether an array has its numbers in binary."""
    return OF_LIST <= data[0] <= OF_SCORES


def count_of(data: bytes) -> int:
    """Return the number of items, which is below 65,536."""
    return data[0] & 15 if data[0] < OF_LIST else (data[1] << 8) | data[2]


def first_offset(data: bytes) -> int:
    """Return the offset of the first item."""
    return 1 if data[0] < OF_LIST else 3 if data[0] == _ARRAY_16 else _DENSE_HEADER_BYTES


def _header(count: int) -> bytes:
    return _BYTES[0x90 + count] if count < 16 else ((_ARRAY_16 << 16) | count).to_bytes(3, "big")


def _dense_header(form: int, count: int, length: int) -> bytes:
    return ((form << 40) | (count << 24) | length).to_bytes(_DENSE_HEADER_BYTES, "big")


def end_of(data: bytes, at: i64) -> i64:
    """Return the offset after an item."""
    kind: i64 = data[at]
    if kind == _BIN_8:
        return at + 2 + data[at + 1]
    size: i64 = _SIZES[kind]
    if size:
        return at + size
    size = (data[at + 1] << 8) | data[at + 2]
    if kind == _BIN_16:
        return at + 3 + size
    return at + 5 + ((size << 16) | (data[at + 3] << 8) | data[at + 4])


def skip(data: bytes, at: i64, count: i64) -> i64:
    """Return the offset after some items."""
    while count > 0:
        at = at + 2 + data[at + 1] if data[at] == _BIN_8 else end_of(data, at)
        count -= 1
    return at


def _number_at(data: bytes, at: i64) -> i64:
    kind: i64 = data[at]
    if kind < _TINY:
        return (kind << 8) | data[at + 1]
    if kind < _POSITIVE:
        return kind - _TINY
    value: i64 = 0
    end: i64 = at + (kind & 15)
    while at < end:
        at += 1
        value = (value << 8) | data[at]
    return value if kind < _NEGATIVE else -value


def string_at(data: bytes, at: i64) -> bytes:
    """Return an item that is no score."""
    kind: i64 = data[at]
    if not _BIN_8 <= kind <= _BIN_32:
        return b"%d" % _number_at(data, at)
    begin: int = at + (2 if kind == _BIN_8 else 3 if kind == _BIN_16 else 5)
    end: int = end_of(data, at)
    return data[begin:end]


def score_at(data: bytes, at: i64) -> float:
    """Return an item that is a score. Compiled, this is several times faster than `struct`."""
    if data[at] != _DOUBLE:
        return float(int(_number_at(data, at)))
    top: i64 = (data[at + 1] << 8) | data[at + 2]
    exponent: i64 = (top >> 4) & 0x7FF
    digits: i64 = (top & 15) | (16 if exponent else 0)
    end: i64 = at + 9
    at += 3
    while at < end:
        digits = (digits << 8) | data[at]
        at += 1
    value = float(int(digits)) * _UNITS[exponent]
    return -value if top >> 15 else value


def value_at(data: bytes, at: i64) -> Any:  # noqa: ANN401 - bytes or a float
    """Return the value that follows a member."""
    return (
        score_at(data, at) if data[0] == OF_SCORES or data[at] == _DOUBLE else string_at(data, at)
    )


def _is_integer(text: bytes) -> bool:
    """Return whether `b"%d"` prints a number of 63 bits like this, in at most 19 bytes."""
    size: i64 = len(text)
    if not 0 < size <= 19:
        return False
    at: i64 = 1 if size > 1 and text[0] == 45 else 0
    if size > 1 and text[at] == 48:
        return False
    while at < size:
        if not 48 <= text[at] <= 57:
            return False
        at += 1
    return size < 19 or text <= b"9223372036854775807"


def _number(value: int) -> bytes:
    if 0 <= value < 1 << 15:
        return _BYTES[_TINY + value] if value < 64 else value.to_bytes(2, "big")
    size = (abs(value).bit_length() + 7) >> 3
    return _BYTES[(_POSITIVE if value > 0 else _NEGATIVE) + size] + abs(value).to_bytes(size, "big")


def _dense_item(item: object) -> bytes:
    if isinstance(item, bytes):
        return _number(int(item)) if _is_integer(item) else encode(item)
    assert isinstance(item, float), "an item is a string or a score"
    is_whole = -9e15 < item < 9e15 and float(int(item)) == item
    is_negative_zero = item == 0.0 and copysign(1.0, item) < 0.0
    return _number(int(item)) if is_whole and not is_negative_zero else encode(item)


def item_for(data: bytes, item: object) -> bytes:
    """Return a string or a score as an array stores it."""
    return _dense_item(item) if is_dense(data) else encode(item)


def decode(data: bytes) -> list[Any]:
    """Return all items."""
    form = data[0]
    if not OF_LIST <= form <= OF_SCORES:
        return _decode(data)
    if form == OF_LIST:
        return strings_between(data, _DENSE_HEADER_BYTES, len(data), 0)
    items: list[Any] = [1 if data[_DENSE_HEADER_BYTES] == 1 else -1]
    at: i64 = _DENSE_HEADER_BYTES + 1
    end: i64 = len(data)
    while at < end:
        items.append(string_at(data, at))
        at = end_of(data, at)
        if form == OF_SCORES:
            items.append(score_at(data, at))
            at = end_of(data, at)
    return items


def strings_between(data: bytes, begin: int, end: int, count: int) -> list[Any]:
    """Return the `count` strings between two offsets."""
    if count > 2 and not is_dense(data):
        return _decode(_header(count) + data[begin:end])
    strings: list[Any] = []
    at: i64 = begin
    while at < end:
        strings.append(string_at(data, at))
        at = end_of(data, at)
    return strings


def as_dense(data: bytes, form: int) -> bytes:
    """Return an array as a dense one, if its first items suggest that this pays."""
    return data if is_dense(data) else _densest(data, form, None)


def array_of(items: list[Any], form: int) -> bytes:
    """Return `as_dense(encode(items), form)`, without decoding anything."""
    return _densest(encode(items), form, items)


def _densest(data: bytes, form: int, items: list[Any] | None) -> bytes:
    if len(data) < 4 * _DENSE_HEADER_BYTES:
        return data
    begin = first_offset(data)
    heads = 0 if form == OF_LIST else 1
    at, saved_bytes = begin + heads, 0
    sampled: list[bytes] = []  # those that were converted; b"" for the others
    while at < len(data) and len(sampled) < _SAMPLED_ITEMS:
        end = end_of(data, at)
        part = b""
        if data[at] == _DOUBLE or (end - at < 22 and data[end - 1] <= 57):
            part = _dense_item(value_at(data, at) if items is None else items[heads + len(sampled)])
            saved_bytes += end - at - len(part)
        sampled.append(part)
        at = end
    if _SAVED_SHARE * saved_bytes < at - begin - heads:
        return data
    if items is None:
        items = _decode(data)
    parts, length = [b"", data[begin : begin + heads]], 0
    for index in range(len(items) - heads):
        item = items[heads + index]
        is_converted = index < len(sampled) and len(sampled[index]) > 0
        parts.append(sampled[index] if is_converted else _dense_item(item))
        if isinstance(item, bytes):
            length += len(item)
    parts[0] = _dense_header(form, len(items), length)
    return b"".join(parts)


def as_plain(data: bytes) -> bytes:
    """Return an array in msgpack."""
    return bytes(memoryview(encode(decode(data)))) if is_dense(data) else data


def find(data: bytes, at: i64, item: bytes, has_values: bool) -> i64:
    """Return the offset of an encoded item from `at` on, or -1. Values follow their names."""
    end: i64 = len(data)
    size: i64 = len(item)
    probe: i64 = size - 1  # where the last candidate differed, as the next probably does
    expected: i64 = item[probe]
    while at < end:
        after: i64 = at + 2 + data[at + 1] if data[at] == _BIN_8 else end_of(data, at)
        if after - at == size and data[at + probe] == expected:
            probe = size - 1
            while probe >= 0 and data[at + probe] == item[probe]:
                probe -= 1
            if probe < 0:
                return at
            expected = item[probe]
        at = after
        if has_values:
            at = at + 2 + data[at + 1] if data[at] == _BIN_8 else end_of(data, at)
    return -1


def count_between(data: bytes, at: i64, end: i64) -> i64:
    """Count the items between two offsets."""
    count: i64 = 0
    while at < end:
        at = at + 2 + data[at + 1] if data[at] == _BIN_8 else end_of(data, at)
        count += 1
    return count


def has_longer(data: bytes, at: i64, length: i64) -> bool:
    """Return whether a string from an offset on exceeds a length of 20 to 255."""
    end: i64 = len(data)
    while at < end:
        after: i64 = at + 2 + data[at + 1] if data[at] == _BIN_8 else end_of(data, at)
        if after - at - 2 > length:
            return True
        at = after
    return False


def string_bytes(data: bytes, at: i64, strings: int, doubles: int) -> int:
    """Return the total length of all strings, which begin at an offset and are below 64 KiB."""
    if is_dense(data):
        return (data[3] << 16) | (data[4] << 8) | data[5]
    end: i64 = len(data)
    total: int = end - at - 2 * strings - 9 * doubles
    if _BIN_16 in data:
        while at < end:
            if data[at] == _BIN_16:
                total -= 1
            at = end_of(data, at)
    return total


def spliced(data: bytes, begin: int, end: int, items: bytes, growth: int, length: int) -> bytes:
    """Replace what is between two offsets by encoded items.

    These are `growth` more, and their strings are `length` bytes longer.
    """
    count = count_of(data) + growth
    if is_dense(data):
        header = _dense_header(data[0], count, string_bytes(data, 0, 0, 0) + length)
    else:
        header = _header(count)
    return b"%b%b%b%b" % (header, data[first_offset(data) : begin], items, data[end:])
