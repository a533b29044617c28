from __future__ import annotations

import io
import struct
from pathlib import Path

import pytest

from rafter_kv.data.rdb.errors import RdbFileError
from rafter_kv.data.rdb.file_reader import (
    ARRAYS,
    COMMANDS,
    EMPTY_KEYS,
    MODULE_DATA,
    MODULE_KEYS,
    RdbFile,
)
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.values import ListData, Value
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.contents import play
from tests.kv.data.rdb.kit import SETTINGS, rdb_file
from tests.kv.data.rdb.old_forms import string
from tests.support.redis_server import running_redis
from tests.support.tools import need_tool


def read(data: bytes) -> RdbFile:
    """Read a file to its end."""
    file = RdbFile(io.BytesIO(data), len(data))
    for _ in file.entries():
        pass
    return file


@pytest.mark.slow
@pytest.mark.parametrize("settings", SETTINGS)
def test_a_file_of_redis_is_read_whole(settings: str, tmp_path: Path) -> None:
    with running_redis(tmp_path) as redis:
        for name, setting in SETTINGS[settings].items():
            redis_values.ask(redis, "CONFIG", "SET", name, setting)
        expected: dict[tuple[int, bytes], tuple[int | None, Value]] = {}
        for database in (0, 5, 15):
            redis_values.ask(redis, "SELECT", database)
            redis_values.make_values(redis, f"{database}:")
            redis_values.ask(redis, "SADD", "large", *range(-100, 30_000))
            redis_values.ask(redis, "PEXPIREAT", "large", 4_000_000_000_123)
            for key in redis_values.keys(redis):
                expires_ms = redis_values.ask(redis, "PEXPIRETIME", key)
                value = redis_values.read(redis, key)
                expected[database, key] = (None if expires_ms < 0 else expires_ms, value)
        function = "#!lua name=mine\nredis.register_function('f', function() return 1 end)"
        redis_values.ask(redis, "FUNCTION", "LOAD", function)
        redis_values.ask(redis, "SAVE")
    path = tmp_path / "dump.rdb"
    found: dict[tuple[int, bytes], tuple[int | None, Value]] = {}
    with path.open("rb") as opened:
        file = RdbFile(opened, path.stat().st_size)
        for entry in file.entries():
            value = redis_values.joined([entry.value, *entry.more])
            found[entry.database, entry.key] = (entry.expires_ms, redis_values.comparable(value))
    assert found == expected
    assert (file.passed_over, file.libraries) == ({}, [function.encode()])
    assert file.offset == path.stat().st_size


def test_records_of_all_servers_are_passed_over_or_counted() -> None:
    module_data = b"\x01\x05" + b"\x02\x06" + b"\x03" + bytes(4) + b"\x04" + bytes(8) + b"\x05\x01x"
    data = rdb_file(
        b"\xfa" + string(b"redis-ver") + string(b"7.2.0"),
        b"\xf7" + write_length(1 << 60) + b"\x02\x01" + module_data + b"\x00",
        b"\xf5" + string(b"#!lua name=mine"),
        b"\xfe\x02" + b"\xfb\x05\x01" + b"\xf4\x01\x02\x03",
        b"\xfd" + struct.pack("<i", 2_000_000_000) + b"\xf8\x40\xff" + b"\x00\x01a\x01b",
        b"\xfc" + struct.pack("<q", 5) + b"\xf9\x07" + b"\x00\x01c\x01d",
        b"\x07\x01m" + write_length(1 << 60) + module_data + b"\x00",
        b"\x01\x01e\x00",
        b"\x01\x01f\x01\x01g",
    )
    file = RdbFile(io.BytesIO(data + b"*1"))
    assert [
        (entry.database, entry.key, entry.expires_ms, entry.value) for entry in file.entries()
    ] == [
        (2, b"a", 2_000_000_000_000, b"b"),
        (2, b"c", 5, b"d"),
        (2, b"f", None, ListData([b"g"])),
    ]
    assert file.passed_over == {
        MODULE_DATA: 1, MODULE_KEYS: 1, EMPTY_KEYS: 1, COMMANDS: 1
    }  # fmt: skip


def test_types_of_current_redis_that_rafter_lacks_are_named(tmp_path: Path) -> None:
    with running_redis(tmp_path, program=need_tool("redis-server")) as redis:
        play(redis, f"ARSET a 5 xy 123 1.5 {'x' * 99}; ARINSERT b q; VADD v VALUES 1 1 e; SAVE")
    file = read((tmp_path / "dump.rdb").read_bytes())
    assert file.passed_over == {ARRAYS: 2, MODULE_KEYS: 1}
    assert sorted(file.unread_keys) == [b"a", b"b", b"v"]


def test_a_file_of_redis_2_has_no_checksum() -> None:
    assert read(rdb_file(b"\xfe\x00\x00\x01a\x01b", version=2)).version == 2


def test_a_checksum_of_zero_was_not_computed() -> None:
    assert read(rdb_file()[:-8] + bytes(8)).passed_over == {}


def test_the_end_marker_of_a_transfer_is_not_data() -> None:
    assert read(rdb_file() + b"0123456789abcdef" * 2 + b"01234567").passed_over == {}
    for behind in (b"*", b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n" * 2, b"0" * 41):
        assert read(rdb_file() + behind).passed_over == {COMMANDS: 1}


def test_damage_is_reported_with_its_offset_and_key() -> None:
    good = rdb_file(b"\x00\x01a\x01b", b"\x01\x04list\x02\x01x\x01y")
    read(good)
    for size in range(len(good)):
        with pytest.raises(RdbFileError):
            read(good[:size])
    with pytest.raises(RdbFileError) as caught:
        read(good[:-11] + b"\x40\x09")
    assert caught.value.key == b"list"
    assert caught.value.offset == good.index(b"\x01y") + 2
    with pytest.raises(RdbFileError, match="checksum"):
        read(good.replace(b"x", b"z"))


def test_a_file_of_another_format_is_recognised() -> None:
    for data in (b"", b"REDIS", b"REDIS00x1", b"\x1f\x8b\x08\x00gzip here"):
        with pytest.raises(RdbFileError, match="not an RDB file"):
            read(data)


def test_what_newer_versions_add_is_named_with_the_version() -> None:
    with pytest.raises(RdbFileError, match=r"record: 60.*version 70, which"):
        read(rdb_file(b"\x3c\x01h" + bytes(20), version=70))
    with pytest.raises(RdbFileError, match=r"of a pre-release of Redis 7.0 are not read$"):
        read(rdb_file(b"\xf6\x01h"))
    assert read(rdb_file(b"\x00\x01a\x01b", version=12)).version == 12
