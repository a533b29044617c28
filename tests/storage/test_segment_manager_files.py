"""The files under rafter_storage.segment_manager: rolls, and the log that is opened and closed."""

import contextlib
import re
import threading
from pathlib import Path
from queue import SimpleQueue

import pytest

from rafter_core.entries import HardState
from rafter_storage.errors import CorruptionError, Poisoned, StorageError
from rafter_storage.group_state import GroupChange, GroupWrite
from rafter_storage.segment import HEADER_BYTES, SEGMENT_BYTES_MAX, segment_path, spare_path
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.write_job import WriteJob
from rafterd.testing.fake_disk import CrashMode
from rafterd.testing.fake_file_system import FakeFileSystem
from tests.storage.log_on_fake_disk import large, on_fake_disk, reopened, written
from tests.storage.support import (
    EIO,
    ENOSPC,
    OTHER,
    SEGMENT_BYTES,
    FaultyFiles,
    abandon,
    all_entries,
    append,
    do_chores,
    entries,
    entry,
    log_of,
    open_manager,
    write,
)

# Rolls.


def test_full_segment_is_followed_by_another() -> None:
    files, manager = on_fake_disk()
    for index in (1, 2):
        append(manager, 1, [large(index)])
    files.journal.clear()
    append(manager, 1, [large(3)])
    # The old segment is synced before the new one exists.
    assert written(files) == [
        "sync_data",
        *("allocate", "pwritev", "sync_data", "rename", "sync_directory"),
        "write_synced",
    ]
    assert manager.statistics().segments == 2
    for _ in range(2):
        assert all_entries(log_of(manager, 1)) == [large(index) for index in (1, 2, 3)]
        manager = reopened(files, manager)
    manager.close()


def test_roll_takes_the_spare_that_waits() -> None:
    files, manager = on_fake_disk()
    do_chores(manager)
    for index in (1, 2):
        append(manager, 1, [large(index)])
    files.journal.clear()
    append(manager, 1, [large(3)])
    assert "allocate" not in written(files)
    assert spare_path(files.base / "wal", 1) not in files.paths()
    manager.close()


def test_spares_of_another_size_are_removed_at_the_start() -> None:
    files, manager = on_fake_disk(spares_max=2)
    append(manager, 1, entries(1, 1))
    do_chores(manager)
    manager.close()
    wal = files.base / "wal"
    assert [name for name in files.names(wal) if name.startswith("spare")] != []
    manager = open_manager(files.base, files, segment_bytes=2 * SEGMENT_BYTES)
    assert files.names(wal) == [segment_path(wal, 1).name]
    do_chores(manager)
    manager.close()
    # One of the right size is taken over, and those that are too many are not kept.
    manager = open_manager(files.base, files, segment_bytes=2 * SEGMENT_BYTES)
    assert manager.statistics().disk_bytes == SEGMENT_BYTES + 2 * SEGMENT_BYTES
    manager.close()
    manager = open_manager(files.base, files, segment_bytes=2 * SEGMENT_BYTES, spares_max=0)
    assert files.names(wal) == [segment_path(wal, 1).name]
    manager.close()


def test_job_larger_than_a_segment_gets_a_segment_of_its_size() -> None:
    files, manager = on_fake_disk()
    do_chores(manager)
    append(manager, 1, entries(1, 1))
    huge = entry(2, payload=b"x" * 300_000)
    append(manager, 1, [huge])
    append(manager, 1, entries(3, 3))
    wal = files.base / "wal"
    sizes = [len(files.contents(segment_path(wal, number))) for number in (1, 2, 3)]
    assert sizes[0] == sizes[2] == SEGMENT_BYTES
    assert 300_000 < sizes[1] < 310_000
    # The spare, too small for it, was kept for the next.
    assert manager.statistics().disk_bytes == sum(sizes)
    manager = reopened(files, manager)
    assert all_entries(log_of(manager, 1)) == [entry(1), huge, entry(3)]
    manager.close()


def test_many_rolls_begun_ahead_of_the_disk_all_arrive() -> None:
    files, manager = on_fake_disk()
    added = [entry(index, payload=b"%05d" % index * 8000) for index in range(1, 9)]
    jobs = [manager.begin([GroupWrite(1, None, [one])]) for one in added]
    for job in jobs:
        job.run()
        manager.complete(job)
    assert manager.statistics().segments == 8
    do_chores(manager)
    for _ in range(2):
        manager = reopened(files, manager, tail_bytes_max=0)
        assert all_entries(log_of(manager, 1)) == added
    manager.close()


