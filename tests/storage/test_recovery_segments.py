"""Missing, damaged, recycled and forged segments are detected."""

import os
import shutil
from pathlib import Path

import pytest

from rafter_core.entries import HardState
from rafter_core.newer_data import is_newer_data
from rafter_core.snapshot import Snapshot
from rafter_storage.errors import CorruptionError, StorageError
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.group_state import GroupChange, GroupWrite
from rafter_storage.index_dump import dump_path
from rafter_storage.record import PREFIX_BYTES, RecordKind, align
from rafter_storage.recovery import Recovery
from rafter_storage.salvage import salvage
from rafter_storage.segment import (
    HEADER_BYTES,
    SegmentHeader,
    decode_header,
    encode_header,
    segment_path,
    spare_path,
)
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.snapshot_store import SnapshotStore
from tests.storage.histories import (
    Record,
    bare_record,
    contents_found,
    dump_all,
    entries_record,
    metadata_record,
    placed,
    recovered,
    write_segment,
)
from tests.storage.small_log import MEMBERSHIP, NO_SYNC, contents, fill, records
from tests.storage.support import (
    EIO,
    FaultyFiles,
    abandon,
    all_entries,
    append,
    change,
    do_chores,
    entries,
    entry,
    flip,
    log_of,
    open_manager,
    segment_files,
    write,
)


def three_segments(directory: Path) -> list[Path]:
    """Two groups over three segments, closed, without dumps."""
    manager = open_manager(directory, NO_SYNC)
    for index in range(1, 10):
        append(manager, 1, [entry(index, payload=b"x" * 15_000)])
        append(manager, 2, [entry(index)])
    manager.close()
    paths = segment_files(directory)
    assert len(paths) == 3
    return paths


def reason_of(directory: Path) -> str:
    """Why no group of the shard is served."""
    manager = open_manager(directory, NO_SYNC)
    assert manager.shard_damage is not None
    assert contents(manager) == {}
    manager.close()
    return str(manager.shard_damage)


def test_several_segments_come_back_in_order(tmp_path: Path) -> None:
    three_segments(tmp_path)
    manager = open_manager(tmp_path, NO_SYNC)
    assert contents(manager)[1][1] == [entry(i, payload=b"x" * 15_000) for i in range(1, 10)]
    assert contents(manager)[2][1] == entries(1, 9)
    manager.close()


