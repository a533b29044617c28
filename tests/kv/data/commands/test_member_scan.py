from typing import Any

import pytest

from rafter_core.slices import finish
from rafter_kv.data.commands.member_scan import parse_cursor, scan_members
from rafter_kv.data.values.table import Table
from rafter_kv.results import INVALID_CURSOR, NOT_AN_INTEGER, SYNTAX_ERROR, CommandError


def table_of(count: int) -> Table:
    table = Table()
    for number in range(count):
        table.put(b"%d" % number, 1)
    return table


def scan(table: Table, position: int, words: list[bytes]) -> Any:
    return finish(scan_members(table, position, words, lambda _, members: [*members]))


def test_the_steps_of_a_scan_find_all_that_match() -> None:
    table = table_of(3000)
    found: list[bytes] = []
    cursor = b"0"
    while True:
        position = parse_cursor(cursor)
        cursor, members = scan(table, position, [b"MATCH", b"*7", b"count", b"100"])
        assert len(members) <= 100
        found += members
        if cursor == b"0":
            break
    assert sorted(found) == sorted(b"%d" % number for number in range(3000) if number % 10 == 7)


@pytest.mark.parametrize("text", [b"", b"-1", b"x", b" 1", b"18446744073709551616", b"1" * 99])
def test_an_invalid_cursor_is_refused(text: bytes) -> None:
    with pytest.raises(CommandError, match=INVALID_CURSOR):
        parse_cursor(text)


def test_an_unknown_cursor_ends_the_scan() -> None:
    assert scan(table_of(3), (1 << 64) - 1, []) == [b"0", []]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ([b"COUNT"], SYNTAX_ERROR),
        ([b"COUNT", b"0"], SYNTAX_ERROR),
        ([b"COUNT", b"x"], NOT_AN_INTEGER),
        ([b"TYPE", b"hash"], SYNTAX_ERROR),
    ],
)
def test_wrong_options_are_refused(words: list[bytes], error: str) -> None:
    with pytest.raises(CommandError, match=error):
        scan(table_of(3), 0, words)