@pytest.mark.slow
@pytest.mark.parametrize("is_direct", [False, True])
def test_records_fill_a_segment_to_its_last_byte(is_direct: bool) -> None:
    for payload_bytes in range(0, 4300 if is_direct else 160, 61 if is_direct else 1):
        files, manager = on_fake_disk(is_direct=is_direct)
        start = SEGMENT_BYTES - HEADER_BYTES - 240 - 4200 * is_direct
        append(manager, 1, [entry(1, payload=b"x" * (start + payload_bytes))])
        append(manager, 1, [entry(2)])
        manager = reopened(files, manager)
        assert manager.damaged == {}
        assert log_of(manager, 1).last_index() == 2
        manager.close()


# Opening and closing.


def test_failing_open_is_a_storage_error_that_names_the_directory(tmp_path: Path) -> None:
    files = FaultyFiles()
    files.fail_at["rename", 1] = ENOSPC
    with pytest.raises(StorageError, match=re.escape(str(tmp_path / "wal"))):
        open_manager(tmp_path, files)


def test_manager_is_opened_once_and_not_used_after_close() -> None:
    _, manager = on_fake_disk()
    with pytest.raises(StorageError, match="already opened"):
        manager.open()
    manager.close()
    manager.close()
    with pytest.raises(StorageError, match="not open"):
        manager.begin([])
    assert manager.chore() is None
    assert not manager.needs_cleaning


def test_job_left_over_from_before_close_cannot_run() -> None:
    _, manager = on_fake_disk()
    job = manager.begin([GroupWrite(1, None, entries(1, 1))])
    manager.close()
    with pytest.raises(Poisoned, match="is closed"):
        job.run()


@pytest.mark.parametrize("is_direct", [False, True])
def test_clean_restarts_do_not_let_the_log_grow(is_direct: bool) -> None:
    files, manager = on_fake_disk(is_direct=is_direct)
    append(manager, 1, entries(1, 1))
    manager.close()
    open_manager(files.base, files, is_direct=is_direct).close()
    path = segment_path(files.base / "wal", 1)
    before = files.contents(path)
    for _ in range(3):
        open_manager(files.base, files, is_direct=is_direct).close()
    assert files.contents(path) == before


def test_limits_are_checked() -> None:
    for segment_bytes in (1000, SEGMENT_BYTES_MAX + 1):
        with pytest.raises(
            ValueError, match=f"segment_bytes is {segment_bytes}, but must be from 65536"
        ):
            SegmentManager(Path("x"), segment_bytes=segment_bytes)
    with pytest.raises(ValueError, match="tail_bytes_max is -1"):
        SegmentManager(Path("x"), tail_bytes_max=-1)
    with pytest.raises(ValueError, match="spares_max -1"):
        SegmentManager(Path("x"), spares_max=-1)


def test_segments_are_of_whole_blocks() -> None:
    files, manager = on_fake_disk(segment_bytes=SEGMENT_BYTES + 1)
    assert len(files.contents(segment_path(files.base / "wal", 1))) == SEGMENT_BYTES + 4096
    manager.close()


def test_damaged_shard_is_neither_read_nor_written_nor_changed() -> None:
    files, manager = on_fake_disk()
    append(manager, 1, entries(1, 3))
    manager.close()
    files.flip_bit(segment_path(files.base / "wal", 1), 10, 0)
    files.journal.clear()
    manager = open_manager(files.base, files)
    assert manager.shard_damage is not None
    assert manager.damage_of(1) == manager.damage_of(77) == manager.shard_damage
    for refused in (
        lambda: manager.begin([]),
        lambda: manager.begin([GroupWrite(1, None, entries(4, 4))]),
        lambda: log_of(manager, 1),
    ):
        with pytest.raises(CorruptionError, match="header is damaged"):
            refused()
    assert manager.chore() is None
    manager.close()
    assert set(written(files)) <= {"sync_directory"}


def test_damaged_group_is_refused_without_harm_to_the_others() -> None:
    files, manager = on_fake_disk()
    append(manager, 1, entries(1, 3))
    append(manager, 2, entries(1, 3))
    manager.close()
    files.flip_bit(segment_path(files.base / "wal", 1), HEADER_BYTES + 100, 0)
    manager = open_manager(files.base, files)
    damage = manager.damage_of(1)
    assert damage is not None
    assert damage.offset == HEADER_BYTES
    assert manager.damage_of(2) is None
    for refused in (
        lambda: manager.begin([GroupWrite(2, None, entries(4, 4)), GroupWrite(1, HardState(9))]),
        lambda: manager.begin([], [GroupChange(1, membership=(1, OTHER))]),
        lambda: log_of(manager, 1),
    ):
        with pytest.raises(CorruptionError, match="damaged record body"):
            refused()
    append(manager, 2, entries(4, 4))
    assert all_entries(log_of(manager, 2)) == entries(1, 4)
    assert not manager.needs_cleaning
    manager.close()


