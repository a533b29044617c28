"""Every registered kind of group state goes through everything that stores, sends or compares it.

A new kind needs only its entry in SAMPLES. RULES, which only tests have, shows that a record and
commands are all that a kind consists of.
"""

import io
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import MISSING, dataclass, fields, replace
from pathlib import Path
from typing import Any

import msgpack
import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_core.sessions.batch import PayloadError, pack_commands
from rafter_core.sessions.served_machine import SnapshotError
from rafter_core.slices import finish
from rafter_kv.client.client import Client
from rafter_kv.client.connection import ServerError
from rafter_kv.data.machine.effects import KEEP_SCRIPT, SET_LIBRARY, pack_effects
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.slot_transfer.commands import COPY, SWEEP
from rafter_kv.data.slot_transfer.sent_state import Handover, last_records, records_ahead
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.digest import StateDigest
from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.data.state.kinds.registry import STATE_KINDS, register
from rafter_kv.data.state.kinds.state_kind import StateKind
from rafter_kv.data.state.scripts import script_name
from rafter_kv.data.state.snapshots import read_frames
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.slot_table import initial_table
from rafter_kv.tools.archive.archive_check import open_restore_point
from rafter_kv.tools.backup.backup_entries import Fingerprint, SnapshotCounts
from rafter_kv.tools.backup.backup_file import BackupReader, BackupWriter, Header, Totals
from rafter_kv.tools.cli.restore import Restoring, Source
from rafterd.recovery.slot_plan import SlotPlan
from tests.daemon.recovery.migrated_logs import FOUNDING, applied, holding, logs_of
from tests.kv.data.slot_transfer.kit import HALF, Group, Move
from tests.kv.data.state.kinds.kit import RULES, knowing_rules
from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.archive.archives import archiving
from tests.kv.tools.backup.backups import ClusterServer
from tests.kv.tools.cli.kit import run
from tests.kv.tools.cli.logged_cluster import LoggedCluster, opened


@pytest.fixture
def rules() -> Iterator[None]:
    with knowing_rules():
        yield


# Samples ------------------------------------------------------------------------------------------


@dataclass
class Sample:
    name: str
    write: Callable[[bytes], list[bytes]]
    """The logged command that adds something with a given name to group 1."""
    restored: tuple[int, bytes]
    """The database, and the start of the command, with which a restore brings back `one`."""
    also_missing: tuple[str, ...] = ()
    """What a comparison reports about the other kinds that `write` needs."""

    @property
    def kind(self) -> StateKind:
        return STATE_KINDS[self.name]

    def names(self, machine: KeyValueMachine) -> set[bytes]:
        return {*self.kind.names(machine.databases)}

    def fill(self, group: Group | None = None) -> Group:
        group = group or Group()
        group.run(self.write(b"one"), self.write(b"two"))
        assert len(self.names(group.machine)) == 2
        return group


def effect(*command: bytes) -> list[bytes]:
    return pack_effects(1, None, 1, [pack_commands([[*command]])])


def feed(name: bytes) -> list[bytes]:
    definition, table = FeedDefinition(3, name).pack(), initial_table(1).pack()
    return [b"RAFTER.FEEDCREATE", definition, b"%d" % sum(name), b"0", b"1", table]


def index(name: bytes) -> list[bytes]:
    return [b"@3", b"FT.CREATE", name, b"SCHEMA", b"t", b"TAG"]


def alias(name: bytes) -> list[bytes]:
    commands = [index(b"i"), [b"@3", b"FT.ALIASADD", name, b"i"]]
    return pack_effects(1, None, 1, [pack_commands(commands)])


SAMPLES = [
    Sample("feeds", feed, (3, b"RAFTER.FEED CREATE one MATCH *")),
    Sample("scripts", lambda n: effect(KEEP_SCRIPT, script_name(n), n), (0, b"SCRIPT LOAD one")),
    Sample("libraries", lambda n: effect(SET_LIBRARY, n, n), (0, b"FUNCTION LOAD REPLACE one")),
    Sample("indexes", index, (3, b"FT.CREATE one SCHEMA t TAG")),
    Sample("aliases", alias, (3, b"FT.ALIASUPDATE one i"), ("1 indexes are missing",)),
    Sample("rules", lambda n: [b"@3", b"RULE", n, b"a", b"b"], (3, b"RULE one a b")),
]
UNDIGESTED = ("feeds", "scripts")
"""Released levels leave these out of the digest."""
CACHES = ("scripts",)
"""A new group need not get these."""
RULE = SAMPLES[-1]


@pytest.fixture(params=SAMPLES, ids=lambda sample: sample.name)
def sample(request: pytest.FixtureRequest, rules: None) -> Sample:
    found: Sample = request.param
    return found


