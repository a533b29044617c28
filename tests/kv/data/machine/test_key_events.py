"""Keyspace notifications beside those of a real redis-server."""

from pathlib import Path

import pytest

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.effects import begin_command
from rafter_kv.data.machine.key_watch import KeyEvents
from rafter_kv.data.machine.machine import DUE_KEYS_PER_UPDATE_MAX
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.event_classes import canonical_classes
from rafter_kv.data.state.event_sink import EventSink
from rafter_kv.results import LongResult
from tests.differential.writes import WRITES
from tests.kv.data.machine.kit import Log, Messages, Told
from tests.kv.differential import canonical_name
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis


@pytest.mark.slow
@pytest.mark.parametrize("classes", ["KEA", *("E" + letter for letter in "g$lshzt")])
def test_events_and_their_classes_are_those_of_redis(tmp_path: Path, classes: str) -> None:
    databases = Databases()
    keyspace = databases.first
    found: Messages = []
    events = KeyEvents(classes, lambda channel, text: found.append((channel, text)))
    databases.set_events(EventSink(events.publish, 1000))
    with running_redis(tmp_path) as theirs, RawClient(theirs.port) as subscriber:
        theirs.run([[b"CONFIG", b"SET", b"notify-keyspace-events", classes.encode()]])
        subscriber.command(b"PSUBSCRIBE", b"__key*")
        for command in WRITES:
            theirs.run([command])
            result = begin_command(keyspace, [canonical_name(command), *command[1:]], 1000)
            if isinstance(result, LongResult):
                result.whole()
            assert found == _heard(subscriber), command[:8]
            found.clear()


def test_every_write_command_of_redis_7_0_is_compared() -> None:
    writes = {
        name
        for name, spec in DATA_COMMANDS.items()
        if spec.is_write and spec.group != "scripting" and spec.since < "7.1"
    }
    assert writes <= {canonical_name(command) for command in WRITES}


@pytest.mark.parametrize(
    ("line", "events"),
    [
        ("SET k 2", b"expired set"),
        ("SETEX k 9 2", b"expired set expire"),
        ("INCR k", b"expired incrby"),
        ("GETDEL k", b"expired"),
        ("SET k 2 PXAT 1", b"expired set expire expired"),
    ],
)
def test_a_write_that_finds_an_expired_key_emits_expired_first(line: str, events: bytes) -> None:
    told = Told("KA")
    told.run(*(f"SET {at} 1 PX 5" for at in range(DUE_KEYS_PER_UPDATE_MAX)), "SET k 1 PX 10")
    messages = told.run(line, now_ms=2_000)
    assert [event for channel, event in messages if channel.endswith(b":k")] == events.split()


def _heard(subscriber: RawClient) -> Messages:
    """Return the messages that Redis sends before its reply to a PING."""
    messages = []
    subscriber.send(request(b"PING"))
    while (reply := subscriber.reply()).startswith(b"*4"):
        fields = reply.split(b"\r\n")
        messages.append((fields[6], fields[8]))
    return messages


def test_expired_events_are_emitted_when_keys_are_removed() -> None:
    told = Told("Ex")
    told.run("SET a 1 PX 10", "SET b 1 PX 10", now_ms=1_000)
    messages = told.run(now_ms=1_010)
    assert sorted(messages) == [(b"__keyevent@0__:expired", key) for key in (b"a", b"b")]


def test_a_follower_has_the_same_events_as_the_proposer() -> None:
    events = [(b"__keyspace@0__:a", b"set"), (b"__keyevent@0__:set", b"a")]
    assert Told().run("SET a 1", is_leader=False) == Told().run("SET a 1") == events


def test_only_enabled_classes_are_published() -> None:
    told = Told("K$")
    assert told.run("SET a 1 EX 10", "HSET h a 1", "DEL a") == [(b"__keyspace@0__:a", b"set")]
    assert Told("A").run("SET a 1") == []
    stored = Told("Kl").run("SADD a 1", "SORT a STORE b")
    assert stored == [(b"__keyspace@0__:b", b"sortstore")]


def test_a_sliced_entry_also_publishes_events() -> None:
    told, log = Told("E$"), Log()
    pairs = b" ".join(b"%d x" % number for number in range(STEPS_PER_SLICE))
    batch = log.batch(b"SET a 1", b"MSETNX " + pairs)
    for _ in told.machine.update_incrementally(log.entry(1, batch)):
        """Go on."""
    keys = [b"%d" % number for number in range(STEPS_PER_SLICE)]
    assert [key for _, key in told.messages] == [b"a", *keys]


@pytest.mark.parametrize(
    ("classes", "shown"),
    [("", ""), ("KEA", "AKE"), ("Ex", "xE"), ("dtexzhsl$gEK", "AKE"), ("K$g", "g$K")],
)
def test_the_classes_are_shown_in_the_order_of_redis(classes: str, shown: str) -> None:
    assert canonical_classes(classes) == shown
