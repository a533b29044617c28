"""Sequences of strings and numbers without an object for each item, for large collections.

Their `dump` is part of the formats of feature level 3. Numbers in it are little-endian.
"""

from __future__ import annotations

import sys
from array import array
from collections.abc import Iterator, Sized
from typing import Any, Final, final

import msgspec
from librt.strings import BytesWriter, read_f64_le, read_i32_le, write_f64_le, write_i32_le
from mypy_extensions import i32, i64

from rafter_kv.data.values.collection import PART_BYTES
from rafter_kv.data.values.relocation import Move, Relocation, relocating_strings
from rafter_kv.data.values.untracked import untracked

SHORT_BYTES_MAX: Final = 255
REPEATED_BYTES_MAX: Final = 64
"""The `short_bytes_max` of strings that are in two columns, which then share the longer ones."""
LONG_PART: Final = "long"
"""Begins a part with long strings, which belong to the next column that is loaded."""
_SLACK_BYTES: Final = 512
_NO_OFFSET: Final = bytes(4)
_LONG_GARBAGE_BYTES: Final = 8


def encode_exactly(items: list[Any]) -> bytes:
    """Return msgpack to be kept in memory: without the spare capacity that the encoder leaves."""
    return bytes(memoryview(msgspec.msgpack.encode(items)))


def dump_array(numbers: array[Any]) -> bytes:
    """Return the bytes of an array."""
    if sys.byteorder != "little":
        numbers = numbers[:]
        numbers.byteswap()
    return numbers.tobytes()


def load_array(code: str, data: bytes) -> array[Any]:
    """Return the array of `dump_array`. Raises ValueError."""
    numbers: array[Any] = array(code, data)
    if sys.byteorder != "little":
        numbers.byteswap()
    return numbers


def array_of_doubles(numbers: list[float]) -> array[float]:
    """Return `array("d", numbers)`, which would parse a format string for each number."""
    writer = BytesWriter()
    for number in numbers:
        write_f64_le(writer, number)
    return _doubles_of(writer)


def unmarked_doubles(numbers: array[float], marks: bytes) -> array[float]:
    """Return each number whose byte in `marks` is 0."""
    data, writer = dump_array(numbers), BytesWriter()
    for index in range(i64(len(marks))):
        if not marks[index]:
            write_f64_le(writer, read_f64_le(data, 8 * index))
    return _doubles_of(writer)


def _doubles_of(writer: BytesWriter) -> array[float]:
    return load_array("d", writer.getvalue())[:]  # the slice has no spare capacity


def marks_of(strings: list[bytes], chosen: set[bytes]) -> bytes:
    """Return a byte for each string: 1 if it is one of the chosen, otherwise 0."""
    marks = BytesWriter()
    for string in strings:
        marks.append(int(string in chosen))
    return marks.getvalue()


@final
class StringsView:
    """A copy of `Strings` to read many of them from: compiled code slices bytes much faster."""

    __slots__ = ("_data", "_long", "_offsets")

    def __init__(self, data: bytes, offsets: bytes, long: list[bytes]) -> None:
        self._data = data
        self._offsets = offsets
        self._long = long

    def get(self, index: i64) -> bytes:
        """Return one string."""
        data, at = self._data, i64(read_i32_le(self._offsets, 4 * index))
        return self._long[~at] if at < 0 else data[at + 1 : at + 1 + data[at]]


