"""A new layout has what it is told to have. `test_shard_count.py` breaks it off everywhere."""

import contextlib
from pathlib import Path

import pytest

from rafter_core.entries import HardState
from rafter_core.membership import Membership
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import DataDirectoryError
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.identity import Identity
from rafter_storage.layout_writer import GroupCopy, LayoutWriter, ReshardingProgress, group_copy
from rafter_storage.salvage import EditedLog
from rafter_storage.segment import draw_seed
from tests.storage.support import SEGMENT_BYTES, all_entries, entries

TARGET = Identity(1, "demo", 1, 5, 9, 1, 2, 4)


@pytest.fixture
def directory(tmp_path: Path) -> DataDirectory:
    return DataDirectory.acquire(tmp_path / "node")


def test_groups_are_written_to_their_shards_and_can_be_read_again(directory: DataDirectory) -> None:
    reports: list[ReshardingProgress] = []
    writer = LayoutWriter(directory, TARGET, SEGMENT_BYTES, reports.append, draw_seed)
    writer.check_place()
    log = EditedLog(None, 1, 0, entries(1, 5))
    metadata = GroupMetadata(memberships=((0, Membership((1,))),))
    writer.write([[GroupCopy(2, log, HardState(3, 1, 4), metadata)], []], 1000)
    assert reports[-1].groups_done == 1
    assert writer.wanted_bytes > 2 * SEGMENT_BYTES
    with contextlib.ExitStack() as stack:
        managers = [writer.open_log(TARGET.layout, shard, stack) for shard in range(2)]
        assert [manager.groups() for manager in managers] == [[2], []]
        copy = group_copy(managers[0], 2)
        assert (copy.hard_state, copy.metadata) == (HardState(3, 1, 4), metadata)
        assert all_entries(managers[0].group_log(2, Membership(()))) == entries(1, 5)
    with pytest.raises(DataDirectoryError, match="shards-00004 is in the way"):
        writer.check_place()
