from __future__ import annotations

from pathlib import Path

import pytest

from rafter_kv.data.rdb.payload import dump
from rafter_kv.data.rdb.values import (
    Consumer,
    ConsumerGroup,
    HashData,
    ListData,
    PendingEntry,
    SetData,
    SortedSetData,
    StreamData,
    StreamEntry,
    Value,
)
from rafter_kv.slots import slot_of
from rafter_kv.tools.importing.import_commands import commands_of, name_beside, whole_key
from tests.kv.data.rdb import redis_values
from tests.support.redis_server import running_redis


def test_a_string_is_set_and_all_else_restored() -> None:
    assert whole_key(b"k", b"v", None, replace=True) == [b"SET", b"k", b"v"]
    assert whole_key(b"k", b"v", 5, replace=False) == [b"SET", b"k", b"v", b"NX", b"PXAT", 5]
    value = ListData([b"a"])
    payload = dump(value)
    assert whole_key(b"k", value, None, replace=False) == [b"RESTORE", b"k", 0, payload, b"ABSTTL"]
    assert whole_key(b"k", value, 5, replace=True)[2:] == [5, payload, b"ABSTTL", b"REPLACE"]


@pytest.mark.parametrize(
    ("value", "command"),
    [
        (ListData([b"a", b"b"]), [b"RPUSH", b"k", b"a", b"b"]),
        (SetData([b"a", b"b"]), [b"SADD", b"k", b"a", b"b"]),
        (HashData({b"a": b"b"}), [b"HSET", b"k", b"a", b"b"]),
        (SortedSetData({b"a": float("-inf")}), [b"ZADD", b"k", "-inf", b"a"]),
    ],
)
def test_a_part_is_added_to_its_key(value: Value, command: list[bytes | str]) -> None:
    assert list(commands_of(b"k", iter([value]))) == [command]


def test_a_long_string_is_put_together_from_pieces() -> None:
    text = bytes(range(256)) * 10_000
    commands = [[*command] for command in commands_of(b"k", iter([text]))]
    assert [command[:2] for command in commands] == [[b"APPEND", b"k"]] * 3
    assert [piece for command in commands for piece in command[2:]] == [
        text[: 1 << 20], text[1 << 20 : 2 << 20], text[2 << 20 :]
    ]  # fmt: skip


def test_many_members_are_divided_between_pairs() -> None:
    fields = {b"%d" % number: b"x" for number in range(1750)}
    commands = [[*command] for command in commands_of(b"k", iter([HashData(fields)]))]
    assert [len(command) for command in commands] == [1002, 1002, 1002, 502]
    assert [text for command in commands for text in command[2::2]] == list(fields)


def test_a_stream_keeps_pending_entries_that_were_trimmed_or_deleted(tmp_path: Path) -> None:
    first, second = (StreamEntry((ms, 0), [b"a", b"b"]) for ms in (2, 4))
    pending = [PendingEntry((ms, 0), b"c", 7, 3) for ms in range(1, 6)]
    group = ConsumerGroup(b"g", (5, 0), None, [Consumer(b"c", 8, 8)], pending)
    stream = StreamData([second], (6, 0), (5, 0), 9, [group, ConsumerGroup(b"h", (0, 0), 0)])
    with running_redis(tmp_path) as redis:
        for command in commands_of(b"k", iter([StreamData([first]), stream])):
            redis_values.ask(redis, *command)
        found = redis_values.read(redis, b"k")
    assert isinstance(found, StreamData)
    stream.entries, group.consumers = [first, second], found.groups[0].consumers
    assert found == stream


@pytest.mark.slow
@pytest.mark.parametrize("key", [b"", b"key", b"{tag}key", b"a}b{", b"{}x", b"\xff"])
def test_the_temporary_key_has_the_slot_of_its_key(key: bytes) -> None:
    name = name_beside(key)
    assert name != key
    assert slot_of(name) == slot_of(key)
    assert name_beside(key) == name
