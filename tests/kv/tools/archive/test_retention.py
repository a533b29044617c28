"""Retention removes only old files of the cluster that was just backed up."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from rafter_kv.tools.archive.archive_check import ArchiveCheck
from rafter_kv.tools.archive.archive_folder import copy_name
from rafter_kv.tools.archive.retention import (
    dated_backups,
    dated_name,
    prune_archive,
    prune_backups,
    unused_name,
)
from rafter_kv.tools.backup.file_store import FileStore, LocalFolder
from tests.kv.tools.archive.archives import HOUR_MS, archiving, names_of_marks, restored
from tests.kv.tools.backup.backups import put_backup
from tests.kv.tools.cli.logged_cluster import LoggedCluster, opened

DAY_MS = 24 * HOUR_MS


def archive_hourly(cluster: LoggedCluster, directory: Path, hours: int) -> None:
    with archiving(cluster, directory) as archiver:
        for _ in range(hours):
            cluster.now_ms += HOUR_MS
            cluster.write(1, b"RPUSH a 1")
            archiver.step()


def test_backups_of_other_and_unknown_clusters_stay(tmp_path: Path) -> None:
    store = LocalFolder(str(tmp_path))
    nodes = ("", "x", "ab", "bc", "x", "cd", "cd")  # a and b were replaced by c and d
    names = [put_backup(store, dated_name(day * DAY_MS), *each) for day, each in enumerate(nodes)]
    running = tmp_path / f"{dated_name(6 * DAY_MS - 1)}.partial"
    running.touch()
    assert prune_backups(store, 2, names[6], 6 * DAY_MS, "cd")
    assert {*os.listdir(tmp_path)} == {*names[:2], *names[4:], running.name}
    assert unused_name(store, 6 * DAY_MS - 1) == dated_name(6 * DAY_MS + 1000)


def test_the_new_backup_stays_although_the_clock_was_set_back(tmp_path: Path) -> None:
    store = LocalFolder(str(tmp_path))
    new, _ = (put_backup(store, dated_name(day * DAY_MS), "a") for day in (1, 2))
    assert prune_backups(store, 1, new, DAY_MS, "a")
    assert os.listdir(tmp_path) == [new]


@pytest.mark.parametrize("denied", ["unfinished", "names", "remove"])
def test_a_missing_permission_is_a_failure_only_if_old_backups_stay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], denied: str
) -> None:
    def deny(*_: object) -> None:
        raise OSError(errno.EACCES, "access denied")

    store = LocalFolder(str(tmp_path))
    _, new = (put_backup(store, dated_name(day * DAY_MS), "a") for day in (1, 2))
    monkeypatch.setattr(store, denied, deny)
    is_done = prune_backups(store, 1, new, 2 * DAY_MS, "a")
    assert is_done == (os.listdir(tmp_path) == [new]) == (denied == "unfinished")
    assert "access denied" in capsys.readouterr().err


@pytest.mark.parametrize("denied", ["read", "remove"])
def test_retries_after_trouble_with_one_old_backup_erase_no_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], denied: str
) -> None:
    store = LocalFolder(str(tmp_path))
    days = [put_backup(store, dated_name(day * DAY_MS), "a") for day in range(7)]
    allowed = getattr(store, denied)

    def deny_oldest(name: str) -> object:
        if name == days[0]:
            raise OSError(errno.EACCES, "access denied")
        return allowed(name)

    def back_up(moment_ms: int) -> bool:
        return prune_backups(
            store, 7, put_backup(store, dated_name(moment_ms), "a"), moment_ms, "a"
        )

    with monkeypatch.context() as patch:
        patch.setattr(store, denied, deny_oldest)
        # As the unit does: up to five attempts.
        assert any(back_up(7 * DAY_MS + 600_000 * at) for at in range(5)) == (denied == "read")
    assert "access denied" in capsys.readouterr().err
    assert {*days} < {*os.listdir(tmp_path)}
    assert back_up(8 * DAY_MS)
    assert {*days[2:]} < {*os.listdir(tmp_path)}
    assert all(back_up(day * DAY_MS) for day in range(9, 15))
    assert sorted(os.listdir(tmp_path)) == [dated_name(day * DAY_MS) for day in range(8, 15)]


@pytest.mark.slow
def test_the_archive_of_a_lost_cluster_outlives_the_retention_of_its_successor(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    archive_hourly(cluster, tmp_path, 2)
    lost = {*os.listdir(tmp_path)}
    with LoggedCluster() as other:
        other.incarnation, other.now_ms = "00000000000000bb", cluster.now_ms
        with archiving(other, tmp_path, takes_over=True) as archiver:
            archiver.step()
        archive_hourly(other, tmp_path, 2)
    prune_archive(opened(tmp_path), 1, 0)
    assert lost < {*os.listdir(tmp_path)}
    assert [*map(len, opened(tmp_path).clusters())] == [2, 1]
    assert restored(tmp_path, cluster.now_ms) == cluster.expected(names_of_marks(cluster)[-1])


@pytest.mark.slow
def test_full_copies_forced_by_write_bursts_push_out_no_recent_restore_point(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    archive_hourly(cluster, tmp_path, 4)
    with archiving(cluster, tmp_path) as archiver:
        for _ in range(3):
            cluster.write(1, b"RPUSH a 1")
            cluster.groups[1].cut = cluster.groups[1].commit
            archiver.step()
    points = [*opened(tmp_path).chunks]
    assert len(opened(tmp_path).copies) == 7
    prune_archive(opened(tmp_path), 2, 2 * HOUR_MS)
    assert [*opened(tmp_path).chunks] == points[1:]
    assert not any(each.is_lost for each in ArchiveCheck(opened(tmp_path)).stretches())


@pytest.mark.slow
def test_copies_without_a_restore_point_do_not_count(
    cluster: LoggedCluster, tmp_path: Path
) -> None:
    archive_hourly(cluster, tmp_path, 4)
    folder = opened(tmp_path)
    (tmp_path / [*folder.chunks.values()][2]).unlink()
    (tmp_path / copy_name(next(iter(folder.copies)), 1)).write_bytes(b"damaged")
    prune_archive(opened(tmp_path), 2, 0)
    assert [*opened(tmp_path).copies] == [*folder.copies][1:]


@pytest.mark.slow
@pytest.mark.parametrize("hours", [1, 24])
def test_a_backup_that_cannot_be_removed_stops_neither_retention_nor_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hours: int
) -> None:
    store = LocalFolder(str(tmp_path))
    stuck = put_backup(store, dated_name(0), "a")
    deny_removal(monkeypatch, store, stuck)
    scheduled = [number * hours * HOUR_MS for number in range(1, 9)]
    for start_ms in scheduled:
        for moment_ms in range(start_ms, start_ms + 5 * 600_000, 600_000):
            name = put_backup(store, dated_name(moment_ms), "a")
            if prune_backups(store, 3, name, moment_ms, "a"):
                break
    kept = [*dated_backups(store)]
    assert len(kept) <= 2 * 3 + 1
    assert len(os.listdir(tmp_path)) < 2 * len(kept)
    assert {*(scheduled[-3:] if hours == 24 else scheduled[:3]), moment_ms} < {*kept}


@pytest.mark.slow
def test_a_restore_point_that_cannot_be_removed_keeps_only_its_own_full_copy(
    cluster: LoggedCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive_hourly(cluster, tmp_path, 4)
    folder = opened(tmp_path)
    copies = [*folder.copies]
    deny_removal(monkeypatch, folder.store, [*folder.chunks.values()][2])
    with pytest.raises(PermissionError):
        prune_archive(folder, 1, 0)
    assert [*opened(tmp_path).copies] == copies[2:]


def deny_removal(monkeypatch: pytest.MonkeyPatch, store: FileStore, denied: str) -> None:
    remove = store.remove

    def guarded(name: str) -> None:
        if name == denied:
            raise OSError(errno.EACCES, "access denied")
        remove(name)

    monkeypatch.setattr(store, "remove", guarded)
