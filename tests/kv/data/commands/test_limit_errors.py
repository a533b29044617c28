"""An error names the limit if Redis has none there, unless an older entry is applied."""

import pytest

from rafter_core.features import LIMIT_TEXTS_LEVEL
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.results import STRING_TOO_LONG

LIMIT = 300_000
OF_STRINGS = f"a string has at most {LIMIT} bytes; raise client.value_bytes_max"
OF_COUNTS = "a negative count is at least -1048576"


def error_of(line: str, level: int = LIMIT_TEXTS_LEVEL) -> str:
    databases = Databases()
    databases.level, databases.string_bytes_max = level, LIMIT
    databases.first.put(b"k", bytes(LIMIT))
    arguments = line.encode().split()
    result = OPERATIONS[arguments[0]](databases.first, arguments, 0)
    assert isinstance(result, str)
    return result


@pytest.mark.parametrize(
    ("line", "limit"),
    [
        ("APPEND k x", OF_STRINGS),
        (f"SETRANGE k {LIMIT} x", OF_STRINGS),
        (f"SETBIT k {8 * LIMIT} 1", OF_STRINGS),
        (f"BITFIELD k SET u8 {8 * LIMIT - 7} 1", OF_STRINGS),
        ("LCS k other", "a string has at most 262144 bytes"),
        ("SRANDMEMBER set -1048577", OF_COUNTS),
        ("HRANDFIELD hash -1048577", OF_COUNTS),
        ("ZRANDMEMBER sorted -1048577", OF_COUNTS),
    ],
)
def test_the_limit_follows_the_text_of_redis(line: str, limit: str) -> None:
    old, new = error_of(line, LIMIT_TEXTS_LEVEL - 1), error_of(line)
    assert new.startswith(old + ": ")
    assert limit in new.removeprefix(old)


def test_no_setting_is_suggested_for_a_string_that_none_allows() -> None:
    assert error_of(f"SETRANGE k {512 << 20} x") == STRING_TOO_LONG
