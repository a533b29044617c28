"""A purge removes obsolete records from segments and spares, and loses no others."""

import contextlib
import itertools
import random

import pytest

from rafter_storage.errors import Poisoned
from rafter_storage.group_state import GroupChange
from rafter_storage.segment_manager import SegmentManager
from rafterd.testing.fake_disk import CrashMode
from rafterd.testing.fake_faults import Crashed
from rafterd.testing.fake_file_system import FakeFileSystem
from tests.storage.log_on_fake_disk import large, on_fake_disk
from tests.storage.support import all_entries, append, change, do_chores, entry, log_of, write

KEPT = [*map(large, range(1, 5))]


def settle(manager: SegmentManager) -> None:
    do_chores(manager)
    while manager.needs_cleaning:
        write(manager)
        do_chores(manager)


def purge(manager: SegmentManager) -> None:
    manager.begin_purge()
    manager.purge()
    settle(manager)


def with_secrets() -> tuple[FakeFileSystem, SegmentManager]:
    """Return a log with obsolete records between live ones, and in a spare."""
    files, manager = on_fake_disk()
    for index in range(1, 5):
        append(manager, 1, [entry(index, payload=b"secret" * 5000)])
    for each in KEPT:
        append(manager, 2, [each])
        append(manager, 1, [entry(4 + each.index, payload=b"secret")])
    change(manager, GroupChange(1, snapshot=(8, 1), compact_to=8))
    write(manager)
    settle(manager)
    return files, manager


def secret_kinds(files: FakeFileSystem) -> set[str]:
    return {name.rpartition(".")[2] for name, data in files.images() if b"secret" in (data or b"")}


def test_a_purge_leaves_no_obsolete_record_and_is_not_repeated_without_new_ones() -> None:
    files, manager = with_secrets()
    assert secret_kinds(files) == {"log", "free"}
    purge(manager)
    assert not secret_kinds(files)
    operations = files.operations
    purge(manager)
    assert files.operations == operations
    assert all_entries(log_of(manager, 2)) == KEPT


@pytest.mark.slow
@pytest.mark.parametrize("mode", CrashMode)
def test_a_crash_at_any_step_of_a_purge_loses_nothing(mode: CrashMode) -> None:
    for steps in itertools.count(1):
        files, manager = with_secrets()
        files.stop_at = files.operations + steps
        with contextlib.suppress(Crashed, Poisoned):
            purge(manager)
            assert steps > 10
            return
        files, manager = on_fake_disk(files.crash(mode, random.Random(steps)))
        purge(manager)
        assert (all_entries(log_of(manager, 2)), secret_kinds(files)) == (KEPT, set())
