"""Archivers that share a folder, with the real lease and real files."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO

import msgpack
import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.client.connection import RafterError, ServerError, Unavailable
from rafter_kv.tools.archive import archive_lease
from rafter_kv.tools.archive.archive_folder import NAME_FILE
from rafter_kv.tools.archive.archive_lease import NotHolder
from rafter_kv.tools.archive.archive_service import request_copy
from rafter_kv.tools.archive.archive_source import ArchiveSource, ClusterView
from rafter_kv.tools.archive.archiver import Archiver
from rafter_kv.tools.archive.retention import prune_archive
from rafter_kv.tools.backup.blocks import BackupError
from rafter_kv.tools.backup.file_store import LocalFolder
from tests.kv.tools.archive.archives import HOUR_MS, Bench, deny, names_of_marks, restored
from tests.kv.tools.cli.logged_cluster import opened
from tests.support.waiting import wait_for


@pytest.mark.slow
def test_one_archiver_writes_until_its_lease_expires_and_the_other_continues(bench: Bench) -> None:
    first, second = bench.archiver(), bench.archiver()
    first.step()
    bench.cluster.write(1, b"INCR n")
    with pytest.raises(Unavailable, match=r"nothing was archived: the archiver \S+ is active"):
        second.run_once()
    bench.expire()
    second.step()
    bench.cluster.write(1, b"INCR n")
    with pytest.raises(NotHolder, match="the lease has ended"):
        first.step()
    second.step()
    bench.check(3)
    assert len(opened(bench.directory).copies) == 1


@pytest.mark.slow
@pytest.mark.parametrize("suffix", [".id", "-1.copy", "-2.copy", ".log"])
def test_an_archiver_that_is_paused_after_its_last_check_cannot_write_after_its_successor(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, suffix: str
) -> None:
    first, second = bench.archiver(), bench.archiver()
    rename: Callable[[str, str], None] = os.replace
    files: dict[Path, bytes] = {}

    def pause(old: str, new: str) -> None:
        if new.endswith(suffix):
            monkeypatch.setattr(os, "replace", rename)
            bench.expire()
            bench.cluster.write(1, b"INCR n")
            second.step()
            complete = (path for path in bench.directory.iterdir() if path.suffix != ".partial")
            files.update((path, path.read_bytes()) for path in complete)
        rename(old, new)

    monkeypatch.setattr(os, "replace", pause)
    monkeypatch.setattr(LocalFolder, "unfinished", deny)
    with pytest.raises(FileNotFoundError):
        first.step()
    assert {path: path.read_bytes() for path in bench.directory.iterdir()} == files
    bench.check(1)


def test_archivers_of_different_folders_all_write(bench: Bench) -> None:
    (other := bench.directory / "other").mkdir()
    assert bench.archiver().step()
    assert bench.archiver(bench.lease(store=LocalFolder(str(other)))).step()
    assert len(bench.cluster.archives.rows()) == 2


def test_the_cluster_learns_what_is_archived_also_while_nothing_changes(bench: Bench) -> None:
    cluster, archiver = bench.cluster, bench.archiver()
    archiver.step()
    assert cluster.archives.positions() == [{1: 2, 2: 2}]
    cluster.now_ms += 100_000
    assert cluster.archives.rows()[0][b"late"]
    assert archiver.step() is None
    assert cluster.archives.newest_ms == cluster.now_ms


def test_failing_storage_is_noticed_without_writes_and_frees_the_lease(bench: Bench) -> None:
    lease = bench.lease()
    archiver = bench.archiver(lease)
    archiver.step()
    newest_ms = bench.cluster.archives.newest_ms
    bench.cluster.now_ms += 1000

    def fail(*_: object) -> None:
        raise OSError(errno.EIO, "no answer")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LocalFolder, "read", fail)
        with pytest.raises(OSError, match="no answer"):
            archiver.step()
    (row,) = bench.cluster.archives.rows()
    assert (row[b"restorable_ms"], row[b"error"]) == (newest_ms, b"no answer")
    bench.archiver().step()
    assert not bench.cluster.archives.rows()[0][b"error"]


def test_an_archiver_older_than_the_log_reports_that_and_frees_the_lease(bench: Bench) -> None:
    archiver, level = bench.archiver(), FEATURE_LEVEL + 1
    archiver.step()
    files = {*bench.directory.iterdir()}
    payload = msgpack.packb([bench.cluster.now_ms, [], 0, [], level])
    bench.cluster.groups[1].entries.append((1, payload))
    with pytest.raises(RafterError, match=f"needs feature level {level}: use a newer version"):
        archiver.step()
    (row,) = bench.cluster.archives.rows()
    assert "use a newer version" in str(row[b"error"])
    assert {*bench.directory.iterdir()} == files
    bench.lease().acquire()


@pytest.mark.slow
def test_an_emptied_folder_gets_a_new_full_copy(bench: Bench) -> None:
    archiver = bench.archiver()
    archiver.step()
    for path in bench.directory.iterdir():
        path.unlink()
    archiver.run_once()
    bench.check(1)
    assert len(bench.cluster.archives.rows()) == 1


def test_old_files_are_pruned_although_the_step_fails(bench: Bench) -> None:
    bench.cluster.refusals = [b"-ERR the log cannot be read\r\n"]
    with pytest.raises(ServerError):
        bench.archiver().step()
    assert len(bench.pruned) == 1


@pytest.mark.slow
@pytest.mark.parametrize("refusal", [b"-ERR unknown subcommand\r\n", b"-NOPERM no\r\n"])
def test_without_leases_the_archiver_warns_and_works_until_there_are_some(
    bench: Bench, refusal: bytes
) -> None:
    handlers, archiver = bench.cluster.handlers, bench.archiver()
    grant, handlers[b"RAFTER.NODE"] = handlers[b"RAFTER.NODE"], lambda _: refusal
    archiver.step()
    handlers[b"RAFTER.NODE"] = grant
    bench.cluster.write(1, b"INCR n")
    archiver.run_once()
    assert ["without a lease" in line for line in bench.told] == [True]
    assert bench.cluster.archives.rows()[0][b"archiver"]
    bench.check(2)


def test_the_lease_is_renewed_in_the_background_unless_the_archiver_is_stuck(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    def renewals() -> int:
        return sum(record.renewals for record in bench.cluster.archives.records.values())

    lease = bench.lease(0.02)
    with bench.client:  # the server takes one connection at a time
        lease.acquire()
    with lease:
        wait_for(lambda: renewals() > 2, "the lease is renewed")
        lease.show_life(-archive_lease.STUCK_SECONDS)
        ticks, wait = [], lease._is_closed.wait

        def tick(seconds: float) -> bool:
            ticks.append(renewals())
            return wait(seconds)

        monkeypatch.setattr(lease._is_closed, "wait", tick)
        wait_for(lambda: len(ticks) > 20, "a lease passes")
        assert len({*ticks}) == 1


@pytest.mark.slow
def test_a_folder_that_gets_another_name_has_one_writer_and_leaves_no_late_archive(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = bench.archiver(), bench.archiver()
    first.step()
    bench.cluster.write(1, b"INCR n")
    look = ArchiveSource.look

    def expire_name(source: ArchiveSource) -> ClusterView:
        monkeypatch.setattr(ArchiveSource, "look", look)
        (bench.directory / NAME_FILE).unlink()  # as a lifecycle rule of a bucket does
        bench.cluster.now_ms += 1000
        second.step()
        bench.cluster.write(1, b"INCR n")
        return look(source)

    monkeypatch.setattr(ArchiveSource, "look", expire_name)
    with pytest.raises(NotHolder, match="emptied or replaced"):
        first.step()
    second.step()
    bench.check(3)
    assert len(bench.cluster.archives.rows()) == 1


def test_a_successor_does_not_write_while_its_predecessor_could_complete_a_file(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    bench.archiver().step()
    bench.expire()
    bench.cluster.write(1, b"INCR n")
    monkeypatch.setattr(LocalFolder, "remove_unfinished", deny)
    with pytest.raises(OSError, match="earlier archiver stays: access denied"):
        bench.archiver().step()
    assert len(opened(bench.directory).chunks) == 1


@pytest.mark.slow
def test_pruning_takes_turns_with_archiving(bench: Bench) -> None:
    bench.prune = lambda folder, is_time_up: prune_archive(folder, 1, 0, is_time_up)
    archiver, old = bench.archiver(), []
    for number in range(18):
        bench.cluster.now_ms += HOUR_MS * (number == 14)
        bench.cluster.write(1, b"INCR n")
        assert archiver.step()
        folder = opened(bench.directory)
        old.append(sum(point_ms < folder.newest_copies_ms for point_ms in folder.chunks))
    assert 0 < old[14] < 14
    assert len(opened(bench.directory).copies) == 1
    bench.check(4)


def test_a_failure_to_prune_is_one_warning_and_fails_only_a_single_run(bench: Bench) -> None:
    bench.prune = deny
    archiver = bench.archiver()
    for _ in range(2):
        bench.cluster.write(1, b"INCR n")
        assert archiver.step()
    assert bench.told == ["Warning: old restore points cannot be removed: access denied"]
    assert bench.cluster.archives.rows()[0][b"archiver"]
    with pytest.raises(PermissionError):
        archiver.run_once()


def test_a_successor_that_reads_a_long_log_chunk_does_not_count_as_stuck(bench: Bench) -> None:
    bench.archiver().step()
    signs: list[None] = []
    source = ArchiveSource(bench.client, lambda: signs.append(None))
    Archiver(source, opened(bench.directory), copy_milliseconds=HOUR_MS, tell=print)
    assert len(signs) >= len(bench.cluster.groups)


def test_storage_that_denies_reading_a_missing_file_gets_an_archive(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = LocalFolder.read

    def deny_missing(store: LocalFolder, name: str) -> BinaryIO:
        if not (bench.directory / name).exists():
            raise OSError(errno.EACCES, "access denied")
        return read(store, name)

    monkeypatch.setattr(LocalFolder, "read", deny_missing)
    bench.archiver().step()
    bench.check(1)


@pytest.mark.slow
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("is_truncated", [False, True])
@pytest.mark.parametrize("lost", [0, 2, 3, 4], ids=["copy", "first", "middle", "last"])
def test_a_file_that_is_lost_never_stays_behind_the_reported_restore_point(
    bench: Bench, lost: int, is_truncated: bool, is_restarted: bool
) -> None:
    archiver = bench.archiver()
    for _ in range(3):
        bench.cluster.write(1, b"INCR n")
        archiver.step()
    path = sorted(bench.directory.glob("rafter-2*"))[lost]
    if is_truncated:
        os.truncate(path, 100)
    else:
        path.unlink()
    if is_restarted:
        bench.expire()
        archiver = bench.archiver()
    assert archiver.step()
    assert restored(bench.directory) == bench.cluster.expected(names_of_marks(bench.cluster)[-1])
    needs_copy = is_truncated or lost < 4
    assert any("starting a new full copy" in line for line in bench.told) == needs_copy
    assert is_restarted or path.name in bench.told[0]


@pytest.mark.slow
def test_the_restore_point_is_withdrawn_until_the_new_full_copy_is_complete(bench: Bench) -> None:
    archiver = bench.archiver()
    archiver.step()
    next(bench.directory.glob("*.copy")).unlink()
    bench.cluster.refusals = [b"-ERR the log cannot be read\r\n"]
    with pytest.raises(ServerError):
        archiver.step()
    assert not bench.cluster.archives.rows()[0][b"restorable_ms"]
    archiver.step()
    assert bench.cluster.archives.rows()[0][b"restorable_ms"]


@pytest.mark.slow
def test_a_copy_in_cold_storage_is_replaced_and_blocks_neither_restore_nor_retention(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    bench.prune = lambda folder, is_time_up: prune_archive(folder, 1, 0, is_time_up)
    archiver, read = bench.archiver(), LocalFolder.read
    archiver.step()
    first_ms, cold = archiver.newest_ms, {path.name for path in bench.directory.glob("rafter-2*")}
    monkeypatch.setattr(
        LocalFolder, "read", lambda store, name: deny() if name in cold else read(store, name)
    )
    for _ in range(2):
        assert archiver.step(is_last=True)
        bench.cluster.now_ms += HOUR_MS
    assert restored(bench.directory) == bench.cluster.expected(names_of_marks(bench.cluster)[-1])
    assert len(opened(bench.directory).copies) == 2
    assert bench.told[-1].endswith(".copy cannot be read: access denied; remove it yourself")
    with pytest.raises(BackupError, match=r"Z\.log cannot be read: access denied"):
        restored(bench.directory, first_ms)


@pytest.mark.slow
@pytest.mark.parametrize("is_restarted", [False, True])
def test_the_copy_of_any_one_group_in_cold_storage_is_replaced(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, is_restarted: bool
) -> None:
    archiver, read = bench.archiver(), LocalFolder.read
    archiver.step()
    cold = max(bench.directory.glob("*.copy")).name  # lifecycle rules leave small objects alone
    monkeypatch.setattr(
        LocalFolder, "read", lambda store, name: deny() if name == cold else read(store, name)
    )
    if is_restarted:
        bench.expire()
        archiver = bench.archiver()
    bench.cluster.write(1, b"INCR n")
    archiver.step()
    assert restored(bench.directory) == bench.cluster.expected(names_of_marks(bench.cluster)[-1])
    assert cold in bench.told[0]


def test_the_restore_point_goes_back_while_the_newest_log_chunk_is_lost(bench: Bench) -> None:
    archiver = bench.archiver()
    for _ in range(2):
        bench.cluster.now_ms += 1000
        bench.cluster.write(1, b"INCR n")
        archiver.step()
    max(bench.directory.glob("*.log")).unlink()
    bench.cluster.refusals = [b"-ERR the log cannot be read\r\n"]
    with pytest.raises(ServerError):
        archiver.step()
    (row,) = bench.cluster.archives.rows()
    assert row[b"restorable_ms"] == opened(bench.directory).newest_chunk_ms


def test_the_active_archiver_takes_one_full_copy_on_request(bench: Bench) -> None:
    archiver = bench.archiver()
    archiver.step()
    request_copy(bench.client, LocalFolder(str(bench.directory)))
    assert archiver.step()
    assert archiver.step() is None
    folder = opened(bench.directory)
    assert (len(folder.copies), folder.requests) == (2, {})
    bench.check(2)


def test_a_deposed_archiver_says_that_its_lease_has_ended(bench: Bench) -> None:
    lease = bench.lease()
    first = bench.archiver(lease)
    first.step()
    bench.expire()
    bench.archiver().step()
    with pytest.raises(NotHolder):
        lease.renew()  # as its thread does
    with pytest.raises(NotHolder, match="the lease has ended"):
        first.step()