@pytest.mark.slow
@pytest.mark.parametrize("is_direct", [False, True])
def test_failed_open_closes_what_it_opened(is_direct: bool) -> None:
    opened: FakeFileSystem
    for method in ("sync_data", "open", "pwritev", "sync_directory", "pread", "names", "status"):
        for nth in range(1, 5):
            files, manager = on_fake_disk()
            append(manager, 1, entries(1, 3))
            opened = files.crash(CrashMode.KEPT)
            opened.fail(method, nth, EIO)
            again = SegmentManager(
                opened.base, segment_bytes=SEGMENT_BYTES, is_direct=is_direct, files=opened
            )
            with contextlib.suppress(StorageError):
                again.open()
                again.close()
            assert opened._opened == {}, (method, nth)
            opened.clear_failures()
            manager = open_manager(opened.base, opened)
            assert all_entries(log_of(manager, 1)) == entries(1, 3)
            manager.close()


def test_group_that_proves_damaged_while_it_is_read_is_not_written_any_more() -> None:
    files, manager = on_fake_disk(tail_bytes_max=0)
    append(manager, 1, entries(1, 3))
    append(manager, 1, entries(4, 4))
    append(manager, 2, entries(1, 1))
    files.flip_bit(segment_path(files.base / "wal", 1), HEADER_BYTES + 100, 0)
    with pytest.raises(CorruptionError) as found:
        all_entries(log_of(manager, 1))
    manager.condemn(1, found.value.damage)
    manager.condemn(1, found.value.damage._replace(offset=9))
    assert manager.damage_of(1) == found.value.damage
    with pytest.raises(CorruptionError, match="body is damaged"):
        append(manager, 1, entries(5, 5))
    append(manager, 2, entries(2, 2))
    manager.close()


def test_close_that_cannot_sync_says_so_and_closes_all_the_same() -> None:
    files, manager = on_fake_disk()
    append(manager, 1, entries(1, 3))
    files.fail("sync_data", 1, EIO)
    with pytest.raises(Poisoned):
        manager.close()
    assert files._opened == {}


def test_statistics_count_complete_jobs() -> None:
    _, manager = on_fake_disk()
    write(manager, GroupWrite(1, None, entries(1, 3)), GroupWrite(2, None, entries(1, 1)))
    append(manager, 1, [], HardState(0, 0, 1))
    manager.begin([GroupWrite(1, None, entries(4, 4))])
    counts = manager.statistics()
    assert (counts.records, counts.entries, counts.jobs, counts.syncs) == (3, 4, 2, 1)
    assert counts.segments == 1
    assert counts.appended_bytes % 8 == 0
    assert counts.appended_bytes > 3 * 96
    assert counts.sync_seconds > 0
    assert (counts.copied_bytes, counts.disk_bytes) == (0, SEGMENT_BYTES)
    # What describes the two groups counts, though it is written only when they are rewritten.
    assert 4 * 96 < counts.live_bytes <= counts.appended_bytes + 96
    assert (counts.oldest_sequence, counts.oldest_group) == (1, 1)
    assert not counts.is_disk_full
    manager.close()


def test_log_that_nobody_needs_has_no_oldest_group() -> None:
    _, manager = on_fake_disk()
    log_of(manager, 5)
    assert manager.statistics().oldest_group is None
    manager.close()


# On a real disk, with two threads.


@pytest.mark.slow
def test_owner_begins_reads_and_completes_while_the_flusher_runs(tmp_path: Path) -> None:
    manager = open_manager(tmp_path, tail_bytes_max=5000)
    to_run: SimpleQueue[WriteJob | None] = SimpleQueue()
    done: SimpleQueue[WriteJob] = SimpleQueue()

    def flush() -> None:
        while (job := to_run.get()) is not None:
            job.run()
            done.put(job)

    flusher = threading.Thread(target=flush)
    flusher.start()
    log = log_of(manager, 1)
    for index in range(1, 301):
        to_run.put(
            manager.begin([GroupWrite(g, None, [entry(index, payload=b"x" * 900)]) for g in (1, 2)])
        )
        if index > 2:
            manager.complete(done.get())
            last = log.last_index()
            assert last == index - 2
            assert [e.index for e in log.entries(max(1, last - 20), last + 1, 1 << 20)][-1] == last
    for _ in range(2):
        manager.complete(done.get())
    to_run.put(None)
    flusher.join()
    assert manager.statistics().segments > 5
    assert len(all_entries(log)) == 300
    abandon(manager)
    manager = open_manager(tmp_path)
    assert len(all_entries(log_of(manager, 2))) == 300
    manager.close()