def digest(machine: KeyValueMachine) -> int:
    with closing(StateDigest(machine.databases, machine.timestamp_ms, 0, BUCKET_COUNT)) as frozen:
        return finish(frozen.compute())


def image_of(machine: KeyValueMachine) -> bytes:
    return b"".join(machine.save_snapshot(machine.prepare_image()))


def backup_of(*groups: Group) -> io.BytesIO:
    file = io.BytesIO()
    writer = BackupWriter(file, Header(1, len(groups), "0.5.0"))
    for number, group in enumerate(groups, 1):
        writer.begin_group(number, 0)
        writer.add(image_of(group.machine))
    writer.finish(Totals(0))
    file.seek(0)
    return file


class Target(RespServer):
    """An empty cluster, which records the database and the text of each change."""

    def __init__(self) -> None:
        super().__init__()
        self.handlers |= {
            b"DBSIZE": lambda _: b":0\r\n",
            b"TIME": lambda _: encode([b"1", b"0"], resp3=True),
            b"RAFTER.FEED": lambda words: b"*0\r\n" if words == [b"LIST"] else b"+OK\r\n",
        }

    def _reply(self, command: list[bytes]) -> bytes:
        is_known = command[0] in (*self.handlers, b"HELLO", b"INFO")
        return super()._reply(command) if is_known else b"+OK\r\n"

    def changes(self) -> list[tuple[int, bytes]]:
        database, found = 0, []
        for name, *words in self.commands:
            if name in (b"HELLO", b"SELECT"):
                database = int(words[0]) if name == b"SELECT" else 0
            elif name not in (b"DBSIZE", b"INFO", b"TIME") and words != [b"LIST"]:
                found.append((database, b" ".join([name, *words])))
        return found

    def restore(self, source: Source) -> None:
        def connect(database: int) -> Client:
            return Client([self.endpoint], database=database)

        Restoring(connect, False, source, None).run(lambda *_: None)

    def count(self, database: int, start: bytes) -> int:
        return sum(at == database and text.startswith(start) for at, text in self.changes())


@pytest.fixture
def target() -> Iterator[Target]:
    with Target() as running:
        yield running


# Conformance --------------------------------------------------------------------------------------


@pytest.mark.usefixtures("rules")
def test_every_kind_has_a_sample() -> None:
    assert {sample.name for sample in SAMPLES} == {*STATE_KINDS}


def test_an_unused_kind_is_absent_from_snapshots_and_digests(sample: Sample) -> None:
    assert [*sample.kind.save(Databases()), *sample.kind.digest(Databases())] == []


def test_a_restart_has_the_state_of_the_time_of_its_snapshot(sample: Sample) -> None:
    group, restarted = sample.fill(), KeyValueMachine()
    machine = group.machine
    before = sample.names(machine), machine.hash(), digest(machine)
    prepared = machine.prepare_snapshot()
    group.run(sample.write(b"three"))
    restarted.recover_from_snapshot([*machine.save_snapshot(prepared)])
    assert (sample.names(restarted), restarted.hash(), digest(restarted)) == before


def test_replicas_notice_a_difference(sample: Sample) -> None:
    group, other = sample.fill(), Group()
    other.run(sample.write(b"one"), sample.write(b"six"))
    assert other.machine.hash() != group.machine.hash() == group.follower.hash()
    assert digest(group.machine) == digest(group.follower)
    assert (digest(other.machine) == digest(group.machine)) == (sample.name in UNDIGESTED)


@pytest.mark.slow
@pytest.mark.parametrize("slots", [HALF, range(16384)], ids=["some slots", "all slots"])
def test_a_new_group_gets_it_and_an_emptied_one_drops_it(sample: Sample, slots: range) -> None:
    move, is_emptied = Move(slots), slots is not HALF
    sample.fill(move.source)
    move.begin()
    move.round()
    move.source.run(sample.write(b"three"))
    names = sample.names(move.source.machine)
    move.hand_over()
    move.end()
    is_sent = is_emptied or sample.name not in CACHES
    assert sample.names(move.target.follower) == (names if is_sent else set())
    assert sample.names(move.source.follower) == (set() if is_emptied else names)


@pytest.mark.slow
def test_an_aborted_migration_leaves_nothing_that_outlasts_the_next(sample: Sample) -> None:
    move = Move(HALF)
    move.begin()
    stale = last_records(sample.fill().machine.databases, Handover(FEATURE_LEVEL, True))
    assert move.target.migrate(COPY, 0, 0, b"".join(stale)) == []
    move.target.restart_follower()
    move.export.close()
    move.source.migrate(SWEEP)
    move.begin()
    move.finish()
    assert sample.names(move.target.follower) == set()


