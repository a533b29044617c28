"""The map at the end of a log: which incarnation of each node a starting node accepts."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_core import Entry, EntryKind, Membership
from rafter_storage.group_state import GroupWrite
from rafter_storage.segment_manager import SegmentManager
from rafterd.cluster_map.layout import AddNode, ForgetNode, Stage, StageNode
from rafterd.cluster_map.records import (
    Command,
    CreateMap,
    GroupRecord,
    MapState,
    NodeRecord,
    Phase,
    RaiseLevel,
    ReplacementProgress,
    ReplaceNode,
    UpdateNode,
    pack_command,
)
from rafterd.cluster_map.system_group import map_at_log_end

CREATE_MAP = CreateMap(
    [NodeRecord(1, 0, "a", 1), NodeRecord(2, 0, "b", 2)],
    [GroupRecord(1, 0, 9999, [1, 2]), GroupRecord(2, 10_000, 16383, [2, 1])],
)


def updated(node: int, incarnation: int) -> UpdateNode:
    return UpdateNode(NodeRecord(node, incarnation, "h", 5, 1, "c", 6))


@pytest.fixture
def store(tmp_path: Path) -> Iterator[SegmentManager]:
    store = SegmentManager(tmp_path, segment_bytes=1 << 20, tail_bytes_max=1)
    store.create()
    store.open()
    yield store
    store.close()


def write(store: SegmentManager, *commands: Command) -> None:
    """Write the log of the system group, with entries from index 1 on."""
    store.group_log(0, Membership((1,)))
    for index, command in enumerate(commands, 1):
        entry = Entry(1, index, EntryKind.NORMAL, pack_command(command))
        job = store.begin([GroupWrite(0, None, [entry])])
        job.run()
        store.complete(job)


@pytest.mark.slow
@pytest.mark.parametrize(("commit", "incarnation"), [(1, 102), (2, 102), (3, 102), (4, 7), (5, 7)])
def test_an_incarnation_that_only_uncommitted_entries_admit_is_refused(
    store: SegmentManager, commit: int, incarnation: int
) -> None:
    write(
        store,
        CREATE_MAP,
        updated(2, 102),
        ReplaceNode(2, 102),
        ReplacementProgress(2, 102, Phase.LEAVING, [0, 1, 2]),
        updated(2, 7),
    )
    state = map_at_log_end(MapState(), store.group_log(0, Membership((1,))), 0, commit)
    assert state.nodes[2].incarnation == incarnation


def test_a_node_that_was_forgotten_is_unknown(store: SegmentManager) -> None:
    removed = StageNode(3, Stage.REMOVING), ForgetNode(3)
    write(store, CREATE_MAP, RaiseLevel(1), AddNode(3, "c", 1), updated(3, 103), *removed)
    state = map_at_log_end(MapState(), store.group_log(0, Membership((1,))), 0, 1)
    assert list(state.nodes) == [1, 2]


@pytest.mark.parametrize(("commit", "level"), [(0, 0), (1, 0), (2, 1), (3, 1)])
def test_a_level_counts_once_it_is_known_to_be_committed(
    store: SegmentManager, commit: int, level: int
) -> None:
    write(store, CREATE_MAP, RaiseLevel(1), updated(2, 102))
    log = store.group_log(0, Membership((1,)))
    assert map_at_log_end(MapState(), log, 0, commit).feature_level == level
    raised = MapState(feature_level=1)
    assert map_at_log_end(raised, log, 3, commit).feature_level == 1


def test_a_damaged_log_gives_the_map_before_the_damage(
    store: SegmentManager, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    write(store, CREATE_MAP, updated(2, 102), updated(1, 101))
    log = store.group_log(0, Membership((1,)))
    for commit in range(4):
        assert map_at_log_end(MapState(), log, 0, commit).version == 3
    assert map_at_log_end(map_at_log_end(MapState(), log, 0, 0), log, 3, 3).version == 3
    (segment,) = tmp_path.glob("wal/*1.log")
    content = bytearray(segment.read_bytes())
    content[content.index(pack_command(updated(2, 102)))] ^= 1
    segment.write_bytes(content)
    assert map_at_log_end(MapState(), log, 0, 0).version == 1
    assert any("log is damaged group=0 " in text for text in caplog.messages)
