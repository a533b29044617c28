"""Every registered type goes through every feature that stores, sends or compares values.

A new type needs only its entry in WRITES. TALLY, which exists only here, shows that a record and
commands are all that a type consists of.
"""

import io
from collections.abc import Iterator, Sized
from contextlib import ExitStack, closing
from dataclasses import MISSING, dataclass, fields, replace
from functools import partial
from typing import Any, get_args
from unittest.mock import patch

import msgspec
import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_core.slices import Incremental, finish
from rafter_kv.costs import pages_of
from rafter_kv.data.commands.declare import GROW_FAST, READ_FAST, data_commands
from rafter_kv.data.commands.newer_payloads import permitted
from rafter_kv.data.commands.table import DATA_COMMANDS, OPERATIONS, READ_OPERATIONS
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.rdb.file_reader import Entry, RdbFile
from rafter_kv.data.rdb.file_writer import RdbWriter
from rafter_kv.data.rdb.inflation import glance_at
from rafter_kv.data.rdb.members import write_strings
from rafter_kv.data.rdb.payload import load
from rafter_kv.data.rdb.primitives import read_count, read_string
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.values import Value
from rafter_kv.data.state.digest import StateDigest
from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table import records
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.data.types import registry
from rafter_kv.data.types.data_type import ESCAPE, DataType, adding
from rafter_kv.data.types.registry import KINDS, TYPES, register
from rafter_kv.data.values.collection import Collection
from rafter_kv.results import OK, WRONG_TYPE, Arguments, Result, is_error
from rafter_kv.server.commands.command import all_categories, categories_of
from rafter_kv.server.script_effects.overlay import AppliedState
from rafter_kv.slot_table import initial_table
from rafter_kv.tools.backup.backup_entries import SnapshotCounts, snapshot_content
from rafter_kv.tools.importing.import_check import refusal_of
from rafter_kv.tools.importing.import_commands import Command, commands_of, whole_key
from tests.kv.data.slot_transfer.kit import Group, Move

# A type that only these tests have ----------------------------------------------------------------


class Tally(Collection):
    """How often each name was counted."""

    def __init__(self, counts: dict[bytes, int] | None = None) -> None:
        super().__init__()
        self.counts = counts or {}

    def __len__(self) -> int:
        return len(self.counts)

    @property
    def size_bytes(self) -> int:
        return 100 * len(self.counts)

    def fork(self) -> "Tally":
        return Tally(self.counts.copy())

    def image_parts(self) -> Iterator[list[Any]]:
        for page in pages_of(self.counts.items()):
            yield [item for pair in page for item in pair]

    def take_part(self, part: list[Any]) -> None:
        self.counts.update(zip(part[::2], part[1::2], strict=True))

    def allocations(self) -> list[Sized]:
        return [self.counts]


@dataclass
class TallyData:
    words: list[bytes]
    """Names and counts in turn."""


def plain_tally(pairs: Any) -> TallyData:
    return TallyData([word for name, count in pairs for word in (name, b"%d" % count)])


def pairs_of(parts: Iterator[TallyData]) -> Iterator[tuple[bytes, int]]:
    for part in parts:
        yield from zip(part.words[::2], map(int, part.words[1::2]), strict=True)


def build_tally(parts: Iterator[TallyData]) -> Incremental[Tally]:
    value = Tally()
    for page in pages_of(pairs_of(parts)):
        value.counts.update(page)
        yield len(page)
    return value


def load_tally(_kind: int, source: Source, _part_bytes: int) -> Iterator[TallyData]:
    yield TallyData([read_string(source) for _ in range(2 * read_count(source))])


