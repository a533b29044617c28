"""Tests of rafter_storage.recovery: every tear of small logs, and every damage.

Logs of several segments are in test_recovery_segments.py.

Torn pages, runs of zeros and lengths that look valid have kept others from starting (etcd#5230,
rabbitmq/ra#284). A crash state is an image of the files; what must come back is the log as it was
after some number of records, and never anything else.
"""

import logging
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_core.entries import HardState
from rafter_storage.errors import CorruptionError
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.group_state import FoundedGroup, GroupChange, GroupWrite
from rafter_storage.index_dump import dump_path
from rafter_storage.record import PREFIX_BYTES, RecordKind
from rafter_storage.segment import (
    HEADER_BYTES,
    SegmentHeader,
    segment_path,
)
from tests.storage.histories import (
    STEPS,
    History,
    Step,
    bare_record,
    contents_found,
    dump_all,
    placed,
    recovered,
    write_segment,
)
from tests.storage.small_log import MEMBERSHIP, NO_SYNC, SmallLog, contents, fill, records
from tests.storage.support import (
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


@pytest.fixture(autouse=True)
def _quiet(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, logger="rafter")


@pytest.fixture
def small(tmp_path: Path) -> Iterator[SmallLog]:
    log = SmallLog(tmp_path / "log")
    yield log
    abandon(log.manager)


# Whole logs.


@pytest.mark.slow
@given(STEPS, st.integers(0, 7))
def test_any_history_is_recovered_from_scans_dumps_or_both(steps: list[Step], dropped: int) -> None:
    history = History(steps)
    expected = history.contents()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        headers = history.write_to(directory)
        recovery = recovered(directory)
        assert contents_found(recovery) == expected
        needed = range(history.first_sequence, history.sequence + 1)
        assert recovery.headers == {sequence: headers[sequence] for sequence in needed}
        assert recovery.retired == []
        assert [sealed.header.sequence for sealed in recovery.undumped] == list(needed)[:-1]
        assert recovery.tail is not None
        assert recovery.tail.position.offset == history.end
        dump_all(directory, recovery)
        dumped = recovered(directory)
        assert contents_found(dumped) == expected
        assert dumped.undumped == []
        # Some dumps are gone, some are bad: they are made anew, and say the same.
        for sequence in list(needed)[:-1]:
            path = dump_path(directory, sequence)
            if sequence & dropped & 1:
                path.unlink()
            elif sequence & dropped & 2:
                flip(path, path.stat().st_size // 2)
        mixed = recovered(directory)
        assert contents_found(mixed) == expected
        dump_all(directory, mixed)
        assert contents_found(recovered(directory)) == expected


def test_a_recreated_group_inherits_nothing(tmp_path: Path) -> None:
    history = History()
    history.reset(1, 4)
    history.roll()
    history.remove(1)
    history.append(1, back=0, count=2)
    history.write_to(tmp_path)
    found = contents_found(recovered(tmp_path))
    assert found == history.contents()
    assert found[1].metadata == GroupMetadata()


def test_segments_before_the_log_are_reported_and_not_read(tmp_path: Path) -> None:
    history = History()
    history.append(1, back=0, count=3)
    history.roll()
    history.append(2, back=0, count=3)
    history.roll()
    history.clean(100)
    history.drop()
    history.write_to(tmp_path)
    assert history.first_sequence == 2
    expected = contents_found(recovered(tmp_path))
    for left in (b"", b"garbage" * 1000):
        segment_path(tmp_path, 1).write_bytes(left)
        recovery = recovered(tmp_path)
        assert recovery.retired == [1]
        assert contents_found(recovery) == expected == history.contents()


def test_mark_of_the_last_segment_says_where_the_log_begins(tmp_path: Path) -> None:
    for sequence in (1, 2, 3):
        header = SegmentHeader(
            sequence, sequence * 99, sequence * 99 - 99 if sequence > 1 else 0,
            HEADER_BYTES if sequence > 1 else 0, 1 << 16, 1,
        )  # fmt: skip
        write_segment(tmp_path, header, [])
    assert sorted(recovered(tmp_path).headers) == [1, 2, 3]
    for first_sequence in (1, 2, 3):
        mark = bare_record(RecordKind.MARK, first_index=first_sequence)
        write_segment(tmp_path, header, placed(mark))
        recovery = recovered(tmp_path)
        assert sorted(recovery.headers) == list(range(first_sequence, 4))
        assert recovery.retired == list(range(1, first_sequence))


def test_empty_directory_becomes_an_empty_log(tmp_path: Path) -> None:
    recovery = recovered(tmp_path)
    assert (recovery.tail, recovery.groups, recovery.headers) == (None, {}, {})
    manager = open_manager(tmp_path)
    assert manager.groups() == []
    assert log_of(manager, 1).last_index() == 0
    manager.close()


def test_recovery_changes_no_file(small: SmallLog) -> None:
    directory = small.path.parent
    small.path.write_bytes(small.image[: small.end - 30].ljust(len(small.image), b"\0"))
    before = {path.name: path.read_bytes() for path in directory.iterdir()}
    recovered(directory)
    assert {path.name: path.read_bytes() for path in directory.iterdir()} == before


# Torn tails.


@pytest.mark.slow
def test_tail_lost_from_any_byte_is_cut_at_its_record(small: SmallLog) -> None:
    start = small.bounds[small.whole][0]
    for cut in range(start, small.end + 1, 3):
        image = small.image[:cut].ljust(len(small.image), b"\0")
        small.check_torn(image, small.whole_records(image))


@pytest.mark.slow
def test_any_512_byte_pieces_of_the_last_job_may_be_missing(tmp_path: Path) -> None:
    small = SmallLog(tmp_path / "log", last_payload_bytes=300)
    start = small.bounds[small.whole][0]
    pieces = range(start // 512, -(-small.end // 512))
    assert 4 <= len(pieces) <= 8
    for lost in range(1 << len(pieces)):
        image = bytearray(small.image)
        for number, piece in enumerate(pieces):
            if lost >> number & 1:
                low, high = max(piece * 512, start), piece * 512 + 512
                image[low:high] = bytes(high - low)
        small.check_torn(image, small.whole_records(image))
    abandon(small.manager)


def test_truncated_records_do_not_reappear_when_the_same_data_is_rewritten(tmp_path: Path) -> None:
    open_manager(tmp_path, NO_SYNC).close()
    open_manager(tmp_path, NO_SYNC).close()
    manager = open_manager(tmp_path, NO_SYNC)
    write(manager, GroupWrite(1, HardState(1, 1, 0), entries(1, 2)))
    manager.close()
    manager = open_manager(tmp_path, NO_SYNC)
    write(
        manager,
        GroupWrite(1, None, entries(3, 3)),
        GroupWrite(2, HardState(5, 1, 0), entries(1, 2)),
    )
    abandon(manager)
    path = segment_files(tmp_path)[0]
    torn, _ = records(path)[-2]
    flip(path, torn + PREFIX_BYTES + 1)
    manager = open_manager(tmp_path, NO_SYNC)
    assert manager.groups() == [1]
    append(manager, 1, entries(3, 3))
    abandon(manager)
    manager = open_manager(tmp_path, NO_SYNC)
    assert contents(manager) == {1: (HardState(1, 1, 0), entries(1, 3))}
    manager.close()


def test_torn_tail_is_cut_with_a_warning_that_says_where(
    small: SmallLog, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING, logger="rafter")
    start, end = small.bounds[-1]
    abandon(small.crashed(small.image[: end - 20].ljust(len(small.image), b"\0")))
    assert f" offset={start} bytes={end - start} " in caplog.text


# Corruption.


def test_flipped_body_damages_its_group_alone_and_the_others_go_on(small: SmallLog) -> None:
    image = bytearray(small.image)
    start = small.bounds[0][0]
    image[start + PREFIX_BYTES + 2] ^= 1
    manager = small.crashed(image)
    assert list(manager.damaged) == [1]
    assert manager.damaged[1].offset == start
    assert manager.damage_of(1) == manager.damaged[1]
    assert manager.damage_of(2) is None
    assert "damaged record body" in manager.damaged[1].reason
    served = contents(manager)
    assert served == {group: small.states[-1][group] for group in (2, 3)}
    with pytest.raises(CorruptionError, match="group 1 is affected"):
        log_of(manager, 1)
    with pytest.raises(CorruptionError, match="group 1 is affected"):
        append(manager, 1, [entry(7, 9)])
    append(manager, 2, [entry(6, 9)], HardState(9, 1, 1))
    abandon(manager)
    # The damage is not forgotten, nor what was written after it.
    manager = open_manager(small.directory.parent / "crashed", NO_SYNC)
    assert list(manager.damaged) == [1]
    assert all_entries(log_of(manager, 2))[-1] == entry(6, 9)
    manager.close()


def test_the_first_damage_of_a_group_is_reported(small: SmallLog) -> None:
    image = bytearray(small.image)
    for number in (0, 2):
        image[small.bounds[number][0] + PREFIX_BYTES + 2] ^= 1
    manager = small.crashed(image)
    assert [(g, d.offset) for g, d in manager.damaged.items()] == [(1, small.bounds[0][0])]
    abandon(manager)


def test_damage_is_not_forgotten_once_the_segment_is_sealed_and_dumped(tmp_path: Path) -> None:
    manager = open_manager(tmp_path, NO_SYNC)
    append(manager, 1, entries(1, 3), HardState(1, 1, 0))
    append(manager, 1, entries(4, 5))
    append(manager, 2, entries(1, 1))
    abandon(manager)
    path = segment_files(tmp_path)[0]
    flip(path, records(path)[1][0] + PREFIX_BYTES + 4)
    for _ in range(3):
        manager = open_manager(tmp_path, NO_SYNC)
        assert list(manager.damaged) == [1]
        last_index = log_of(manager, 2).last_index()
        fill(manager, 2, last_index + 1, last_index + 6)
        do_chores(manager)
        manager.close()
    assert dump_path(tmp_path / "wal", 1).exists()


def test_segment_with_the_only_record_of_a_damaged_group_is_kept(tmp_path: Path) -> None:
    manager = open_manager(tmp_path, NO_SYNC)
    append(manager, 1, entries(1, 3), HardState(1, 1, 0))
    append(manager, 2, entries(1, 1), HardState(1, 1, 0))
    abandon(manager)
    path = segment_files(tmp_path)[0]
    flip(path, records(path)[0][0] + PREFIX_BYTES + 4)
    for _ in range(3):
        manager = open_manager(tmp_path, NO_SYNC)
        assert list(manager.damaged) == [1]
        last_index = log_of(manager, 2).last_index()
        fill(manager, 2, last_index + 1, last_index + 6)
        snapshot = (last_index + 6, 1)
        change(manager, GroupChange(2, snapshot=snapshot, compact_to=snapshot[0]))
        fill(manager, 2, last_index + 7, last_index + 7)
        do_chores(manager)
        manager.close()
        assert path.exists()


@pytest.mark.parametrize("is_sealed", [False, True])
@pytest.mark.parametrize("is_founded", [False, True])
def test_damage_to_what_follows_a_removal_is_reported(
    tmp_path: Path, is_sealed: bool, is_founded: bool
) -> None:
    manager = open_manager(tmp_path, NO_SYNC)
    append(manager, 1, entries(1, 3), HardState(1, 1, 0))
    change(manager, GroupChange(1, is_removed=True))
    if is_founded:
        metadata = GroupMetadata(5, 1, ((3, MEMBERSHIP),), 5, 1)
        job = manager.begin([], [], [FoundedGroup(1, metadata, HardState(1, 0, 5))])
        job.run()
        manager.complete(job)
    else:
        append(manager, 1, entries(1, 2), HardState(3, 1, 1))
    fill(manager, 2, 1, 6 if is_sealed else 1)
    abandon(manager)
    path = segment_files(tmp_path)[0]
    flip(path, records(path)[2][0] + PREFIX_BYTES + 4)
    manager = open_manager(tmp_path, NO_SYNC)
    if is_sealed and not is_founded:
        # Bodies of entries are verified when they are read.
        with pytest.raises(CorruptionError, match="body is damaged"):
            all_entries(log_of(manager, 1))
    else:
        assert list(manager.damaged) == [1]
    manager.close()


def test_damage_before_a_removal_is_forgotten_with_the_group(tmp_path: Path) -> None:
    manager = open_manager(tmp_path, NO_SYNC)
    append(manager, 1, entries(1, 3), HardState(1, 1, 0))
    change(manager, GroupChange(1, is_removed=True))
    append(manager, 2, entries(1, 1))
    abandon(manager)
    path = segment_files(tmp_path)[0]
    flip(path, records(path)[0][0] + PREFIX_BYTES + 4)
    manager = open_manager(tmp_path, NO_SYNC)
    assert (manager.damaged, manager.groups()) == ({}, [2])
    manager.close()


def test_flipped_prefix_damages_every_group_and_changes_nothing(small: SmallLog) -> None:
    image = bytearray(small.image)
    start = small.bounds[1][0]
    image[start + 9] ^= 1
    image[small.end :] = b"\xee" * 100 + bytes(len(image) - small.end - 100)
    manager = small.crashed(image)
    assert manager.shard_damage is not None
    assert manager.shard_damage.offset == start
    for group in (1, 77):
        assert manager.damage_of(group) == manager.shard_damage
        with pytest.raises(CorruptionError, match="every group of this shard is affected"):
            log_of(manager, group)
    with pytest.raises(CorruptionError, match="every group of this shard is affected"):
        manager.begin([])
    manager.close()
    assert segment_files(small.directory.parent / "crashed")[-1].read_bytes() == bytes(image)
