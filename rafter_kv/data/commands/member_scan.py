"""HSCAN, SSCAN and ZSCAN: a step through the members of one value."""

from collections.abc import Callable
from typing import Final, TypeAlias

from rafter_core.slices import Incremental
from rafter_kv.data.algorithms.patterns import parse_pattern
from rafter_kv.data.commands.arguments import require_integer
from rafter_kv.data.values.table import Table
from rafter_kv.results import INVALID_CURSOR, SYNTAX_ERROR, Arguments, CommandError, Result

Show: TypeAlias = Callable[[Table, list[bytes]], list[Result]]

COUNT_DEFAULT: Final = 10
COUNT_MAX: Final = 500
"""The most members that one call examines, regardless of COUNT, to bound its pause."""


def parse_cursor(text: bytes) -> int:
    """Parse a scan cursor. Raises CommandError if it is invalid."""
    if not text.isdigit() or len(text) > 20 or int(text) >= 1 << 64:
        raise CommandError(INVALID_CURSOR)
    return int(text)


def scan_members(
    table: Table | None, position: int, words: Arguments, show: Show
) -> Incremental[Result]:
    """Return the next cursor, and one page of matching members formatted by `show`.

    `words` are the options of the command. A cursor that no scan has returned is the end. Raises
    CommandError.
    """
    if table is None:
        return [b"0", []]
    count, pattern = COUNT_DEFAULT, b"*"
    options = iter(words)
    for option in options:
        value = next(options, None)
        if value is None or option.upper() not in (b"COUNT", b"MATCH"):
            raise CommandError(SYNTAX_ERROR)
        if option.upper() == b"MATCH":
            pattern = value
            continue
        number = require_integer(value)
        if number < 1:
            raise CommandError(SYNTAX_ERROR)
        count = min(number, COUNT_MAX)
    if position >= 1 << 32:
        return [b"0", []]
    position, members = table.scan(position, count)
    if pattern != b"*":
        matcher = yield from parse_pattern(pattern)
        members = yield from matcher.select(members)
    return [b"%d" % position, show(table, members)]
