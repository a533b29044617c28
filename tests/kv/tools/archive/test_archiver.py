"""An archive is kept up to date whatever happens, and each of its moments comes back."""

from __future__ import annotations

import errno
import random
import threading
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.client.connection import RafterError, Unavailable
from rafter_kv.data.machine.steps import FINISH, HOLD, TOGETHER
from rafter_kv.tools.archive import archive_source
from rafter_kv.tools.archive.archive_check import ArchiveCheck, open_restore_point
from rafter_kv.tools.archive.archive_file import ArchiveWriter
from rafter_kv.tools.archive.archive_owner import ForeignArchive
from rafter_kv.tools.backup.backup_entries import snapshot_content
from rafter_kv.tools.backup.blocks import BackupError
from tests.kv.tools.archive.archives import HOUR_MS, archiving, names_of_marks, restored
from tests.kv.tools.cli.logged_cluster import (
    CHUNK_BYTES,
    PART_ENTRIES,
    LoggedCluster,
    opened,
)
from tests.support.waiting import DEADLINE_SECONDS

COMMANDS = (
    b"SET a{0} {1}", b"INCRBY n{0} {1}", b"SADD s{0} {1} x{1} y{1}", b"SPOP s{0}", b"SPOP s{0} 2",
    b"RPUSH l{0} {1}", b"LPOP l{0}", b"ZADD z{0} {1} m{1}", b"HSET h{0} f{1} v", b"DEL a{0} s{0}",
    b"PEXPIRE a{0} {1}", b"PEXPIRE s{0} 3", b"XADD t{0} * f {1}", b"@3 SET a{0} {1}", b"SWAPDB 0 3",
    b"EVAL return{{redis.call('SPOP',KEYS[1]),redis.call('INCR',KEYS[2])}} 2 s{0} n{0}",
    b"FLUSHDB", b"FLUSHALL",
)  # fmt: skip


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archive_source, "_PAUSE_SECONDS", 0.001)
    monkeypatch.setattr(archive_source, "PATIENCE_SECONDS", 0.2)


