"""LCS: the longest common subsequence of two strings.

The usual table of lengths has a row for each byte of the first string. Two neighbours in a row
differ by 0 or 1, so a row has a bit for each byte of the second string, and a few operations on
each of its words make the next one (Hyyrö, Bit-Parallel LCS-length Computation Revisited).
"""

from typing import Final, TypeAlias

from librt.vecs import append, vec
from mypy_extensions import i64

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import CHANGE_COST, COMPARED_PER_STEP
from rafter_kv.data.commands.arguments import require_integer
from rafter_kv.data.commands.declare import READ, TWO, data_commands
from rafter_kv.data.commands.limit_errors import with_limit
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Value
from rafter_kv.results import (
    MAP,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    PagedArray,
    Result,
    array_of,
)

_CELLS_MAX: Final = 1 << 27
"""Cells of the table, of four bytes, in the 512 MiB that Redis allows for it."""
_LENGTH_MAX: Final = 1 << 18
_TOO_LONG: Final = "-ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"
_LIMITS: Final = (
    f"whatever the setting, a string has at most {_LENGTH_MAX} bytes, and the product of the "
    f"lengths is below {_CELLS_MAX}"
)
_WORD_BITS: Final = 62
"""The sum of two words fits a native integer."""
_ONES: Final = (1 << _WORD_BITS) - 1
_SLICE_WORDS: Final = STEPS_PER_SLICE * COMPARED_PER_STEP
"""The words or bytes between two yields."""

_Match: TypeAlias = tuple[int, int, int]
"""A matching range of both strings: its start positions and length."""

command: Final = data_commands(group="string")


class _Options:
    __slots__ = ("has_lengths", "least_length", "wants_length", "wants_matches")

    def __init__(self) -> None:
        self.wants_length = self.wants_matches = self.has_lengths = False
        self.least_length = 0


def _parse(words: Arguments) -> _Options:
    options = _Options()
    remaining = iter(words)
    for word in remaining:
        option = word.upper()
        if option == b"LEN":
            options.wants_length = True
        elif option == b"IDX":
            options.wants_matches = True
        elif option == b"WITHMATCHLEN":
            options.has_lengths = True
        else:
            value = next(remaining, None)
            if option != b"MINMATCHLEN" or value is None:
                raise CommandError(SYNTAX_ERROR)
            options.least_length = require_integer(value)
    if options.wants_length and options.wants_matches:
        raise CommandError("-ERR If you want both the length and indexes, please just use IDX.")
    return options


@command(b"LCS", -3, READ, "7.0.0", "Finds the longest common subsequence of two strings.",
         "O(N*M) where N and M are the lengths of the strings.", positions=TWO,
         differs="Each string is limited to 256 KiB, and the product of their lengths to "
                 "2²⁷.")  # fmt: skip
@incremental
def lcs(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """LCS key1 key2 [LEN | IDX] [MINMATCHLEN length] [WITHMATCHLEN]."""
    first, second = _value(keyspace, arguments[1], now_ms), _value(keyspace, arguments[2], now_ms)
    if not isinstance(first, bytes) or not isinstance(second, bytes):
        return "-ERR The specified keys must contain string values"
    options = _parse(arguments[3:])
    cells = (len(first) + 1) * (len(second) + 1)
    if cells > _CELLS_MAX or max(len(first), len(second)) > _LENGTH_MAX:
        return with_limit(keyspace, _TOO_LONG, _LIMITS)
    rows, length = yield from _table(first, second, keeps_all=not options.wants_length)
    if options.wants_length:
        return length
    matches = yield from _matches(first, second, rows)
    if not options.wants_matches:
        return b"".join([first[at : at + size] for at, _, size in reversed(matches)])
    found = PagedArray()
    for one, other, size in matches:
        yield CHANGE_COST
        if size >= options.least_length:
            places: list[Result] = [[one, one + size - 1], [other, other + size - 1]]
            if options.has_lengths:
                places.append(size)
            found.append(places)
    return array_of(MAP, [b"matches", found.result(), b"len", length])


def _value(keyspace: KeySpace, key: bytes, now_ms: int) -> Value:
    value = keyspace.joined(key, keyspace.read(key, now_ms))
    return b"" if value is None else value  # not by truth: a stream may be empty


def _width(second: bytes) -> i64:
    """Return the number of words in a row."""
    return len(second) // _WORD_BITS + 1


def _table(first: bytes, second: bytes, *, keeps_all: bool) -> Incremental[tuple[vec[i64], int]]:
    """Return the rows and the length: bit j is 0 if the length grows with byte j of the second.

    The rows follow each other, one for each byte of the first. They are left out unless needed.
    """
    width = _width(second)
    places = vec[i64]([0] * (256 * width))  # a row for each byte: where the second string has it
    for begin in range(0, len(second), _SLICE_WORDS):
        _mark(places, second, begin, min(begin + _SLICE_WORDS, len(second)))
        yield min(len(second), _SLICE_WORDS) // COMPARED_PER_STEP
    row = vec[i64]([_ONES] * width)
    rows = vec[i64](capacity=len(first) * width if keeps_all else 0)
    length: i64 = 0
    words: i64 = 0
    for byte in first:
        length += _advance(row, places, byte * width)
        if keeps_all:
            for word in row:
                rows = append(rows, word)
        words += width
        if words >= _SLICE_WORDS:
            yield words // COMPARED_PER_STEP
            words = 0
    return rows, length


def _mark(places: vec[i64], second: bytes, begin: i64, end: i64) -> None:
    width = _width(second)
    for at in range(begin, end):
        places[i64(second[at]) * width + at // _WORD_BITS] |= i64(1) << (at % _WORD_BITS)


def _advance(row: vec[i64], places: vec[i64], first: i64) -> i64:
    """Make a row the next one, for the byte whose places begin at `first`; return the growth."""
    carry: i64 = 0
    for at in range(len(row)):
        word = row[at]
        grown = word & places[first + at]
        total = word + grown + carry
        row[at], carry = (total | (word - grown)) & _ONES, total >> _WORD_BITS
    return carry


def _matches(first: bytes, second: bytes, rows: vec[i64]) -> Incremental[list[_Match]]:
    """Trace the table back as Redis does, and return the matches, last first."""
    matches: list[_Match] = []
    width = _width(second)
    i: i64 = len(first)
    j: i64 = len(second)
    length: i64 = 0
    steps: i64 = 0
    while i and j:
        steps += 1
        if steps > _SLICE_WORDS:
            yield STEPS_PER_SLICE
            steps = 0
        if first[i - 1] == second[j - 1]:
            i, j, length = i - 1, j - 1, length + 1
            continue
        if length:
            matches.append((i, j, length))
            length = 0
        if (rows[(i - 1) * width + (j - 1) // _WORD_BITS] >> ((j - 1) % _WORD_BITS)) & 1:
            j -= 1
        else:
            i -= 1
    if length:
        matches.append((i, j, length))
    return matches