@pytest.mark.parametrize("which", [0, 1])
@pytest.mark.parametrize("has_dump", [False, True])
def test_damaged_body_in_a_sealed_segment_is_met_when_it_is_read(
    tmp_path: Path, which: int, has_dump: bool
) -> None:
    paths = three_segments(tmp_path)
    if has_dump:
        dump_all(tmp_path / "wal", recovered(tmp_path / "wal"))
    start, end = records(paths[which])[-2]
    flip(paths[which], (start + PREFIX_BYTES + end) // 2)
    manager = open_manager(tmp_path, NO_SYNC)
    group = 1 if end - start > 10_000 else 2
    with pytest.raises(CorruptionError, match=f"offset {start}: the record's body is damaged"):
        all_entries(log_of(manager, group))
    assert log_of(manager, 3 - group).last_index() == 9
    manager.close()


@pytest.mark.parametrize("which", [0, 1])
def test_damaged_prefix_in_a_sealed_segment_is_met_at_the_start_or_when_it_is_read(
    tmp_path: Path, which: int
) -> None:
    paths = three_segments(tmp_path)
    dump_all(tmp_path / "wal", recovered(tmp_path / "wal"))
    start, end = records(paths[which])[-2]
    flip(paths[which], start + 50)
    manager = open_manager(tmp_path, NO_SYNC)
    with pytest.raises(CorruptionError, match=f"offset {start}: the record's prefix is damaged"):
        all_entries(log_of(manager, 1 if end - start > 10_000 else 2))
    manager.close()
    dump_path(tmp_path / "wal", which + 1).unlink()
    assert f"{paths[which]}, offset {start}: no valid record prefix" in reason_of(tmp_path)


def test_sealed_segment_that_lost_its_tail_is_damage(tmp_path: Path) -> None:
    paths = three_segments(tmp_path)
    data = paths[0].read_bytes()
    start, _ = records(paths[0])[-1]
    for image in (data[:start].ljust(len(data), b"\0"), data[:start], b""):
        paths[0].write_bytes(image)
        assert reason_of(tmp_path).startswith(str(paths[0]))


@pytest.mark.parametrize("which", [0, 1, 2])
@pytest.mark.parametrize("kind", ["zero", "short", "empty"])
def test_segment_with_a_bad_header_damages_the_shard(tmp_path: Path, which: int, kind: str) -> None:
    paths = three_segments(tmp_path)
    data = paths[which].read_bytes()
    paths[which].write_bytes(
        {
            "zero": bytes(HEADER_BYTES) + data[HEADER_BYTES:],
            "short": data[:100],
            "empty": b"",
        }[kind]
    )
    assert reason_of(tmp_path) == f"{paths[which]}, offset 0: the segment's header is damaged"


@pytest.mark.slow
@pytest.mark.parametrize("which", [0, 1, 2])
def test_header_flipped_at_any_byte_that_counts_damages_the_shard(
    tmp_path: Path, which: int
) -> None:
    path = three_segments(tmp_path)[which]
    for position in range(72):
        flip(path, position)
        assert "the segment's header is damaged" in reason_of(tmp_path)
        flip(path, position)


@pytest.mark.parametrize("which", [0, 1])
def test_missing_segment_damages_the_shard_and_is_named(tmp_path: Path, which: int) -> None:
    paths = three_segments(tmp_path)
    paths[which].unlink()
    reason = f"{paths[which]}, offset 0: the segment is missing, though segment 3 needs it"
    assert reason_of(tmp_path) == reason


def test_the_first_damage_of_a_shard_is_reported(tmp_path: Path) -> None:
    paths = three_segments(tmp_path)
    paths[0].unlink()
    flip(paths[2], records(paths[2])[0][0] + 50)
    assert "the segment is missing" in reason_of(tmp_path)


def test_log_without_its_newest_segment_shows_what_was_before_it(tmp_path: Path) -> None:
    # Without the index of the one before, nothing proves that it existed. The fault model has no
    # such loss: a segment's name is durable before a byte is written to it.
    paths = three_segments(tmp_path)
    paths[2].unlink()
    manager = open_manager(tmp_path, NO_SYNC)
    found = contents(manager)
    assert found[2][1] == entries(1, len(found[2][1]))
    assert 1 <= len(found[2][1]) < 9
    manager.close()


def test_segment_of_another_log_is_not_taken_for_ours(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (tmp_path / "b").mkdir()
    ours, others = three_segments(tmp_path / "a"), three_segments(tmp_path / "b")
    for which, reason in ((0, "does not continue segment 1"), (1, "does not continue segment 1")):
        kept = ours[which].read_bytes()
        shutil.copy(others[which], ours[which])
        assert reason in reason_of(tmp_path / "a")
        ours[which].write_bytes(kept)


def test_segment_under_another_name_is_not_taken_for_it(tmp_path: Path) -> None:
    paths = three_segments(tmp_path)
    kept = paths[1].read_bytes()
    shutil.copy(paths[0], paths[1])
    assert "the file holds segment 1 of a log" in reason_of(tmp_path)
    paths[1].write_bytes(kept)
    renamed = segment_path(tmp_path / "wal", 4)
    paths[2].rename(renamed)
    assert f"{renamed}, offset 0: the file holds segment 3 of a log" in reason_of(tmp_path)


def test_dump_under_another_name_is_not_taken_for_it(tmp_path: Path) -> None:
    three_segments(tmp_path)
    wal = tmp_path / "wal"
    expected = contents_found(recovered(wal))
    dump_all(wal, recovered(wal))
    shutil.copy(dump_path(wal, 1), dump_path(wal, 2))
    recovery = recovered(wal)
    assert contents_found(recovery) == expected
    assert [sealed.header.sequence for sealed in recovery.undumped] == [2]


def test_a_recycled_segment_exposes_no_old_records(tmp_path: Path) -> None:
    paths = three_segments(tmp_path)
    spare_path(tmp_path / "wal", 1).write_bytes(paths[0].read_bytes())
    manager = open_manager(tmp_path, NO_SYNC)
    append(manager, 2, [entry(10, payload=b"x" * 60_000)])
    append(manager, 2, [entry(11)])
    abandon(manager)
    last = segment_files(tmp_path)[-1]
    assert last.name == segment_path(tmp_path, 4).name
    assert any(last.read_bytes()[records(last)[-1][1] :]), "it was not made of the spare"
    manager = open_manager(tmp_path, NO_SYNC)
    assert log_of(manager, 1).last_index() == 9
    assert all_entries(log_of(manager, 2))[-1] == entry(11)
    manager.close()


def test_the_mark_of_a_job_in_flight_is_in_the_next_segments_header(tmp_path: Path) -> None:
    manager = open_manager(tmp_path, NO_SYNC)
    fill(manager, 2, 1, 6)
    change(manager, GroupChange(2, snapshot=(5, 1), compact_to=5))
    first = manager.begin([GroupWrite(3, None, entries(1, 1))])
    second = manager.begin([GroupWrite(2, None, [entry(7, payload=b"x" * 60_000)])])
    assert first.first_sequence == 2
    assert second.roll is not None
    for job in (first, second):
        job.run()
        manager.complete(job)
    do_chores(manager)
    abandon(manager)
    assert not segment_path(tmp_path / "wal", 1).exists()
    manager = open_manager(tmp_path, NO_SYNC)
    assert (manager.shard_damage, manager.damaged) == (None, {})
    assert log_of(manager, 2).last_index() == 7
    manager.close()


def test_leftovers_of_an_unfinished_roll_are_removed(tmp_path: Path) -> None:
    paths = three_segments(tmp_path)
    leftover = segment_path(tmp_path / "wal", 4).with_suffix(".tmp")
    leftover.write_bytes(b"half a header")
    open_manager(tmp_path, NO_SYNC).close()
    assert not leftover.exists()
    assert segment_files(tmp_path) == paths


def test_an_empty_segment_after_a_roll_is_the_tail(tmp_path: Path) -> None:
    paths = three_segments(tmp_path)
    header = decode_header(paths[2], paths[2].read_bytes()[:HEADER_BYTES])
    assert header is not None
    following = SegmentHeader(4, 99, header.seed, records(paths[2])[-1][1], 1 << 16, 1)
    path = segment_path(tmp_path / "wal", 4)
    path.write_bytes(encode_header(following).ljust(1 << 16, b"\0"))
    manager = open_manager(tmp_path, NO_SYNC)
    assert len(contents(manager)[1][1]) == 9
    append(manager, 2, entries(10, 10))
    abandon(manager)
    manager = open_manager(tmp_path, NO_SYNC)
    assert contents(manager)[2][1] == entries(1, 10)
    manager.close()


# Logs that no manager would write.


def forged(directory: Path, *made: Record) -> Path:
    """A log of one segment with these records."""
    (directory / "wal").mkdir()
    header = SegmentHeader(1, 12345, 0, 0, 1 << 16, 1)
    return write_segment(directory / "wal", header, placed(*made), size=1 << 16)


def damage_of(directory: Path) -> str:
    manager = open_manager(directory, NO_SYNC)
    assert list(manager.damaged) == [7]
    manager.close()
    return manager.damaged[7].reason


def test_record_that_leaves_a_gap_damages_its_group(tmp_path: Path) -> None:
    forged(tmp_path, entries_record(7, 1, 2), entries_record(7, 4, 4))
    assert "entries from 4 do not follow the log's 2" in damage_of(tmp_path)


def test_commit_index_beyond_the_log_damages_its_group(tmp_path: Path) -> None:
    forged(tmp_path, entries_record(7, 1, 2, hard_state=HardState(1, 1, 5)))
    assert "has the commit index 5" in damage_of(tmp_path)


def test_commit_index_before_the_log_damages_its_group(tmp_path: Path) -> None:
    metadata = GroupMetadata(10, 2, ((10, MEMBERSHIP),), 10, 2)
    reset = metadata_record(RecordKind.RESET, 7, metadata)
    forged(tmp_path, reset._replace(hard_state=HardState(5, 1, 9)))
    assert "its log begins after 10 and ends at 10" in damage_of(tmp_path)


def test_segment_that_replaces_committed_entries_damages_its_group(tmp_path: Path) -> None:
    state = HardState(1, 1, 2)
    (tmp_path / "wal").mkdir()
    first = placed(entries_record(7, 1, 2, hard_state=state), entries_record(8, 1, 1))
    end = first[-1].offset + align(first[-1].length)
    write_segment(tmp_path / "wal", SegmentHeader(1, 11, 0, 0, 1 << 16, 1), first)
    second = placed(entries_record(7, 2, 2), entries_record(8, 2, 2))
    write_segment(tmp_path / "wal", SegmentHeader(2, 22, 11, end, 1 << 16, 1), second)
    third = placed(entries_record(7, 3, 3), bare_record(RecordKind.REMOVED, 8))
    header = SegmentHeader(3, 33, 22, second[-1].offset + align(second[-1].length), 1 << 16, 1)
    write_segment(tmp_path / "wal", header, third)
    assert "entries from 2 replace the committed 2" in damage_of(tmp_path)


def test_record_of_an_unknown_kind_stops_the_start_and_is_not_cut(tmp_path: Path) -> None:
    path = forged(tmp_path, bare_record(9, 7))
    before = path.read_bytes()
    with pytest.raises(
        StorageError, match="a record of kind 9, which this program does not know"
    ) as caught:
        open_manager(tmp_path)
    assert is_newer_data(caught.value)
    assert path.read_bytes() == before


@pytest.mark.slow
@pytest.mark.parametrize("call", range(1, 12))
def test_disk_that_cannot_be_read_stops_the_start_or_is_done_without(
    tmp_path: Path, call: int
) -> None:
    three_segments(tmp_path)
    wal = tmp_path / "wal"
    dump_all(wal, recovered(wal))
    expected = contents_found(recovered(wal))
    before = len(os.listdir("/proc/self/fd"))
    files = FaultyFiles()
    files.fail_at["pread", call] = EIO
    recovery = Recovery(files, wal, 0)
    try:
        recovery.run()
    except OSError as error:
        if error.errno != EIO:
            raise
    else:
        assert contents_found(recovery) == expected
    assert len(os.listdir("/proc/self/fd")) == before


def test_installed_snapshot_voids_what_older_segments_say(tmp_path: Path) -> None:
    manager = open_manager(tmp_path, NO_SYNC)
    fill(manager, 1, 1, 6)
    snapshot = Snapshot(20, 3, MEMBERSHIP, b"")
    write(manager, GroupWrite(1, HardState(3, 2, 20), entries(21, 22, 3), snapshot))
    abandon(manager)
    manager = open_manager(tmp_path, NO_SYNC)
    log = log_of(manager, 1)
    assert (log.first_index(), log.last_index(), log.term(20)) == (21, 22, 3)
    assert all_entries(log) == entries(21, 22, 3)
    assert log.initial_state()[0] == HardState(3, 2, 20)
    manager.close()


@pytest.mark.parametrize("rolls", [False, True])
def test_a_damaged_group_stays_reset_after_its_removal(tmp_path: Path, rolls: bool) -> None:
    tail = three_segments(tmp_path)[-1]
    flip(tail, tail.read_bytes().index(b"x" * 100))
    manager = open_manager(tmp_path, NO_SYNC)
    assert manager.damaged.keys() == {1}
    for index in range(10, 15 if rolls else 10):
        append(manager, 2, [entry(index, payload=b"y" * 15_000)])
    do_chores(manager)
    change(manager, GroupChange(1, is_removed=True))
    append(manager, 1, [entry(1)])
    manager.close()
    manager = open_manager(tmp_path, NO_SYNC)
    assert not manager.damaged
    assert log_of(manager, 1).last_index() == 1
    manager.close()


def test_a_truncated_log_is_damaged_and_is_discarded_in_one_step(tmp_path: Path) -> None:
    paths = three_segments(tmp_path)
    os.truncate(paths[-1], HEADER_BYTES)
    manager = open_manager(tmp_path, NO_SYNC)
    rest = salvage(manager, SnapshotStore(tmp_path / "snapshots"), 1)
    assert rest.log.last_index() > 0
    assert "truncated" in rest.damages[0].reason
    manager.close()
    manager = SegmentManager(tmp_path, segment_bytes=1 << 16, refuses_truncated=True)
    manager.open()
    assert manager.discard() == paths
    manager.close()
    manager = open_manager(tmp_path, NO_SYNC)
    assert (manager.shard_damage, manager.groups()) == (None, [])
    do_chores(manager)
    assert not any(path.exists() for path in paths)
    manager.close()