TALLY: DataType[Tally, TallyData] = DataType(
    name="tally", plural="tallies", classes={200: Tally}, level=FEATURE_LEVEL,
    group="tallies", category="tally", event_class="d", events=b"tadd",
    digest=lambda value: value.counts.items(),
    plain=TallyData,
    whole=lambda value: plain_tally(value.counts.items()),
    parts=lambda value: map(plain_tally, pages_of(value.counts.items())),
    build=build_tally,
    rdb_types=(100,),
    dump=lambda part: (100, write_strings(len(part.words) // 2, part.words)),
    load=load_tally,
    rebuild=lambda key, parts: (
        each for part in parts for each in adding(b"TADD", key, part.words, 2)
    ),
    length_command=b"TLEN", length=lambda part: len(part.words) // 2,
    strings=lambda part: part.words,
    content=lambda parts, _: pairs_of(parts),
)  # fmt: skip

command = data_commands(group="tallies", level=FEATURE_LEVEL)


@command(b"TADD", -4, GROW_FAST)
def tadd(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    value = keyspace.take(arguments[1], now_ms)
    if value is None:
        value = Tally()
    if not isinstance(value, Tally):
        return WRONG_TYPE
    for name, count in zip(arguments[2::2], arguments[3::2], strict=True):
        value.counts[name] = value.counts.get(name, 0) + int(count)
    keyspace.changed(arguments[1], value, b"tadd")
    return OK


@command(b"TLEN", 2, READ_FAST)
def tlen(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    value = keyspace.read(arguments[1], now_ms)
    return 0 if value is None else len(value) if isinstance(value, Tally) else WRONG_TYPE


@pytest.fixture
def tables() -> Iterator[None]:
    """Undo what a test registers."""
    with ExitStack() as stack:
        for name in ("TYPES", "BY_CLASS", "BY_CODE", "BY_RDB_TYPE", "KINDS", "NUMBERS"):
            stack.enter_context(patch.dict(getattr(registry, name)))
        for table in (DATA_COMMANDS, OPERATIONS, READ_OPERATIONS):
            stack.enter_context(patch.dict(table))
        yield


def register_tally() -> None:
    register(TALLY)
    for spec in command.specs:
        assert spec.operation is not None
        DATA_COMMANDS[spec.name], OPERATIONS[spec.name] = spec, spec.operation
        if not spec.is_write:
            READ_OPERATIONS[spec.name] = spec.operation


# Samples ------------------------------------------------------------------------------------------

WRITES = {
    "string": ["APPEND k {n}{text}"],
    "hash": ["HSET k {n} {text}"],
    "hash with deadlines": ["HSET k {n} {text}", "HPEXPIREAT k 9000{n} FIELDS 1 {n}"],
    "list": ["RPUSH k {n}{text}"],
    "set": ["SADD k {n}{text}"],
    "zset": ["ZADD k {n} {n}{text}"],
    "stream": ["XADD k 1-{n} field {text}"],
    "stream with groups": ["XADD k 1-{n} field {text}", "XGROUP|CREATE CREATE k g{n} 0",
                           "XREADGROUP GROUP g{n} me COUNT 1 STREAMS k >"],
    "ReJSON-RL": ['JSON.MERGE k $ {{"{n}":"{text}"}}'],
    "MBbloom--": ["BF.INSERT k CAPACITY 2 EXPANSION 140 ERROR 1e-9 ITEMS {n}{text}"],
    "tally": ["TADD k {n}{text} {n}"],
}  # fmt: skip
"""For each type, the commands that add member `n`. The first word of a title names the type."""
SMALL, LARGE = 3, 300
"""Numbers of members: one value fits in a page, and the other has several parts."""
NEWEST: list[object] = [0, [], FEATURE_LEVEL]


@dataclass
class Sample:
    title: str
    count: int

    @property
    def type(self) -> DataType[Any, Any]:
        return TYPES[self.title.split()[0]]

    def writes(self, *numbers: int) -> list[str]:
        text = "x" * (3 if self.count == SMALL else 1000)
        return [line.format(n=1000 + n, text=text) for n in numbers for line in WRITES[self.title]]

    def fill(self, group: Group | None = None) -> Group:
        """Return a group in whose follower the key is idle."""
        group = group or empty_group()
        group.run(*self.writes(*range(self.count)), "PEXPIREAT k 99000000")
        while group.follower.rest(0):
            pass
        return group

    def content(self, *parts: object) -> list[bytes]:
        return sorted(map(msgspec.msgpack.encode, self.type.content(iter(parts), 0)))

    def content_in(self, group: Group) -> list[bytes]:
        return self.content(load(group.run("DUMP k")))


@pytest.fixture(params=[
    pytest.param(title, marks=[pytest.mark.interpreted] if title == "tally" else [])
    for title in WRITES
])  # fmt: skip
def small(request: pytest.FixtureRequest, tables: None) -> Sample:
    if request.param == "tally":  # a compiled `Collection` has only compiled subclasses
        register_tally()
    return Sample(request.param, SMALL)


@pytest.fixture(params=[SMALL, pytest.param(LARGE, marks=pytest.mark.long)])
def sample(request: pytest.FixtureRequest, small: Sample) -> Sample:
    return replace(small, count=request.param)


def empty_group() -> Group:
    group = Group()
    group.trailer = NEWEST
    return group


def digest(machine: KeyValueMachine) -> int:
    with closing(StateDigest(machine.databases, machine.timestamp_ms, 0, BUCKET_COUNT)) as frozen:
        return finish(frozen.compute())


def logged(words: list[bytes]) -> list[bytes]:
    return words if words[0] in DATA_COMMANDS else [b"|".join(words[:2]), *words[1:]]


def executed(commands: Iterator[Command] | list[Command]) -> Group:
    """Return a new group after the commands of a client."""
    group = empty_group()
    lines = [[w if isinstance(w, bytes) else str(w).encode() for w in each] for each in commands]
    assert not is_error(group.run(*map(permitted, map(logged, lines))))
    return group


def backup_of(machine: KeyValueMachine) -> list[bytes]:
    return [*machine.save_snapshot(machine.prepare_image())]


def only_entry(entries: Iterator[Any]) -> tuple[Entry, list[Any]]:
    ((entry, parts),) = [(each, [each.value, *each.more]) for each in entries]
    assert (entry.key, entry.expires_ms) == (b"k", 99_000_000)
    return entry, parts


# Conformance --------------------------------------------------------------------------------------


def test_every_type_has_a_sample() -> None:
    assert {title.split()[0] for title in WRITES} == {*TYPES, "tally"}


def test_compiled_code_accepts_the_plain_class_of_every_type() -> None:
    assert {each.plain for each in TYPES.values()} == {*get_args(Value)}


@pytest.mark.slow
def test_a_value_survives_a_restart_whether_it_is_idle_or_in_use(sample: Sample) -> None:
    group = sample.fill()
    for machine in (group.machine, group.follower):
        for level in {sample.type.level, FEATURE_LEVEL}:
            machine.feature_level = partial(int, level)
            restarted = KeyValueMachine()
            restarted.recover_from_snapshot([*machine.save_snapshot(machine.prepare_snapshot())])
            assert (restarted.hash(), digest(restarted)) == (machine.hash(), digest(group.machine))


@pytest.mark.slow
def test_a_write_changes_no_open_snapshot(sample: Sample) -> None:
    group, restarted = sample.fill(), KeyValueMachine()
    before, prepared = digest(group.machine), group.machine.prepare_snapshot()
    group.run(*sample.writes(sample.count))
    restarted.recover_from_snapshot([*group.machine.save_snapshot(prepared)])
    assert digest(restarted) == before != digest(group.machine)


def test_a_write_in_an_overlay_leaves_the_value_below_alone(sample: Sample) -> None:
    below, above = sample.fill(), empty_group()
    content = sample.content_in(below)
    clone, _ = AppliedState(below.machine.databases).clone(0, b"k", below.now_ms)
    assert clone is not None
    above.machine.databases.first.put(b"k", clone)
    above.run(*sample.writes(sample.count))
    assert sample.content_in(below) == content != sample.content_in(above)


@pytest.mark.slow
def test_a_value_migrates_with_the_writes_that_it_gets_meanwhile(sample: Sample) -> None:
    move = Move()
    move.source.trailer = move.target.trailer = NEWEST
    sample.fill(move.source)
    while move.source.machine.rest(0):
        pass
    move.begin()
    for number in (sample.count, sample.count + 1):
        move.round()
        move.source.run(*sample.writes(number))
    content = sample.content_in(move.source)
    move.finish()
    assert sample.content_in(move.target) == content


@pytest.mark.slow
def test_a_backup_is_counted_checked_and_restored(sample: Sample) -> None:
    group, counts = sample.fill(), SnapshotCounts()
    backup, content = backup_of(group.follower), sample.content_in(group)
    counts.take(backup)
    assert counts.by_type == {sample.type.name: 1}
    entry, parts = only_entry(snapshot_content(backup, 0))
    assert sample.content(*parts) == content
    assert refusal_of(replace(entry, more=iter(parts[1:])), 0) == ""
    rebuilt = executed(commands_of(b"k", iter(parts)))
    assert sample.content_in(rebuilt) == content
    assert rebuilt.run(logged([*sample.type.length_command.split(), b"k"])) == sum(
        map(sample.type.length, parts)
    )


@pytest.mark.slow
def test_an_exported_file_is_imported(sample: Sample) -> None:
    group, file = sample.fill(), io.BytesIO()
    writer = RdbWriter(file.write)
    for entry in snapshot_content(backup_of(group.machine), 0):
        assert isinstance(entry, Entry)
        writer.add(entry)
    writer.finish()
    entry, (value,) = only_entry(RdbFile(io.BytesIO(file.getvalue())).entries())
    imported = executed([whole_key(b"k", value, entry.expires_ms, replace=False)])
    assert digest(imported.machine) == digest(group.machine)


@pytest.mark.slow
def test_restore_reverses_dump_within_the_memory_that_the_leader_expects(sample: Sample) -> None:
    group = sample.fill()
    payload = group.run("DUMP k")
    restored = executed([[b"RESTORE", b"k", 99_000_000, payload, b"ABSTTL"]])
    assert digest(restored.machine) == digest(group.machine)
    assert restored.run("DUMP k") == payload
    assert restored.machine.used_bytes <= glance_at(payload).memory_bytes_max


@pytest.mark.slow
def test_the_digest_covers_each_write(small: Sample) -> None:
    group = small.fill()
    for write in small.writes(SMALL):
        before = digest(group.machine)
        group.run(write)
        assert before != digest(group.machine) == digest(group.follower)


def test_feeds_record_the_writes(small: Sample) -> None:
    for classes in ("A", small.type.event_class):
        group, definition = empty_group(), FeedDefinition(0, b"feed", b"k", classes).pack()
        group.run([b"RAFTER.FEEDCREATE", definition, b"7", b"0", b"1", initial_table(1).pack()])
        group.run(*small.writes(0))
        entries = group.run("XRANGE feed - +")
        events = [words[1] for _, words in entries if b"k" in words]
        assert len(events) == len(WRITES[small.title])
        assert {*events} <= {*small.type.events.split()}


@pytest.mark.slow
def test_generic_commands_know_the_type(small: Sample) -> None:
    group, name = small.fill(), small.type.name
    group.run("COPY k copy", "RENAME copy k")
    assert digest(group.machine) == digest(group.follower) == digest(small.fill().machine)
    assert group.run("TYPE k") == f"+{name}"
    assert group.run(f"SCAN 0 COUNT 10000 TYPE {name}")[1] == [b"k"]
    assert isinstance(group.run("OBJECT|ENCODING ENCODING k"), bytes)
    assert group.run("MEMORY|USAGE USAGE k") > 0


def test_commands_have_the_category_and_at_least_the_level_of_their_type(small: Sample) -> None:
    specs = [spec for spec in DATA_COMMANDS.values() if spec.group == small.type.group]
    assert DATA_COMMANDS[small.type.length_command.replace(b" ", b"|")] in specs
    assert small.type.category in all_categories()
    for spec in specs:
        assert spec.level >= small.type.level
        assert spec.categories or small.type.category in categories_of(spec)


# Formats ------------------------------------------------------------------------------------------

RELEASED_DIGESTS: dict[str, int] = {
    "string": 0x4BBDD3D5BABA3EDD,
    "hash": 0xB6EE7E9E84A6D77B,
    "hash with deadlines": 0x8C357888F12DE26D,
    "list": 0x9B0B9B0ECEF23794,
    "set": 0x3EE032A83010B983,
    "zset": 0xFF2B2AE234E6F40D,
    "stream": 0x934A06326ABABA90,
    "stream with groups": 0x7BEDA1B0A2F12AFD,
}  # fmt: skip


@pytest.mark.parametrize("title", RELEASED_DIGESTS)
def test_digests_are_those_of_the_release(title: str) -> None:
    assert digest(Sample(title, SMALL).fill().follower) == RELEASED_DIGESTS[title]


def test_codes_are_those_of_the_release() -> None:
    assert {code: type(make()).__name__ for code, make in KINDS.items() if code < ESCAPE} == {
        1: "HashValue", 2: "ListValue", 3: "SetValue", 4: "SortedSet", 5: "Stream",
        6: "ExpiringHash",
    }  # fmt: skip


@pytest.mark.interpreted
@pytest.mark.usefixtures("tables")
def test_a_page_has_a_high_code_after_the_escape() -> None:
    register_tally()
    group = empty_group()
    group.run("TADD k a 5")
    while group.machine.rest(0):
        pass
    table = group.machine.databases.first.table
    assert table.get_object(b"k") is None
    assert table.get(b"k") is not None
    assert table.pages.page[2:] == b"\x0e\x70\xcd\x1d\x01k\xc8\x92\xc4\x01a\x05"
    assert records.kinds_in(table.pages.page) == [200]


@pytest.mark.interpreted
@pytest.mark.usefixtures("tables")
def test_restore_needs_the_level_of_the_type_and_older_entries_still_refuse_it() -> None:
    register_tally()
    restore = permitted([b"RESTORE", b"k", b"0", Sample("tally", SMALL).fill().run("DUMP k")])
    assert DATA_COMMANDS[b"RESTORE"].needed_level(restore) == TALLY.level
    assert Group().run(restore) == "-ERR Bad data format"


@pytest.mark.parametrize("data", [b"", b"\x01\x90", b"\xc8\x90"])
def test_a_page_is_malformed_unless_a_registered_high_code_follows_the_escape(data: bytes) -> None:
    with pytest.raises(ValueError, match="malformed"):
        records.decode(records.encode(0, 0, b"k", ESCAPE, data, 0))


# Registration -------------------------------------------------------------------------------------


class Unfinished(Collection):
    def __len__(self) -> int:
        return 0


def test_a_record_cannot_leave_out_a_function() -> None:
    optional = [field.name for field in fields(DataType) if field.default is not MISSING]
    assert optional == ["may_be_empty", "dense_form"]


@pytest.mark.parametrize(
    ("changes", "fault"),
    [
        ({"dump": None}, "`dump` is empty"),
        ({"events": b""}, "`events` is empty"),
        ({"name": "list"}, "has its name"),
        ({"plain": bytes}, "its plain class"),
        ({"event_class": "q"}, "class of events"),
        ({"rdb_types": (4,)}, "RDB type 4 is not free"),
        ({"rdb_types": (7,)}, "RDB type 7 is not free"),
        ({"rdb_types": (250,)}, "RDB type 250 is not free"),
        ({"classes": {5: Tally}}, "code 5 or its class is not free"),
        ({"classes": {256: Tally}}, "code 256 or its class is not free"),
        ({"classes": {200: Unfinished}}, "does not implement `Collection.size_bytes`"),
        ({"level": 3}, "needs a feature level"),
        ({"level": FEATURE_LEVEL + 1}, "needs a feature level"),
    ],
)
@pytest.mark.usefixtures("tables")
def test_an_incomplete_or_colliding_record_is_refused(changes: dict[str, Any], fault: str) -> None:
    with pytest.raises(ValueError, match=fault):
        register(replace(TALLY, **changes))
    assert "tally" not in TYPES
