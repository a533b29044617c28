"""LCS: the longest common subsequence of two strings.

The usual table of lengths has a row for each byte of the first string. Two neighbours in a row
differ by 0 or 1, so a row is one integer with a bit for each byte of the second string, and a few
operations on integers make the next one (Hyyrö, Bit-Parallel LCS-length Computation Revisited).
"""

from typing import Final, NamedTuple

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import BYTES_PER_STEP, CHANGE_COST
from rafter_kv.data.commands.arguments import require_integer
from rafter_kv.data.commands.declare import READ, TWO, data_commands
from rafter_kv.data.commands.limit_errors import with_limit
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.state.keyspace import KeySpace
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

command: Final = data_commands(group="string")


class _Match(NamedTuple):
    """A matching range of both strings: its start positions and length."""

    first: int
    second: int
    length: int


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
    first, second = [keyspace.joined(key, keyspace.read(key, now_ms)) for key in arguments[1:3]]
    # Not by truth: a stream may be empty.
    first, second = b"" if first is None else first, b"" if second is None else second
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
    for match in matches:
        yield CHANGE_COST
        if match.length >= options.least_length:
            places: list[Result] = [
                [match.first, match.first + match.length - 1],
                [match.second, match.second + match.length - 1],
            ]
            if options.has_lengths:
                places.append(match.length)
            found.append(places)
    return array_of(MAP, [b"matches", found.result(), b"len", length])


def _table(first: bytes, second: bytes, *, keeps_all: bool) -> Incremental[tuple[list[int], int]]:
    """Return the rows and the length: bit j is 0 if the length grows with byte j of the second.

    No rows are returned unless they are needed.
    """
    all_ones = (1 << len(second)) - 1
    places: dict[int, int] = {}
    for byte in set(first):
        flags = bytearray(b"0" * 256)
        flags[byte] = ord("1")
        places[byte] = int(b"0" + second[::-1].translate(flags), 2)
        yield 1 + len(second) // BYTES_PER_STEP
    row = all_ones
    rows = [row] if keeps_all else []
    # The cost of a row is its length plus a constant.
    steps = 1 + len(second) // (8 * BYTES_PER_STEP)
    size = max(1, STEPS_PER_SLICE // steps)
    for start in range(0, len(first), size):
        for byte in first[start : start + size]:
            grown = row & places[byte]
            row = ((row + grown) | (row - grown)) & all_ones
            if keeps_all:
                rows.append(row)
        yield size * steps
    return rows, len(second) - row.bit_count()


def _matches(first: bytes, second: bytes, rows: list[int]) -> Incremental[list[_Match]]:
    """Trace the table back as Redis does, and return the matches, last first."""
    matches: list[_Match] = []
    row_bytes = (len(second) + 7) // 8
    i, j = len(first), len(second)
    row = rows[i].to_bytes(row_bytes, "little")
    length = 0
    steps = 0
    while i and j:
        if steps > STEPS_PER_SLICE:
            del rows[i + 1 :]
            yield steps
            steps = 0
        steps += 1
        if first[i - 1] == second[j - 1]:
            length += 1
            i, j = i - 1, j - 1
            row = rows[i].to_bytes(row_bytes, "little")
            steps += row_bytes // BYTES_PER_STEP
            continue
        if length:
            matches.append(_Match(i, j, length))
            length = 0
        if (row[(j - 1) >> 3] >> ((j - 1) & 7)) & 1:
            j -= 1
        else:
            i -= 1
            row = rows[i].to_bytes(row_bytes, "little")
            steps += row_bytes // BYTES_PER_STEP
    if length:
        matches.append(_Match(i, j, length))
    return matches
