"""Reads and changes a msgpack array of strings and doubles without decoding it.

An *offset* is where an item begins. Finding one walks over the items before it, which takes a few
nanoseconds each when compiled. Results are the bytes that an encoder would write.
"""

from collections.abc import Callable
from struct import Struct
from typing import Any, Final

import msgspec
from mypy_extensions import i64

PACKED_BYTES_MAX: Final = 16 << 10
"""Collections stay in one array up to about this size, since a change copies it."""

_BIN_8: Final = 0xC4
_BIN_16: Final = 0xC5
_DOUBLE: Final = 0xCB
_ARRAY_16: Final = 0xDC
_SHORT_HEADERS: Final = [bytes([0x90 + count]) for count in range(16)]
_array_header: Final[Callable[..., bytes]] = Struct(">BH").pack
encode: Final[Callable[[object], bytes]] = msgspec.msgpack.Encoder().encode
decode: Final[Callable[[bytes], Any]] = msgspec.msgpack.Decoder().decode


def count_of(data: bytes) -> int:
    """Return the number of items, which is below 65,536."""
    return data[1] << 8 | data[2] if data[0] == _ARRAY_16 else data[0] & 15


def first_offset(data: bytes) -> int:
    """Return the offset of the first item."""
    return 3 if data[0] == _ARRAY_16 else 1


def _header(count: int) -> bytes:
    return _SHORT_HEADERS[count] if count < 16 else _array_header(_ARRAY_16, count)


def end_of(data: bytes, at: i64) -> i64:
    """Return the offset after an item."""
    kind: i64 = data[at]
    if kind == _DOUBLE:
        return at + 9
    size: i64 = data[at + 1]
    if kind == _BIN_8:
        return at + 2 + size
    size = size << 8 | data[at + 2]
    if kind == _BIN_16:
        return at + 3 + size
    return at + 5 + (size << 16 | data[at + 3] << 8 | data[at + 4])


def skip(data: bytes, at: i64, count: i64) -> i64:
    """Return the offset after some items."""
    while count > 0:
        at = at + 2 + data[at + 1] if data[at] == _BIN_8 else end_of(data, at)
        count -= 1
    return at


def item_at(data: bytes, at: i64) -> Any:  # noqa: ANN401 - bytes or a float
    """Return one item."""
    begin: int = at
    end: int = end_of(data, at)
    return data[begin + 2 : end] if data[at] == _BIN_8 else decode(data[begin:end])


def items_between(data: bytes, begin: int, end: int, count: int) -> list[Any]:
    """Return the `count` items between two offsets."""
    items: list[Any] = decode(_header(count) + data[begin:end])
    return items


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


def longest_string(data: bytes, at: i64) -> i64:
    """Return the greatest length of the strings from an offset on, which are below 64 KiB."""
    end: i64 = len(data)
    longest: i64 = 0
    while at < end:
        after: i64 = end_of(data, at)
        if data[at] != _DOUBLE:
            longest = max(longest, after - at - (2 if data[at] == _BIN_8 else 3))
        at = after
    return longest


def string_bytes(data: bytes, at: i64, strings: int, doubles: int) -> int:
    """Return the total length of the strings from an offset on, which are below 64 KiB."""
    end: i64 = len(data)
    total: int = end - at - 2 * strings - 9 * doubles
    if _BIN_16 in data:
        while at < end:
            if data[at] == _BIN_16:
                total -= 1
            at = end_of(data, at)
    return total


def spliced(data: bytes, begin: int, end: int, items: bytes, growth: int) -> bytes:
    """Replace what is between two offsets by encoded items, which are `growth` more."""
    header = _header(count_of(data) + growth)
    return b"%b%b%b%b" % (header, data[first_offset(data) : begin], items, data[end:])