@final
class Strings:
    """A list of bytes.

    `_data` holds each short string after its length, in any order and with gaps. `_offsets` has a
    signed 32-bit number for each string: compiled code reads a bytearray natively, unlike an array.
    A negative offset is the complement of an index in `_long`. A copy shares `_data` until it
    writes to it.
    """

    __slots__ = ("_data", "_garbage_bytes", "_is_shared", "_long", "_offsets", "short_bytes_max")

    def __init__(self, strings: list[bytes], short_bytes_max: int = SHORT_BYTES_MAX) -> None:
        self.short_bytes_max = short_bytes_max
        self._data = bytearray()
        self._long: list[bytes] = []
        self._garbage_bytes = 0
        self._is_shared = False
        self._offsets = bytearray()
        if strings:
            self.extend(strings)

    def __len__(self) -> int:
        return len(self._offsets) >> 2

    def _offset(self, index: i64) -> i64:
        offsets, at = self._offsets, 4 * index
        low = i64(offsets[at]) | (i64(offsets[at + 1]) << 8) | (i64(offsets[at + 2]) << 16)
        return low | (((i64(offsets[at + 3]) ^ 0x80) - 0x80) << 24)

    def _set_offset(self, index: i64, offset: i64) -> None:
        offsets, at = self._offsets, 4 * index
        offsets[at], offsets[at + 1] = offset & 255, (offset >> 8) & 255
        offsets[at + 2], offsets[at + 3] = (offset >> 16) & 255, (offset >> 24) & 255

    def get(self, index: int) -> bytes:
        """Return one string."""
        at: int = self._offset(index)
        if at < 0:
            return self._long[~at]
        return b"" + self._data[at + 1 : at + 1 + self._data[at]]  # faster than calling `bytes`

    def between(self, start: int, stop: int) -> list[bytes]:
        """Return a slice."""
        stop = min(stop, len(self))
        if 512 * (stop - start) < len(self._data):
            return [self.get(index) for index in range(start, stop)]
        view = self.view()
        strings = [b""] * max(0, stop - start)
        for index in range(i64(len(strings))):
            strings[index] = view.get(start + index)
        return strings

    def view(self) -> StringsView:
        """Return the strings for reading until the next change."""
        return StringsView(b"" + self._data, b"" + self._offsets, self._long)

    def position(self, string: bytes, low: int, high: int) -> int:
        """Return where a string belongs in a sorted range, as `bisect_left` does."""
        while low < high:
            middle = (low + high) >> 1
            if self._is_below(middle, string):
                low = middle + 1
            else:
                high = middle
        return low

    def _is_below(self, index: int, string: bytes) -> bool:
        """Return `get(index) < string`, without copying a short string."""
        data, at = self._data, self._offset(index)
        if at < 0:
            return self._long[~at] < string
        length: i64 = data[at]
        for each in range(min(length, i64(len(string)))):
            difference = data[at + 1 + each] - string[each]
            if difference:
                return difference < 0
        return length < len(string)

    def insert(self, index: int, string: bytes) -> None:
        """Insert a string before an index, which may be the length."""
        if index == len(self):
            self._offsets += _NO_OFFSET
        else:
            self._offsets[4 * index : 4 * index] = _NO_OFFSET
        self._set_offset(index, self._add(string))

    def replace(self, index: int, string: bytes) -> None:
        """Replace one string."""
        at: int = self._offset(index)
        if at >= 0 and self._data[at] == len(string):
            self._own()[at + 1 : at + 1 + len(string)] = string
        else:
            self._release(index)
            self._set_offset(index, self._add(string))
            self._collect_garbage()

    def delete(self, start: int, stop: int) -> None:
        """Remove a slice."""
        for index in range(start, stop):
            self._release(index)
        del self._offsets[4 * start : 4 * stop]
        self._collect_garbage()

    def remove_marked(self, marks: bytes) -> int:
        """Remove each string whose byte in `marks` is not 0; return their total length."""
        offsets, kept, removed_bytes = b"" + self._offsets, BytesWriter(), 0
        for index in range(i64(len(marks))):
            if marks[index]:
                removed_bytes += self._release(index)
            else:
                write_i32_le(kept, read_i32_le(offsets, 4 * index))
        self._offsets = bytearray(kept.getvalue())
        self._collect_garbage()
        return removed_bytes

    def _release(self, index: int) -> int:
        """Count a string as garbage, and return its length."""
        at: int = self._offset(index)
        if at < 0:
            length, self._long[~at] = len(self._long[~at]), b""
            self._garbage_bytes += _LONG_GARBAGE_BYTES
        else:
            length = self._data[at]
            self._garbage_bytes += 1 + length
        return length

    def _collect_garbage(self) -> None:
        size_bytes = len(self._data) + _LONG_GARBAGE_BYTES * len(self._long)
        if self._garbage_bytes > size_bytes // 3 + _SLACK_BYTES:
            fresh = Strings(self.between(0, len(self)), self.short_bytes_max)
            self._data, self._offsets, self._long = fresh._data, fresh._offsets, fresh._long
            self._garbage_bytes, self._is_shared = 0, False

    def copy(self) -> Strings:
        """Return a copy. This one must not change while the copy is in use."""
        other = Strings([], self.short_bytes_max)
        other._data, other._is_shared, other._offsets = self._data, True, self._offsets[:]
        if self._long:
            other._long = untracked(self._long.copy())
        other._garbage_bytes = self._garbage_bytes
        return other

    def relocating(self, move: Move | None) -> Relocation:
        """Move the short strings in memory, and with `move` the long ones."""
        self._data, self._offsets, self._is_shared = self._data[:], self._offsets[:], False
        yield None
        if move is not None:
            yield from relocating_strings(self._long, move)

    def share(self, index: int, string: bytes) -> None:
        """Use an equal object for a string, if that is a long one."""
        at: int = self._offset(index)
        if at < 0:
            self._long[~at] = string

    def allocations(self) -> list[Sized]:
        """Return the parts to free incrementally."""
        return [self._long] if self._long else []

    def long_parts(self) -> Iterator[list[Any]]:
        """Yield the strings that `dump` leaves out, as parts that begin with LONG_PART."""
        first = size_bytes = 0
        for index, string in enumerate(self._long):
            size_bytes += len(string)
            if size_bytes > PART_BYTES or index == len(self._long) - 1:
                yield [LONG_PART, *self._long[first : index + 1]]
                first, size_bytes = index + 1, 0

    def dump(self) -> list[Any]:
        """Return the arguments of `load_strings`."""
        return [bytes(self._data), bytes(self._offsets), self._garbage_bytes, len(self._long)]

    def _own(self) -> bytearray:
        if self._is_shared:
            self._data, self._is_shared = self._data.copy(), False
        return self._data

    def _add(self, string: bytes) -> int:
        """Store a string, and return its offset."""
        if len(string) > self.short_bytes_max:
            return self._add_long(string)
        data = self._own()
        at = len(data)
        data += _LENGTHS[len(string)]
        data += string
        return at

    def _add_long(self, string: bytes) -> int:
        if not self._long:
            untracked(self._long)
        self._long.append(string)
        return -len(self._long)

    def extend(self, strings: list[bytes]) -> None:
        """Append strings."""
        added, offsets, data = BytesWriter(), BytesWriter(), self._own()
        begin: i64 = len(data)
        for string in strings:
            if len(string) > self.short_bytes_max:
                write_i32_le(offsets, self._add_long(string))
            else:
                write_i32_le(offsets, i32(begin + len(added)))
                added.append(len(string))
                added.write(string)
        data += added.getvalue()
        self._offsets += offsets.getvalue()


_LENGTHS: Final = [bytes([length]) for length in range(SHORT_BYTES_MAX + 1)]


def load_strings(dump: list[Any], long: list[bytes]) -> Strings:
    """Return the strings of a dump; take its long ones from the front of `long`.

    Raises ValueError or TypeError.
    """
    data, offsets, garbage_bytes, long_count = dump
    if not 0 <= long_count <= len(long) or type(data) is not bytes or len(offsets) % 4:
        raise ValueError("a column of strings is incomplete")
    strings = Strings([])
    strings._data, strings._offsets = bytearray(data), bytearray(offsets)
    strings._long, strings._garbage_bytes = untracked(long[:long_count]), garbage_bytes
    del long[:long_count]
    return strings