@pytest.mark.slow
def test_a_recovery_gives_it_to_a_group_that_begins_empty(sample: Sample) -> None:
    with LoggedCluster(groups=1) as cluster:
        cluster.step(1, sample.write(b"one"), sample.write(b"two"), sample.write(b"three"))
        [*cluster.migrate(range(8192, 16384), 2)]
    log = logs_of(cluster)[1]
    plan = SlotPlan({1: holding(1, log)}, FOUNDING, 1)
    kept, new = (
        applied([*own, *(payload for _, payload in plan.proposals(group))])
        for group, own in ((1, log), (2, ()))
    )
    assert len(sample.names(kept)) == 3
    assert sample.names(new) == (set() if sample.name in CACHES else sample.names(kept))
    homes = [each.stream for at in (kept, new) for each in at.databases.feeds.feeds if each.is_home]
    assert len(homes) == len(new.databases.feeds.feeds)


@pytest.mark.slow
def test_a_backup_is_counted_compared_and_restored(sample: Sample, target: Target) -> None:
    group, counts = sample.fill(), SnapshotCounts()
    counts.take([image_of(group.machine)])
    assert counts.state[sample.name] == sample.names(group.machine)
    whole, empty = (
        Fingerprint().read(BackupReader(backup_of(each)).groups(), 0, ())
        for each in (group, Group())
    )
    assert [*whole.differences(whole)] == []
    assert [*whole.differences(empty)] == [*sample.also_missing, f"2 {sample.name} are missing"]
    target.restore(BackupReader(backup_of(group)))
    assert target.count(*sample.restored) == 1


@pytest.mark.slow
@pytest.mark.parametrize("order", [(b"one", b"two"), (b"two", b"one")], ids=["in copy", "in log"])
def test_an_archive_restores_it_to_a_point_in_time(
    sample: Sample, target: Target, tmp_path: Path, order: tuple[bytes, bytes]
) -> None:
    moments = []
    with LoggedCluster(groups=1) as cluster, archiving(cluster, tmp_path) as archiver:
        for name in (*order, b"later"):
            cluster.step(1, sample.write(name))
            written = archiver.step()
            assert written is not None
            moments.append(written.moment_ms)
    with open_restore_point(opened(tmp_path), moments[1]) as point:
        target.restore(point)
    assert target.count(*sample.restored) == 1
    assert not any(b"later" in text for _, text in target.changes())


# Definitions --------------------------------------------------------------------------------------


@pytest.mark.usefixtures("rules")
def test_definitions_move_with_their_database_and_end_with_a_flush() -> None:
    group = RULE.fill()
    group.run("RULE zero x", "@5 RULE five y")
    before = digest(group.machine)
    group.run("SWAPDB 0 3")
    group.restart_follower()
    assert RULE.names(group.follower) == {b"0 one", b"0 two", b"3 zero", b"5 five"}
    assert digest(group.follower) != before
    group.run("FLUSHDB")
    assert RULE.names(group.follower) == {b"3 zero", b"5 five"}
    group.run("FLUSHALL")
    assert RULE.names(group.follower) == set()


@pytest.mark.usefixtures("rules")
def test_definitions_precede_the_keys_of_a_new_group() -> None:
    move = Move(HALF)
    databases = RULE.fill(move.source).machine.databases
    move.begin()
    assert [*records_ahead(databases, Handover(FEATURE_LEVEL, is_target_new=False))] == []
    ahead = b"".join(records_ahead(databases, Handover(FEATURE_LEVEL, is_target_new=True)))
    move.target.migrate(COPY, 0, 0, ahead)
    assert RULE.names(move.target.machine) == {b"3 one", b"3 two"}


@pytest.mark.usefixtures("rules")
def test_a_kind_is_not_sent_below_its_level_unless_it_is_in_use() -> None:
    older = Handover(FEATURE_LEVEL - 1, is_target_new=True)
    for group, is_sent in ((Group(), False), (RULE.fill(), True)):
        records = last_records(group.machine.databases, older)
        assert (RULES.kind.record in [msgpack.unpackb(each)[0] for each in records]) == is_sent


@pytest.mark.usefixtures("rules")
def test_a_restore_creates_each_definition_once_and_keeps_an_existing_one(target: Target) -> None:
    backup = backup_of(RULE.fill(), RULE.fill()).getvalue()
    target.handlers[b"RULE"] = lambda _: b"-ERR Rule exists already\r\n"
    target.restore(BackupReader(io.BytesIO(backup)))
    assert target.changes() == [(3, b"RULE one a b"), (3, b"RULE two a b")]
    target.handlers[b"RULE"] = lambda _: b"-ERR Too many rules\r\n"
    with pytest.raises(ServerError, match="Too many rules"):
        target.restore(BackupReader(io.BytesIO(backup)))


# Unknown kinds ------------------------------------------------------------------------------------


def newer_group() -> Group:
    """Return a group with a script, a key and rules. Call it while those are known."""
    group = RULE.fill(SAMPLES[1].fill())
    group.run("SET key value")
    return group


