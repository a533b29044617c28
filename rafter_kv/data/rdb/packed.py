"""Decodes Redis's compact encodings: listpack, ziplist, zipmap and intset.

Each function returns the elements in order, with integers as digits. Invalid input raises RdbError.
Memory use follows the actual elements, not the declared count.
"""

from __future__ import annotations

from typing import Final

from rafter_kv.data.rdb.errors import RdbError

_END: Final = 0xFF
_COUNT_UNKNOWN: Final = 0xFFFF
_SMALL_NUMBERS: Final = [b"%d" % number for number in range(128)]


def _unsigned(data: bytes, at: int, size: int) -> int:
    """Return `int.from_bytes(data[at : at + size], "little")`, which is slower when compiled."""
    value = 0
    for index in range(min(at + size, len(data)) - 1, at - 1, -1):
        value = (value << 8) | data[index]
    return value


def _signed(data: bytes, at: int, size: int) -> bytes:
    if at + size > len(data):
        raise RdbError("a packed number is cut off")
    return b"%d" % int.from_bytes(data[at : at + size], "little", signed=True)


def _check(kind: str, data: bytes, header_bytes: int, size_bytes: int) -> None:
    """Check the frame that listpack and ziplist have in common."""
    if len(data) <= header_bytes or size_bytes != len(data) or data[-1] != _END:
        raise RdbError(f"a {kind} of {len(data)} bytes does not end where it should")


def _count_max(data: bytes, at: int) -> int:
    """Return after how many elements the count at this offset is certainly wrong."""
    return len(data) if _unsigned(data, at, 2) == _COUNT_UNKNOWN else _COUNT_UNKNOWN


def _check_count(kind: str, told: int, found: int, at: int, end: int) -> None:
    if at < end:
        raise RdbError(f"a {kind} has more than {found} elements and says {told}")
    if at != end:
        raise RdbError(f"the last element of a {kind} goes beyond its end")
    if told not in (found, _COUNT_UNKNOWN):
        raise RdbError(f"a {kind} has {found} elements and says {told}")


def unpack_listpack(data: bytes) -> list[bytes]:
    """Return the elements of a listpack, the form of Redis 7 and of all streams."""
    _check("listpack", data, 6, _unsigned(data, 0, 4))
    found: list[bytes] = []
    at = 6
    end = len(data) - 1
    count_max = _count_max(data, 4)
    while at < end and len(found) < count_max:
        head = data[at]
        if head < 0x80:
            found.append(_SMALL_NUMBERS[head])
            at += 2
            continue
        if head < 0xC0:
            start = at + 1
            size = head & 0x3F
        elif 0xE0 <= head < 0xF0:
            start = at + 2
            size = ((head & 0x0F) << 8) | data[at + 1]
        elif head == 0xF0:
            start = at + 5
            size = int.from_bytes(data[at + 1 : start], "little")
        else:
            number, start = _listpack_number(data, at, head)
            found.append(number)
            at = start + 1  # The length that follows an integer has one byte.
            continue
        found.append(data[start : start + size])
        at, size = start + size, start + size - at
        # The length of the element, once more: 7 bits in each byte.
        at += 1 if size < 128 else 2 if size < 16383 else 3 if size < 2097151 else 4
        at += size >= 268435455
    _check_count("listpack", _unsigned(data, 4, 2), len(found), at, end)
    return found


def _listpack_number(data: bytes, at: int, head: int) -> tuple[bytes, int]:
    """Return a number and the position after it."""
    if head < 0xE0:
        value = ((head & 0x1F) << 8) | data[at + 1]
        return b"%d" % (value - (1 << 13) if value >= 1 << 12 else value), at + 2
    if head > 0xF4:
        raise RdbError(f"no element of a listpack begins with {head}")
    size = 8 if head == 0xF4 else head - 0xEF
    return _signed(data, at + 1, size), at + 1 + size


def unpack_ziplist(data: bytes) -> list[bytes]:
    """Return the elements of a ziplist, the form of Redis 2.4 to 6.2."""
    _check("ziplist", data, 10, int.from_bytes(data[:4], "little"))
    found: list[bytes] = []
    at = 10
    end = len(data) - 1
    count_max = _count_max(data, 8)
    while at < end and len(found) < count_max:
        at += 5 if data[at] == 0xFE else 1  # The length of the element before.
        if at >= end:
            raise RdbError("the last element of a ziplist has no head")
        head = data[at]
        if head < 0x40:
            start = at + 1
            size = head
        elif head < 0x80:
            start = at + 2
            size = ((head & 0x3F) << 8) | data[at + 1]
        elif head < 0xC0:
            start = at + 5
            size = int.from_bytes(data[at + 1 : start], "big")
        else:
            number, at = _ziplist_number(data, at, head)
            found.append(number)
            continue
        at = start + size
        found.append(data[start:at])
    _check_count("ziplist", int.from_bytes(data[8:10], "little"), len(found), at, end)
    return found


_ZIPLIST_NUMBER_BYTES: Final = {0xC0: 2, 0xD0: 4, 0xE0: 8, 0xF0: 3, 0xFE: 1}


def _ziplist_number(data: bytes, at: int, head: int) -> tuple[bytes, int]:
    """Return a number and the position after it."""
    if 0xF1 <= head <= 0xFD:
        return _SMALL_NUMBERS[(head & 0x0F) - 1], at + 1
    size = _ZIPLIST_NUMBER_BYTES.get(head)
    if size is None:
        raise RdbError(f"no element of a ziplist has the form {head}")
    return _signed(data, at + 1, size), at + 1 + size


def unpack_zipmap(data: bytes) -> list[bytes]:
    """Return the fields and values, alternating, of a zipmap: a hash of Redis 2.2 and 2.4."""
    found: list[bytes] = []
    at = 1  # The first byte is the number of fields, if that is below 254.
    end = len(data) - 1
    if end < 1 or data[end] != _END:
        raise RdbError(f"a zipmap of {len(data)} bytes does not end where it should")
    while at < end:
        size = data[at]
        at += 1
        if size == 0xFE:
            size = int.from_bytes(data[at : at + 4], "little")
            at += 4
        elif size == _END:
            raise RdbError("a zipmap ends too early")
        free = 0
        if len(found) % 2:  # A value is preceded by the length of its padding.
            if at >= end:
                raise RdbError("the last field of a zipmap has no value")
            free = data[at]
            at += 1
        found.append(data[at : at + size])
        at += size + free
    _check_count("zipmap", _COUNT_UNKNOWN, len(found), at, end)
    return found


def unpack_intset(data: bytes) -> list[bytes]:
    """Return the members of an intset, the form of small sets of numbers."""
    size = int.from_bytes(data[:4], "little")
    count = int.from_bytes(data[4:8], "little")
    if size not in (2, 4, 8) or len(data) != 8 + size * count:
        raise RdbError(f"an intset of {len(data)} bytes cannot have {count} of {size} bytes each")
    return [_signed(data, at, size) for at in range(8, len(data), size)]