@pytest.mark.slow
def test_each_restore_point_has_the_keys_of_its_time(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    generator = random.Random(1)
    moments: dict[int, bytes] = {}
    for _ in range(12):
        for _ in range(generator.randrange(12)):
            text = generator.choice(COMMANDS).decode()
            line = text.format(generator.randrange(3), generator.randrange(1, 20)).encode()
            cluster.write(generator.randrange(1, 3), line)
        if generator.random() < 0.2:
            cluster.now_ms += HOUR_MS  # copies are due
        cluster.beside_mark = b"SADD s1 a b", b"SPOP s1"
        with archiving(cluster, tmp_path) as archiver:
            written = archiver.step()
        assert written is not None
        moments[written.moment_ms] = names_of_marks(cluster)[-1]
    assert len(opened(tmp_path).copies) > 1
    for moment_ms, name in moments.items():
        assert restored(tmp_path, moment_ms) == cluster.expected(name)
    assert restored(tmp_path) == cluster.expected(name)
    (stretch,) = ArchiveCheck(opened(tmp_path)).stretches()
    assert (stretch.moments, stretch.is_lost) == (len(moments), False)


@pytest.mark.slow
def test_a_transaction_that_commits_after_a_barrier_is_not_before_it(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
        group = cluster.groups[1]
        group.write(cluster.now_ms, [[TOGETHER], [HOLD, b"9", b"2", b"0", b"0"], [b"INCR", b"n"]])
        first = archiver.step()
        group.write(cluster.now_ms, [[TOGETHER], [FINISH, b"9", b"1"]])
        second = archiver.step()
    assert first is not None
    assert second is not None
    marks = names_of_marks(cluster)[-2:]
    assert cluster.expected(marks[0]) != cluster.expected(marks[1])
    for written, name in zip((first, second), marks, strict=True):
        assert restored(tmp_path, written.moment_ms) == cluster.expected(name)


@pytest.mark.slow
def test_nothing_is_written_while_nothing_changes(cluster: LoggedCluster, tmp_path: Path) -> None:
    with archiving(cluster, tmp_path) as archiver:
        assert archiver.step() is not None
        assert archiver.step() is None
        cluster.groups[1].write(cluster.now_ms, [[TOGETHER], [b"RAFTER.FORGET", b"7"]])
        assert archiver.step() is None, "the end of a transaction"
        cluster.write(1, b"SET a 1")
        assert archiver.step() is not None
        assert archiver.step() is None
        cluster.write(1, b"SET a 2")
        cluster.beside_mark = b"GET a", b"SET a 3"
        archiver.step()
        cluster.beside_mark = None
    with archiving(cluster, tmp_path) as archiver:
        assert archiver.step() is not None, "something was behind the mark in its entry"
        assert archiver.step() is None


@pytest.mark.slow
def test_early_log_compaction_triggers_new_full_copies(tmp_path: Path) -> None:
    told: list[str] = []
    with LoggedCluster(groups=5) as cluster, archiving(cluster, tmp_path, told) as archiver:
        archiver.step()
        for number in (2, 3, 4, 5):
            cluster.write(number, b"SET a 1", b"SADD s 1 2 3")
            cluster.write(number, b"SPOP s")
            cluster.groups[number].cut = cluster.groups[number].commit
            cluster.write(number, b"SPOP s")
        assert archiver.step() is not None
    assert len(told) == 1
    assert "log of group 2 was compacted" in told[0]
    assert len(opened(tmp_path).copies) == 2
    first, last = names_of_marks(cluster)[0], names_of_marks(cluster)[-1]
    assert restored(tmp_path) == cluster.expected(last)
    first_ms = next(iter(opened(tmp_path).chunks))
    assert restored(tmp_path, first_ms) == cluster.expected(first)


@pytest.mark.slow
def test_another_cluster_is_not_joined_to_the_one_before(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    cluster.write(1, b"SET a 1")
    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
    with LoggedCluster() as other:
        other.incarnation = "00000000000000bb"
        other.write(1, b"SET b 1")
        other.write(1, b"SET c 1")
        with archiving(other, tmp_path) as archiver, pytest.raises(ForeignArchive):
            archiver.step()
        with archiving(other, tmp_path, takes_over=True) as archiver:
            archiver.step()
        newest_ms = opened(tmp_path).newest_chunk_ms
        assert restored(tmp_path, newest_ms) == other.expected(names_of_marks(other)[-1])
    with pytest.raises(BackupError, match=r"restore points of 2 clusters .* choose one with --to"):
        restored(tmp_path)
    first_ms = next(iter(opened(tmp_path).chunks))
    assert restored(tmp_path, first_ms) == cluster.expected(names_of_marks(cluster)[0])


def test_a_cluster_that_is_replaced_within_a_step_gets_no_restore_point(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    execute = cluster.handlers[b"EXEC"]

    def replace(words: list[bytes]) -> bytes:
        cluster.incarnation = "00000000000000bb"
        return execute(words)

    cluster.handlers[b"EXEC"] = replace
    with archiving(cluster, tmp_path) as archiver, pytest.raises(Unavailable, match="has replaced"):
        archiver.step()
    assert not opened(tmp_path).chunks


def test_a_cluster_that_continued_from_an_older_log_is_detected(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    with archiving(cluster, tmp_path) as archiver:
        cluster.write(1, b"SET a 1")
        archiver.step()
        group = cluster.groups[1]
        # As after `rafterd recover`: entries that were archived are lost, others in their place.
        group.term = 2
        group.entries = [(1, b""), (2, b"")]
        archiver.step()
        cluster.write(1, b"SET b 1")
        archiver.step()
    assert restored(tmp_path) == cluster.expected(names_of_marks(cluster)[-1])


@pytest.mark.slow
def test_interrupted_copies_are_resumed(
    cluster: LoggedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.write(1, b"SET a 1")
    cluster.write(2, b"SET b " + b"1" * CHUNK_BYTES)
    refusal = cluster.handlers[b"RAFTER.SNAPSHOTPART"]
    cluster.handlers[b"RAFTER.SNAPSHOTPART"] = lambda words: (
        refusal(words) if words[0] == b"1" or words[3] != b"1" else b"-TRYAGAIN no\r\n"
    )
    with archiving(cluster, tmp_path) as archiver, pytest.raises(Unavailable):
        archiver.step()
    assert [len(groups) for groups in opened(tmp_path).copies.values()] == [1]
    cluster.handlers[b"RAFTER.SNAPSHOTPART"] = refusal
    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
    assert [len(groups) for groups in opened(tmp_path).copies.values()] == [2]
    assert restored(tmp_path) == cluster.expected(names_of_marks(cluster)[-1])


@pytest.mark.slow
def test_a_full_copy_is_restorable_although_the_log_is_compacted_during_its_download(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    read = cluster.handlers[b"RAFTER.SNAPSHOTPART"]

    def read_slowly(words: list[bytes]) -> bytes:
        if int(words[3]) > 0:
            for number, group in cluster.groups.items():
                cluster.write(number, b"INCR n")
                group.cut = group.commit
        return read(words)

    cluster.handlers[b"RAFTER.SNAPSHOTPART"] = read_slowly
    for number in cluster.groups:
        cluster.write(number, b"SET a " + b"1" * CHUNK_BYTES)
    with archiving(cluster, tmp_path) as archiver:
        for count in (1, 2, 3):
            assert archiver.step() is not None
            assert [*map(len, opened(tmp_path).points().values())] == [1] * count
            assert restored(tmp_path) == cluster.expected(names_of_marks(cluster)[-1])


def test_of_an_interrupted_copy_only_groups_without_their_log_are_copied_again(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
    folder = opened(tmp_path)
    (tmp_path / folder.chunks[folder.newest_chunk_ms]).unlink()
    cluster.write(2, b"SET b 1")
    cluster.groups[2].cut = cluster.groups[2].commit
    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
    assert opened(tmp_path).copies == folder.copies
    assert [len(group.snapshots) for group in cluster.groups.values()] == [1, 2]
    assert restored(tmp_path) == cluster.expected(names_of_marks(cluster)[-1])


@pytest.mark.slow
@pytest.mark.parametrize("is_piece", [False, True])
def test_damage_at_the_end_of_an_archive_triggers_new_full_copies(
    cluster: LoggedCluster, tmp_path: Path, is_piece: bool
) -> None:
    cluster.write(1, b"SET a 1")
    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
    folder = opened(tmp_path)
    name = folder.chunks[folder.newest_chunk_ms]
    if not is_piece:
        (tmp_path / name).unlink()
        name = folder.copies[folder.newest_copies_ms][1]
    (tmp_path / name).write_bytes((tmp_path / name).read_bytes()[:20])
    told: list[str] = []
    with archiving(cluster, tmp_path, told) as archiver:
        archiver.step()
    assert len(told) == 1
    assert told[0].startswith(name)
    assert restored(tmp_path) == cluster.expected(names_of_marks(cluster)[-1])


def test_a_change_of_leader_is_waited_for(cluster: LoggedCluster, tmp_path: Path) -> None:
    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
        cluster.write(1, b"SET a 1")
        cluster.refusals = [b"-TRYAGAIN this node does not lead group 1\r\n"] * 3
        assert archiver.step() is not None


@pytest.mark.slow
@pytest.mark.parametrize("is_status_stale", [False, True])
def test_every_restore_point_during_migrations_has_each_key_once(
    tmp_path: Path, is_status_stale: bool
) -> None:
    keys = [b"key%02d" % number for number in range(30)]
    low, high = range(8192), range(8192, 16384)
    points: dict[int, bytes] = {}
    with LoggedCluster(groups=1) as cluster:
        cluster.put(keys, b"first")
        # The owners: 1 and 3, 2 and 3, 1 and 2, 2.
        for slots, target, copies in ((high, 3, 1), (low, 2, 1), (high, 1, 2), (high, 2, 3)):
            cluster.stale_table = cluster.table if is_status_stale else None
            for phase in cluster.migrate(slots, target):
                if (copies, phase) == (3, "copying"):
                    cluster.now_ms += HOUR_MS  # a full copy with hidden keys
                value = b"%d" % len(points)
                cluster.put(keys, value)
                with archiving(cluster, tmp_path) as archiver:
                    written = archiver.step()
                assert written is not None
                points[written.moment_ms] = value
            assert len(opened(tmp_path).copies) == copies
        cluster.stale_table = None
        with archiving(cluster, tmp_path) as archiver:
            assert archiver.step() is None
    for point_ms, value in points.items():
        with open_restore_point(opened(tmp_path), point_ms) as point:
            found = [each for image in point.groups() for each in snapshot_content(image.chunks, 0)]
        pairs = [(each.key, each.value) for each in found if not isinstance(each, list)]
        assert sorted(pairs) == [(key, value) for key in keys]
    folder = opened(tmp_path)
    assert [each.moments for each in ArchiveCheck(folder).stretches()] == [12]
    (tmp_path / next(iter(folder.copies.values()))[2]).unlink()
    stretches = [
        (each.moments, each.is_lost) for each in ArchiveCheck(opened(tmp_path)).stretches()
    ]
    assert stretches == [(4, False), (3, True), (5, False)]


@pytest.mark.slow
def test_each_restore_point_has_its_users_and_only_changes_take_space(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    moments: dict[int, list[bytes]] = {}

    def step() -> None:
        with archiving(cluster, tmp_path) as archiver:
            written = archiver.step()
        assert written is not None
        moments[written.moment_ms] = cluster.users

    step()
    cluster.users = [b"user alice on"]
    step()
    cluster.write(1, b"SET a 1")
    step()
    cluster.now_ms += 2 * HOUR_MS
    step()
    cluster.users = []
    step()
    for moment_ms, users in moments.items():
        with open_restore_point(opened(tmp_path), moment_ms) as moment:
            assert moment.users == users
    assert sum(b"alice" in path.read_bytes() for path in tmp_path.glob("*.log")) == 2


def test_without_the_right_to_list_users_nothing_is_archived_unless_they_are_left_out(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
        cluster.handlers[b"ACL"] = lambda _: b"-NOPERM no\r\n"
        with pytest.raises(RafterError, match=r"\+acl\|list.*--without-users"):
            archiver.step()
    with archiving(cluster, tmp_path, omits_users=True) as archiver:
        assert archiver.step() is not None
        assert archiver.step() is None
    with open_restore_point(opened(tmp_path), None) as moment:
        assert moment.users is None


def test_the_next_part_is_fetched_while_one_is_stored(
    cluster: LoggedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    add, read, requests = ArchiveWriter.add, cluster.handlers[b"RAFTER.LOGPART"], threading.Event()

    def notice(arguments: list[bytes]) -> Any:
        if int(arguments[2]) >= start + PART_ENTRIES:
            requests.set()
        return read(arguments)

    def add_late(writer: ArchiveWriter, chunk: bytes) -> None:
        assert requests.wait(DEADLINE_SECONDS)
        add(writer, chunk)

    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
        start = archiver.positions[1]
        for _ in range(2 * PART_ENTRIES):
            cluster.write(1, b"INCR n")
        cluster.handlers[b"RAFTER.LOGPART"] = notice
        monkeypatch.setattr(ArchiveWriter, "add", add_late)
        archiver.step()
    assert restored(tmp_path) == cluster.expected(names_of_marks(cluster)[-1])


def test_a_failure_to_store_the_last_part_leaves_no_file(
    cluster: LoggedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "no space")

    with archiving(cluster, tmp_path) as archiver:
        archiver.step()
        files = {*tmp_path.iterdir()}
        cluster.write(1, b"INCR n")
        monkeypatch.setattr(ArchiveWriter, "add", fail)
        with pytest.raises(OSError, match="no space"):
            archiver.step()
    assert {*tmp_path.iterdir()} == files
