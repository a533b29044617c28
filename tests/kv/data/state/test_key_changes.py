"""An observer learns of the changes that it asks for, and can follow all contents by them."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.steps import VERSION, WATCH
from rafter_kv.data.state.change_log import ChangeLog
from rafter_kv.data.state.databases import Databases, with_database
from rafter_kv.data.state.key_changes import (
    CHANGED,
    CONTENTS,
    EXPIRED,
    FLUSHED,
    HANDED_OVER,
    INSTALLED,
    REMOVED,
    REPLACED,
    SWAPPED,
    TOUCHED,
    WRITTEN,
)
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.observed_keys import KeyObserver, ObservedKeys
from rafter_kv.data.state.snapshots import ImageReader
from tests.kv.command_templates import DATABASES, GENERIC, RELOCATING, TEMPLATES, expand, filling
from tests.kv.data.machine.kit import image
from tests.kv.data.slot_transfer.kit import HALF, Group, Move
from tests.kv.data.state.mirror import Mirror
from tests.support.scale import scaled

KINDS = sorted(TEMPLATES.keys() - {"script"})


class Recorder(KeyObserver):
    def __init__(self, kinds: int, follows_number: bool = False) -> None:
        super().__init__(kinds, follows_number)
        self.reports: list[tuple[int, int, bytes]] = []

    def notice(self, keyspace: ObservedKeys, change: int, key: bytes, _event: bytes, /) -> None:
        self.reports.append((keyspace.number, change, key))


def test_writes_are_recorded_in_order_and_reads_are_not() -> None:
    keyspace, log = KeySpace(), ChangeLog()
    keyspace.put(b"before", b"x")
    keyspace.observe(log)
    keyspace.put(b"a", b"1")
    keyspace.replace(b"a", b"2")
    keyspace.set_deadline(b"a", 10)
    keyspace.get(b"a", 5)
    assert keyspace.clear_deadline(b"a")
    assert not keyspace.clear_deadline(b"a")
    assert keyspace.remove(b"a")
    assert not keyspace.remove(b"a")
    kinds = [CHANGED, CHANGED, CHANGED, CHANGED, REMOVED]
    assert log.take() == [(kind, b"a") for kind in kinds]


def test_any_access_expires_a_key_past_its_deadline() -> None:
    keyspace, log = KeySpace(), ChangeLog()
    for key in (b"a", b"b"):
        keyspace.put(key, b"1")
        keyspace.set_deadline(key, 10)
    keyspace.observe(log)
    assert keyspace.take(b"b", 10) is None
    assert keyspace.remove_due(10, 5) == 1
    assert log.take() == [(EXPIRED, b"b"), (EXPIRED, b"a")]


def test_an_observer_of_all_databases_gets_its_kinds_once_until_it_is_ignored() -> None:
    databases, recorder = Databases(), Recorder(REMOVED)
    databases.observe(recorder)
    databases.observe(recorder)
    for number in (0, 3, 4):
        if number == 4:
            databases.ignore(recorder)
        databases.open(number).put(b"a", b"1")
        databases.open(number).remove(b"a")
    assert recorder.reports == [(0, REMOVED, b"a"), (3, REMOVED, b"a")]


def test_after_a_swap_an_observer_follows_the_keys_or_the_number() -> None:
    databases = Databases()
    of_keys, of_number = Recorder(CHANGED | SWAPPED), Recorder(CHANGED, follows_number=True)
    databases.first.observe(of_keys)
    databases.first.observe(of_number)
    databases.swap(0, 1)
    databases.open(0).put(b"a", b"1")
    databases.open(1).put(b"b", b"1")
    assert of_keys.reports == [(1, SWAPPED, b""), (1, CHANGED, b"b")]
    assert of_number.reports == [(0, CHANGED, b"a")]


def test_only_an_observer_that_asks_for_it_outlasts_a_snapshot() -> None:
    group, staying, ending = Group(), Recorder(CHANGED | INSTALLED), Recorder(CHANGED)
    snapshot = image(group.machine)
    group.machine.databases.open(2).observe(staying)
    group.machine.databases.open(2).observe(ending)
    group.machine.recover_from_snapshot([snapshot])
    group.run("SET a 1", "@2 SET b 1")
    assert staying.reports == [(2, INSTALLED, b""), (2, CHANGED, b"b")]
    assert ending.reports == []


def test_hidden_keys_are_not_reported_as_written_but_their_handover_is() -> None:
    move, recorder = Move(), Recorder(WRITTEN | HANDED_OVER)
    move.source.run("SET small 1", "SETRANGE large 100000 x", "PEXPIRE large 100000")
    move.target.machine.databases.observe(recorder)
    move.begin()
    move.finish()
    assert recorder.reports == [(0, HANDED_OVER, b"")]


@pytest.mark.slow
def test_no_observer_is_left_when_its_use_has_ended() -> None:
    move = Move(HALF)
    machine = move.source.machine
    machine.lookup(([[WATCH, b"a"], [VERSION, b""]], 0))
    machine.await_key(0, b"a")
    move.begin()
    assert len(machine.databases.first.observers) == 4
    move.source.run("RPUSH a 1")
    machine.forget_key(0, b"a")
    assert machine.take_touched() == [(0, b"a")]
    move.finish()
    move.source.run("FLUSHALL")
    assert machine.databases.first.observers == []


def write_randomly(group: Group, draw: random.Random) -> Iterator[object]:
    """Use two keys of a random type and size. Yields each command after its entry."""
    kind, size = draw.choice(KINDS), draw.choice((3, 3, 20, 20, 600))
    keys = [b"%b:%d" % (kind.encode(), number) for number in draw.sample(range(3), 2)]
    database, size = draw.randrange(DATABASES), min(size, 20) if kind == "stream" else size
    group.run(*[
        with_database(database, [*expand(each, draw, keys, size, group.now_ms)])
        for each in filling(kind, size)
    ])  # fmt: skip
    yield kind
    for _ in range(8):
        templates = draw.choice([TEMPLATES[kind]] * 4 + [GENERIC, GENERIC, RELOCATING])
        command = expand(draw.choice(templates.split(";")), draw, keys, size, group.now_ms)
        is_migrating = group.machine.migration.moving is not None
        if not (is_migrating and DATA_COMMANDS[command[0]].is_keyless):  # it would start again
            group.now_ms += draw.choice((0, 1, 1, 100))
            group.trailer = [group.now_ms, [], FEATURE_LEVEL]
            group.run(with_database(database, [*command]))
            yield command
        if draw.random() < 0.2:
            group.machine.rest(0)


def history(move: Move, draw: random.Random) -> Iterator[object]:
    """Write before and during a migration, and install snapshots. Yields after each step."""
    source = move.source
    for _ in range(20):
        yield from write_randomly(source, draw)
        if draw.random() < 0.1:
            source.machine.drop_keys()
            source.machine.recover_from_snapshot([image(source.follower)])
            yield "snapshot"
    source.run(*[f"SET small:{number} 1" for number in range(20)])
    move.begin(follows_all=draw.random() < 0.5)
    for _ in range(8):
        move.round()
        yield "round"
        yield from write_randomly(source, draw)
    move.hand_over()
    yield "handover"
    move.end()
    yield "sweep"


def first_miss(seed: int, kinds: int) -> object:
    """Return the first step of a random history that a mirror misses, or None."""
    move = Move(HALF)
    machines = move.source.machine, move.target.machine
    mirrors = [Mirror(machine.databases, kinds) for machine in machines]
    for step in history(move, random.Random(seed)):
        for machine, mirror in zip(machines, mirrors, strict=True):
            if differences := mirror.differences(machine.databases):
                return step, differences
    return None


@pytest.mark.parametrize(
    "seed", [0, *[pytest.param(n, marks=pytest.mark.slow) for n in range(1, scaled(5, 100))]]
)
def test_a_mirror_that_only_an_observer_keeps_always_equals_the_keyspace(seed: int) -> None:
    assert first_miss(seed, CONTENTS) is None


@pytest.mark.slow
@pytest.mark.parametrize("kind", [REPLACED, TOUCHED, FLUSHED, INSTALLED])
def test_a_mirror_that_ignores_one_kind_is_found_to_differ(kind: int) -> None:
    assert any(first_miss(seed, CONTENTS & ~kind) for seed in range(20))


def test_all_keys_of_a_snapshot_are_reported_while_it_is_loaded() -> None:
    group, draw, reader = Group(), random.Random(1), ImageReader()
    for _ in range(10):
        assert [*write_randomly(group, draw)]
    group.run(*[f"@1 SET small:{number} 1" for number in range(100)])
    mirror = Mirror(reader.databases)
    reader.read([image(group.machine)])
    assert reader.databases.open(1).key_count >= 100
    assert mirror.differences(reader.databases) == []
