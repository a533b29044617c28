"""A log without groups gives up its disk space, and takes it back for the next group."""

import contextlib
import random

import pytest

from rafter_core.entries import HardState
from rafter_storage.errors import DiskFull, Poisoned
from rafter_storage.group_state import GroupChange, GroupWrite
from rafter_storage.segment import DORMANT_SEGMENT_BYTES
from rafter_storage.segment_manager import DORMANT_AFTER_SECONDS, SegmentManager
from rafterd.testing.fake_disk import CrashMode
from rafterd.testing.fake_faults import Crashed
from rafterd.testing.fake_file_system import FakeFileSystem
from tests.storage.log_on_fake_disk import large, on_fake_disk, reopened
from tests.storage.support import all_entries, append, change, do_chores, entry, log_of, write

FULL_BYTES = 4 * DORMANT_SEGMENT_BYTES


def sizes(files: FakeFileSystem) -> list[int]:
    """Return the sizes of the segments and spares."""
    paths = (path for path in files.paths() if path.suffix in (".log", ".free"))
    return sorted(len(files.contents(path)) for path in paths)


def idle(manager: SegmentManager, seconds: int = DORMANT_AFTER_SECONDS + 3) -> None:
    for _ in range(seconds):
        while (chore := manager.chore()) is not None:
            try:
                chore.run()
            except OSError as error:
                manager.complete_chore(chore, error)
            else:
                manager.complete_chore(chore, None)
        manager.resume()
        if manager.needs_cleaning:
            write(manager)


@pytest.mark.parametrize("is_direct", [False, True])
def test_a_log_shrinks_without_groups_and_grows_with_the_next(is_direct: bool) -> None:
    options = {"segment_bytes": FULL_BYTES, "is_direct": is_direct}
    files, manager = on_fake_disk(None, **options)
    append(manager, 1, [], HardState(1, 1, 0))
    idle(manager)
    assert sizes(files) == [FULL_BYTES] * 2, "a vote is enough to keep the space"
    change(manager, GroupChange(1, is_removed=True))
    idle(manager)
    manager = reopened(files, manager, **options)
    do_chores(manager)
    assert sizes(files) == [DORMANT_SEGMENT_BYTES]
    added = [*map(large, range(1, 6))]
    for each in added:
        append(manager, 2, [each])
    idle(manager)
    assert sizes(files)[-2:] == [FULL_BYTES] * 2
    assert all_entries(log_of(reopened(files, manager, **options), 2)) == added


def test_probes_of_the_disk_do_not_grow_a_dormant_log() -> None:
    files, manager = on_fake_disk(segment_bytes=FULL_BYTES, is_direct=True)
    idle(manager)
    for _ in range(40):
        job = manager.begin([], is_probe=True)
        job.run()
        manager.complete(job)
    idle(manager, 2)
    assert sizes(files) == [DORMANT_SEGMENT_BYTES]


@pytest.mark.slow
@pytest.mark.parametrize("mode", CrashMode)
@pytest.mark.parametrize("steps", range(3))
def test_a_group_that_arrives_while_the_log_shrinks_survives_a_crash(
    mode: CrashMode, steps: int
) -> None:
    files, manager = on_fake_disk(segment_bytes=FULL_BYTES)
    append(manager, 1, [large(1)])
    change(manager, GroupChange(1, is_removed=True))
    idle(manager, DORMANT_AFTER_SECONDS + steps)
    append(manager, 2, [large(1)])
    do_chores(manager)
    _, manager = on_fake_disk(files.crash(mode, random.Random(steps)), segment_bytes=FULL_BYTES)
    assert (manager.groups(), all_entries(log_of(manager, 2))) == ([2], [large(1)])


def test_a_log_without_groups_frees_its_segment_when_no_spare_fits() -> None:
    files = FakeFileSystem(capacity_bytes=FULL_BYTES * 3 // 2)
    _, manager = on_fake_disk(files, segment_bytes=FULL_BYTES)
    idle(manager, 2)
    assert manager.is_disk_full
    idle(manager)
    assert (sizes(files), manager.is_disk_full) == ([DORMANT_SEGMENT_BYTES], False)


@pytest.mark.parametrize("entry_bytes", [2 * DORMANT_SEGMENT_BYTES, 2 * FULL_BYTES])
def test_a_large_first_entry_waits_for_space(entry_bytes: int) -> None:
    files, manager = on_fake_disk(segment_bytes=FULL_BYTES)
    idle(manager)
    files.capacity_bytes = FULL_BYTES
    added = [entry(1, payload=b"x" * entry_bytes)]
    job = manager.begin([GroupWrite(1, None, added)])
    with pytest.raises(DiskFull):
        job.run()
    manager.disk_is_full(job)
    idle(manager)
    assert manager.is_disk_full
    files.capacity_bytes = None
    job.run()
    manager.complete(job)
    assert not manager.is_disk_full
    assert all_entries(log_of(reopened(files, manager), 1)) == added


@pytest.mark.slow
@pytest.mark.parametrize("is_direct", [False, True])
def test_a_crash_at_any_step_of_shrinking_and_growing_loses_nothing(is_direct: bool) -> None:
    options = {"segment_bytes": FULL_BYTES, "is_direct": is_direct}
    for step in range(1, 200):
        files, manager = on_fake_disk(None, **options)
        append(manager, 1, [large(1)])
        change(manager, GroupChange(1, is_removed=True))
        files.stop_at = files.operations + step
        acknowledged = []
        with contextlib.suppress(Crashed, Poisoned):
            idle(manager)
            for added in map(large, range(1, 5)):
                append(manager, 2, [added])
                acknowledged.append(added)
            break
        for mode in CrashMode:
            _, survivor = on_fake_disk(files.crash(mode, random.Random(step)), **options)
            assert (survivor.damage_of(1), survivor.truncation) == (None, None)
            assert all_entries(log_of(survivor, 2))[: len(acknowledged)] == acknowledged
            assert not acknowledged or survivor.groups() == [2]
    assert 20 < step < 199
