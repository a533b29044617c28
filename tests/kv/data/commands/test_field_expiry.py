"""Deadlines of hash fields, beside a current Redis."""

import random
import time
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.data.commands import field_expiry
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.state.event_sink import EventSink
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.server.commands.permissions import key_access
from rafter_kv.server.front_end.acl.user import READ
from tests.differential.replies import are_alike
from tests.kv.data.slot_transfer.kit import Group
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis, running_redis_port
from tests.support.tools import need_tool

FORMS = """
HSET K F 1 F 2,HSET K F 1,HDEL K F,HINCRBY K F 1,HINCRBYFLOAT K F 1,HSETNX K F 1,COPY h g REPLACE
HGETALL K,HLEN K,HSCAN K 0 NOVALUES,HEXPIRETIME K L,HPEXPIRETIME K L,HPERSIST K L,HGETDEL K L
HEXPIREAT K S L,HEXPIREAT K S C L,HPEXPIREAT K M C L,HEXPIRE K 0 C L,HPEXPIRE K 0 L C
HGETEX K L,HGETEX K PERSIST L,HGETEX K EXAT S L,HGETEX K L PXAT M,HGETEX K EX 0 L
HSETEX K P,HSETEX K KEEPTTL P,HSETEX K X EXAT S P,HSETEX K PXAT M P,HSETEX K P X,HSETEX K PX 0 P
"""
CHOICES = {
    "K": ["h"] * 6 + ["g", "text"],
    "F": ["a", "b", "c"],
    "L": ["FIELDS 1 a", "fields 2 b c", "FIELDS 3 a c a", "FIELDS 3 a b c"],
    "P": ["FIELDS 1 a 1", "FIELDS 2 b 2 c 3", "FIELDS 2 a 1 a 2"],
    "S": ["1", "9000000000", "9000000001"],
    "M": ["1", "9000000000000", "9000000000001", "70368744177663", "70368744177664"],
    "C": ["NX", "XX", "gt", "LT"],
    "X": ["FNX", "fxx"],
}
MISTAKES = ["FIELDS", "0", "-1", "x", "NX", "FNX", "EXAT", "PERSIST", "KEEPTTL", "9" * 18]


def random_command(chance: random.Random) -> list[bytes]:
    form = chance.choice(FORMS.strip().replace("\n", ",").split(",")).split()
    words = " ".join(chance.choice(CHOICES.get(word, [word])) for word in form).split()
    if {"L", "P"} & {*form} and chance.random() < 0.3:
        at = chance.randint(2, len(words))
        words[at : at + chance.randrange(2)] = chance.sample(MISTAKES, chance.randrange(2))
    return [word.encode() for word in words]


@pytest.mark.slow
@pytest.mark.parametrize("is_idle", [False, True])
def test_replies_and_events_are_those_of_redis(tmp_path: Path, is_idle: bool) -> None:
    chance, group = random.Random(1), Group()
    group.now_ms = int(time.time() * 1000)
    group.run("SET text 1")
    events: list[bytes] = []
    group.machine.databases.set_events(EventSink(lambda _, name, _key: events.append(name), 0))
    options = ("--notify-keyspace-events", "KAn")
    with (
        running_redis_port(tmp_path, *options, program=need_tool("redis-server")) as port,
        RawClient(port) as client,
        RawClient(port) as listener,
    ):
        client.command(b"SET", b"text", b"1")
        listener.command(b"PSUBSCRIBE", b"*")
        for _ in range(2500):
            command = random_command(chance)
            if not DATA_COMMANDS[command[0]].accepts(len(command)):
                continue
            while is_idle and group.machine.databases.first.rest():
                pass
            found, expected = encode(group.run(command), 2), client.command(*command)
            assert are_alike(command, found, expected), (command, found, expected)
            heard, message = [], listener.command(b"PING")
            while b"pmessage" in message:
                heard.append(message.split()[-1])
                message = listener.reply()
            if command[0] in (b"COPY", b"RENAME") and b"new" not in events:
                heard = [each for each in heard if each != b"new"]  # Redis: also for a replaced key
            assert events == heard, command
            events.clear()


def test_arity_flags_and_key_access_are_those_of_redis(tmp_path: Path) -> None:
    specs = field_expiry.command.specs
    with running_redis(tmp_path, program=need_tool("redis-server")) as oracle:
        replies: Any = oracle.run([[b"COMMAND", b"INFO", spec.name] for spec in specs])
    for spec, (reply,) in zip(specs, replies, strict=True):
        assert [spec.arity, [f"+{flag}" for flag in spec.flags]] == reply[1:3], spec.name
        assert bool(key_access(spec, [])[0] & READ) == ("+access" in str(reply[8])), spec.name


def test_a_time_to_live_counts_from_the_time_of_the_entry() -> None:
    group = Group()
    group.run("HSETEX h EX 2 FIELDS 3 a 1 b 2 c 3", "HPEXPIRE h 1500 FIELDS 1 b")
    assert group.run("HGETEX h PX 999 FIELDS 1 c") == [b"3"]
    group.now_ms += 999
    assert group.run("HPTTL h FIELDS 3 a b c") == [1001, 501, -2]
    assert group.run("HTTL h FIELDS 2 a b") == [2, 1]
    assert group.run("OBJECT|ENCODING ENCODING h") == b"listpackex"


@pytest.mark.slow
def test_commands_with_many_fields_have_a_result_for_each() -> None:
    group, names = Group(), [str(number) for number in range(1500)]
    assert group.run(f"HSETEX h FNX FIELDS 1500 {' v '.join(names)} v") == 1
    clause = f"FIELDS 1500 {' '.join(names)}"
    assert group.run(f"HEXPIRE h 7 {clause}") == [1] * 1500
    group.restart_follower()
    assert group.run(f"HTTL h {clause}") == [7] * 1500
    assert group.run(f"HGETDEL h {clause}") == [b"v"] * 1500
    assert group.machine.used_bytes == 0


def test_an_idle_hash_stays_packed_when_a_field_gets_a_deadline() -> None:
    group = Group()
    keyspace = group.machine.databases.first
    group.run("HSETEX h PX 9000 FIELDS 2 a 1 b 2", "PEXPIRE h 7000")
    while keyspace.rest():
        pass
    assert group.run("HGETEX h PX 50 FIELDS 1 b") == [b"2"]
    assert isinstance(keyspace.table.get(b"h"), PackedCollection)
    assert keyspace.next_deadline_ms() == group.now_ms + 50
    group.now_ms += 50
    assert group.run("HPEXPIRE h 100 FIELDS 1 b") == [-2]
    assert group.run("PTTL h") == 6950
    group.restart_follower()
