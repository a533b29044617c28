"""Strings: what a comparison with Redis cannot show, limits and deadlines to the millisecond."""

import pytest

from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX, KeySpace
from rafter_kv.data.state.watched_keys import WatchedKeys
from rafter_kv.results import NOT_AN_INTEGER, STRING_TOO_LONG, CommandError, LongCommand, Result
from tests.kv.data.state.kit import limited_to


def run(keyspace: KeySpace, line: bytes, now_ms: int = 0) -> Result:
    arguments = line.split(b" ")
    result = OPERATIONS[arguments[0]](keyspace, arguments, now_ms)
    return result.whole() if isinstance(result, LongCommand) else result


def test_an_expiry_counts_from_the_time_of_the_log() -> None:
    keyspace = Databases().first
    run(keyspace, b"SET k v PX 500", 1000)
    assert run(keyspace, b"GET k", 1499) == b"v"
    assert run(keyspace, b"GET k", 1500) is None


@pytest.mark.parametrize("line", [b"SET k v PXAT 99", b"SET k v EXAT 1"])
def test_set_with_a_deadline_in_the_past_leaves_no_key(line: bytes) -> None:
    keyspace = Databases().first
    run(keyspace, b"SET k old")
    assert run(keyspace, line, 5000) == "+OK"
    assert keyspace.key_count == 0


def test_set_with_a_deadline_in_the_past_changes_also_an_absent_key() -> None:
    databases = Databases()
    keyspace = databases.first
    watched = WatchedKeys(1)
    (token,) = watched.watch(keyspace, [b"k"])
    run(keyspace, b"SET k v PXAT 99", 5000)
    assert not watched.are_unchanged(databases, [b"0", b"k", token], 5000)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "result"),
    [
        (b"SET k new NX", "+OK"),
        (b"SET k new XX", None),
        (b"SET k new GET", None),
        (b"SETNX k new", 1),
        (b"GETSET k new", None),
        (b"GETDEL k", None),
        (b"GETEX k PERSIST", None),
        (b"APPEND k new", 3),
        (b"SETRANGE k 1 new", 4),
        (b"STRLEN k", 0),
        (b"MSETNX k new", 1),
        (b"INCR k", 1),
        (b"DEL k", 0),
        (b"EXISTS k", 0),
        (b"TYPE k", "+none"),
        (b"PEXPIRE k 1000", 0),
        (b"PERSIST k", 0),
        (b"PTTL k", -2),
    ],
)
def test_a_key_past_its_deadline_counts_as_absent(line: bytes, result: Result) -> None:
    keyspace = Databases().first
    run(keyspace, b"SET k 41 PX 10")
    assert run(keyspace, line, 10) == result
    assert run(keyspace, b"PTTL k", 10) in (-1, -2)


def test_all_commands_that_grow_values_have_the_same_limit() -> None:
    keyspace = limited_to(LEVEL_3_VALUE_BYTES_MAX)
    assert LEVEL_3_VALUE_BYTES_MAX == 16 << 20
    keyspace.put(b"k", b"x" * LEVEL_3_VALUE_BYTES_MAX)
    for line in b"APPEND k y", b"SETRANGE k %d y" % LEVEL_3_VALUE_BYTES_MAX:
        assert str(run(keyspace, line)).startswith(STRING_TOO_LONG)
    assert (
        run(keyspace, b"SETRANGE k %d y" % (LEVEL_3_VALUE_BYTES_MAX - 1)) == LEVEL_3_VALUE_BYTES_MAX
    )
    assert run(keyspace, b"STRLEN k") == LEVEL_3_VALUE_BYTES_MAX


def test_keepttl_keeps_the_deadline_and_a_plain_set_does_not() -> None:
    keyspace = Databases().first
    run(keyspace, b"SET k v PX 500")
    run(keyspace, b"SET k w KEEPTTL", 100)
    assert run(keyspace, b"PTTL k", 100) == 400
    run(keyspace, b"SET k x", 100)
    assert run(keyspace, b"PTTL k", 100) == -1


def test_a_set_that_is_not_carried_out_changes_nothing() -> None:
    keyspace = Databases().first
    run(keyspace, b"SET k v PX 500")
    assert run(keyspace, b"SET k w NX GET EX 9") == b"v"
    assert run(keyspace, b"SET none w XX EX 9") is None
    assert run(keyspace, b"GET k") == b"v"
    assert run(keyspace, b"PTTL k") == 500
    assert keyspace.key_count == 1


def test_msetnx_sets_all_or_none() -> None:
    keyspace = Databases().first
    run(keyspace, b"SET b 1")
    assert run(keyspace, b"MSETNX a 1 b 2") == 0
    assert run(keyspace, b"MGET a b") == [None, b"1"]


def test_every_command_sees_a_long_string_whole_after_its_parts_were_written() -> None:
    keyspace = Databases().first
    model = bytearray(b"ab" * 300_000)
    keyspace.put(b"k", bytes(model))
    run(keyspace, b"PEXPIRE k 500")
    assert run(keyspace, b"SETRANGE k 299999 xyz") == len(model)
    assert run(keyspace, b"APPEND k tail") == len(model) + 4
    model[299999:300002] = b"xyz"
    model += b"tail"
    assert run(keyspace, b"STRLEN k") == len(model)
    assert run(keyspace, b"GETRANGE k 299998 300003") == b"axyzab"
    assert run(keyspace, b"GETRANGE k -6 -1") == b"abtail"
    whole = bytes(model)
    assert run(keyspace, b"TYPE k") == "+string"
    assert run(keyspace, b"SCAN 0 TYPE string") == [b"0", [b"k"]]
    assert run(keyspace, b"GET k") == whole
    assert run(keyspace, b"MGET k none") == [whole, None]
    assert run(keyspace, b"INCR k") == NOT_AN_INTEGER
    with pytest.raises(CommandError, match="WRONGTYPE"):
        run(keyspace, b"HGET k f")
    assert run(keyspace, b"PTTL k") == 500
    assert run(keyspace, b"SET k new GET") == whole
    assert run(keyspace, b"GET k") == b"new"
    assert keyspace.used_bytes == keyspace.bytes_of(b"k", 0) == 20