def test_a_snapshot_with_an_unknown_kind_is_refused_whole() -> None:
    with knowing_rules():
        image = image_of(newer_group().machine)
    machine = KeyValueMachine()
    with pytest.raises(SnapshotError, match="unknown kind 200, which needs a newer version"):
        machine.recover_from_snapshot([image])
    assert machine.hash() == KeyValueMachine().hash()


def test_a_replica_stops_at_an_unknown_record_or_effect() -> None:
    move = Move()
    move.begin()
    with pytest.raises(PayloadError, match="a record 200, unknown to this version"):
        move.target.migrate(COPY, 0, 0, msgpack.packb([200, 0, b"key", None]))
    with pytest.raises(PayloadError, match="b'RULE', unknown to this version"):
        Group().run(effect(*RULE.write(b"one")))


@pytest.mark.slow
def test_a_backup_with_an_unknown_kind_is_neither_verified_nor_restored(
    target: Target, tmp_path: Path
) -> None:
    path, plain = tmp_path / "backup", Group()
    plain.run("SET other value")
    with knowing_rules():
        path.write_bytes(backup_of(plain, newer_group()).getvalue())
        piped = backup_of(newer_group(), plain).getvalue()
    for arguments in (("restore", str(path)), ("restore", "-"), ("backup", "verify", str(path))):
        done = run(target, *arguments, stdin=piped)
        assert done.returncode == 1
        assert b"a kind that this version does not know (frame 200): use a" in done.stderr
    assert target.changes() == []


@pytest.mark.slow
def test_an_unknown_kind_is_backed_up_all_the_same(tmp_path: Path) -> None:
    with knowing_rules():
        image = image_of(newer_group().machine)
    with ClusterServer({1: image}) as server:
        done = run(server, "backup", "-")
    assert done.returncode == 0
    assert b"only a newer rafter-cli can verify or restore" in done.stderr
    groups = BackupReader(io.BytesIO(done.stdout)).groups()
    assert [b"".join(each.chunks) for each in groups] == [image]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_in_copy", "error"), [(True, b"does not know (frame 200)"), (False, b"b'RULE', unknown")]
)
def test_an_archive_with_an_unknown_kind_is_not_restored(
    target: Target, tmp_path: Path, is_in_copy: bool, error: bytes
) -> None:
    with knowing_rules(), LoggedCluster() as cluster, archiving(cluster, tmp_path) as archiver:
        cluster.write(1, b"SET key value")
        if not is_in_copy:
            archiver.step()
        for group in (2,) if is_in_copy else (1, 2):
            cluster.step(group, RULE.write(b"one"))
        archiver.step()
    done = run(target, "restore", str(tmp_path))
    assert done.returncode == 1
    assert error in done.stderr
    assert target.changes() == []


# Formats and registration -------------------------------------------------------------------------


def test_frames_records_and_digests_are_those_of_the_release() -> None:
    group = Group()
    for each in SAMPLES[:3]:
        group.run(each.write(b"one"))
    packed, table = FeedDefinition(3, b"one").pack(), initial_table(1).pack()
    head = [1, packed, 322, True, 0, "0x0", 1_000_000, []]
    assert [*read_frames([image_of(group.machine)])][1:-1] == [
        [16, [0, 1, table, 1_000_000 << 18, 1]], [16, head], [9, [b"one"]], [10, [b"one", b"one"]],
    ]  # fmt: skip
    records = last_records(group.machine.databases, Handover(4, True, is_source_emptied=True))
    assert [*map(msgpack.unpackb, records)] == [[9, head], [6, b"one"], [7, {b"one": b"one"}]]
    assert (digest(group.machine), group.machine.hash()) == (
        11745478912840131778,
        10895613541870493644,
    )


def test_a_record_cannot_leave_out_a_step() -> None:
    optional = [field.name for field in fields(StateKind) if field.default is not MISSING]
    assert optional == [
        "exists_errors",
        "conflict",
        "abandon",
        "follow_table",
        "checksum",
        "in_backup",
    ]


@pytest.mark.parametrize(
    ("changes", "fault"),
    [
        ({"name": "feeds"}, "another kind has its name"),
        ({"frame": 16}, "another kind has its name, frame or record"),
        ({"record": 7}, "another kind has its name, frame or record"),
        ({"frame": 13}, "at least 32"),
        ({"record": 8}, "at least 32"),
        ({"level": FEATURE_LEVEL + 1}, "supports feature levels up to"),
    ],
)
def test_a_colliding_record_is_refused(changes: dict[str, Any], fault: str) -> None:
    with pytest.raises(ValueError, match=fault):
        register(replace(RULES.kind, **changes))
    assert "rules" not in STATE_KINDS
