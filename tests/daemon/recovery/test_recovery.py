"""A recovery is atomic, keeps all entries, and makes this node the only member."""

from __future__ import annotations

import itertools
import json
import random
from pathlib import Path

import pytest

from rafter_core.entries import EntryKind, HardState
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import DataDirectoryError, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.group_state import GroupWrite
from rafter_storage.identity import Identity, read_identity
from rafter_storage.replica_marks import ReplicaMarks
from rafterd.cluster_map.records import Command, RaiseLevel, pack_command
from rafterd.cluster_map.sharding import CreateGroups, SpreadSlots, StartMigration
from rafterd.cluster_map.sharding_changes import table_of
from rafterd.config.schema import Config
from rafterd.multiraft.placement import node_of
from rafterd.recovery.recovery import open_recovery
from rafterd.recovery.sole_member import map_at_end
from rafterd.testing.fake_disk import CrashMode
from rafterd.testing.fake_faults import Crashed
from rafterd.testing.fake_file_system import FakeFileSystem
from tests.daemon.recovery.migrated_logs import KEYS, applied, entries_of, logs_of, stored
from tests.daemon.recovery.stopped_node import (
    GROUPS,
    NOW,
    contents,
    make_config,
    make_node,
    map_entries,
    usual_logs,
)
from tests.kv.tools.cli.logged_cluster import LoggedCluster
from tests.storage.fake_support import once_per_disk


@pytest.fixture
def files() -> FakeFileSystem:
    files = FakeFileSystem(is_journaled=False)
    config = config_on(files)
    make_node(config, files, usual_logs(config))
    files.settle()
    return files


def config_on(files: FakeFileSystem) -> Config:
    return make_config(files.base / "n1")


def recover(files: FakeFileSystem) -> bool:
    """Do a whole recovery; return whether there was something to do."""
    draw = itertools.count(1000).__next__
    with open_recovery(config_on(files), files.base / "n1", NOW, files, draw) as recovery:
        if recovery.is_alone:
            return False
        recovery.run()
    return True


def identity_on(files: FakeFileSystem) -> Identity:
    return read_identity(DataDirectory(files.base / "n1", None, files))


def test_all_entries_stay_and_count_as_committed(files: FakeFileSystem) -> None:
    config = config_on(files)
    assert recover(files)
    identity = identity_on(files)
    assert (identity.layout, identity.recovered) == (2, "2026-03-01T09:30:00+00:00")
    found = contents(config, identity, files)
    assert list(found) == [0, 2, 1, 3]
    for group, write in usual_logs(config).items():
        hard_state, after = found[group]
        before = list(write.entries)
        assert after[: len(before)] == before
        assert hard_state.commit == after[-1].index > before[-1].index
        assert write.hard_state is not None
        assert hard_state.term == after[-1].term > write.hard_state.term + 100
        assert hard_state.vote == 1


def test_a_second_recovery_has_nothing_to_do(files: FakeFileSystem) -> None:
    assert recover(files)
    before = contents(config_on(files), identity_on(files), files)
    assert not recover(files)
    assert contents(config_on(files), identity_on(files), files) == before


def test_a_report_of_what_was_found_stays_in_the_data_directory(files: FakeFileSystem) -> None:
    recover(files)
    report = json.loads(files.contents(files.base / "n1/recovery"))
    assert (report["recovered"], report["given_up"]) == ("2026-03-01T09:30:00+00:00", [2, 3])
    assert report["groups"][1] == {"group": 1, "last_term": 4, "last_index": 7, "committed": 5}


def state_after(files: FakeFileSystem) -> str:
    """Tell which of the two states a disk has."""
    config, identity = config_on(files), identity_on(files)
    found = contents(config, identity, files)
    for group, write in usual_logs(config).items():
        assert found[group][1][: len(write.entries)] == list(write.entries)
    is_old = all(found[group][0] == write.hard_state for group, write in usual_logs(config).items())
    if is_old:
        assert (identity.layout, identity.recovered) == (1, "")
        return "old"
    with open_recovery(config, files.base / "n1", NOW, files) as recovery:
        assert recovery.is_alone
    return "alone"


@pytest.mark.slow
def test_a_recovery_that_is_killed_at_any_operation_can_be_repeated(files: FakeFileSystem) -> None:
    whole = files.crash(CrashMode.KEPT)
    recover(whole)
    look = once_per_disk(lambda left: state_after(left.crash(CrashMode.KEPT)))
    seen = []
    for stop_at in range(1, whole.operations + 1):
        broken = files.crash(CrashMode.KEPT)
        broken.stop_at = stop_at
        with pytest.raises((Crashed, StorageError, OSError)):
            recover(broken)
        states = set()
        for mode in CrashMode:
            states.add(look(broken.crash(mode, random.Random(stop_at))))
        seen.append(states)
    assert [key for key, _ in itertools.groupby(seen)] == [{"old"}, {"old", "alone"}, {"alone"}]


def test_a_failed_write_leaves_the_old_logs_alone(files: FakeFileSystem) -> None:
    files.fail("sync_data", 6, 5)
    with pytest.raises((StorageError, OSError)):
        recover(files)
    files.clear_failures()
    assert state_after(files) == "old"
    assert files.names(files.base / "n1") == ["identity", "lock", "shards-00001", "snapshots"]
    assert recover(files)


def test_groups_without_a_replica_here_get_one_and_begin_empty(tmp_path: Path) -> None:
    files = FakeFileSystem(is_journaled=False)
    config = make_config(files.base / "n1", nodes=(1, 2, 3, 4), replication=2)
    own = [group for group in range(1, GROUPS + 1) if 1 in config.members(group)]
    logs = usual_logs(config)
    make_node(config, files, {group: logs[group] for group in (0, *own)})
    with open_recovery(config, files.base / "n1", NOW, files) as recovery:
        missing = [found.group for found in recovery.groups if found.salvaged.is_empty]
        assert missing == [group for group in range(1, GROUPS + 1) if group not in own] != []
        recovery.run()
    marks = ReplicaMarks(files.base / "n1", files)
    for group in missing:
        mark = marks.find(group)
        assert mark is not None
        assert (node_of(mark.replica), mark.is_gone) == (1, False)
        hard_state, after = contents(config, identity_on(files), files)[group]
        assert hard_state.vote == mark.replica
        assert {entry.kind for entry in after} == {EntryKind.CONFIG_CHANGE_V2}
    with open_recovery(config, files.base / "n1", NOW, files) as again:
        assert again.is_alone


def test_a_single_node_recovers_without_its_damaged_data(tmp_path: Path) -> None:
    path = tmp_path / "n1"
    config = make_config(path, nodes=(1,), replication=1)
    identity = make_node(config, REAL_FILE_SYSTEM, usual_logs(config))
    with open_recovery(config, path, NOW) as recovery:
        assert recovery.is_alone
    log = next(path.glob("shards-00001/00001/wal/*.log"))
    log.write_bytes(log.read_bytes().replace(b"5/4", b"5/9"))  # in an entry of group 1
    with open_recovery(config, path, NOW) as recovery:
        assert not recovery.is_alone
        recovery.run()
    with open_recovery(config, path, NOW) as recovery:
        assert recovery.is_alone
    found = contents(config, identity._replace(layout=2), REAL_FILE_SYSTEM)
    assert found[1][1] == []
    assert found[3][1] == list(usual_logs(config)[3].entries)


def test_a_directory_without_data_is_refused_and_not_made(tmp_path: Path) -> None:
    config = make_config(tmp_path / "none")
    with (
        pytest.raises(DataDirectoryError, match="none contains no node data"),
        open_recovery(config, tmp_path / "none", NOW),
    ):
        pass
    assert not (tmp_path / "none").exists()


@pytest.mark.slow
@pytest.mark.parametrize("map_length", [0, 4, 8], ids=["lost", "lagging", "migrating"])
@pytest.mark.parametrize("missing", [3, 5], ids=["without source", "without target"])
def test_the_map_and_all_groups_get_one_table_whatever_the_map_knew(
    map_length: int, missing: int
) -> None:
    files = FakeFileSystem(is_journaled=False)
    config = config_on(files)
    with LoggedCluster(GROUPS) as cluster:
        cluster.put(KEYS, b"1")
        phases = cluster.migrate(range(13000, 16384), 5)
        assert [next(phases), next(phases)] == ["copying", "handed over"]
    commands: list[Command] = [
        RaiseLevel(2),
        SpreadSlots(5),
        CreateGroups(4, [[2, 3], [3, 1, 2]]),
        StartMigration(3, 5, cluster.table.pack()),
    ]
    map_log = (*(each.payload for each in map_entries(config)), *map(pack_command, commands))
    logs = logs_of(cluster) | {0: map_log[:map_length], missing: ()}
    writes = {
        group: GroupWrite(group, HardState(1, 1, 1), entries_of(log))
        for group, log in logs.items()
        if log
    }
    make_node(config, files, writes)
    assert recover(files)
    (loss,) = json.loads(files.contents(files.base / "n1/recovery"))["slot_losses"]
    assert ("10922 to 12999 have no data" if missing == 3 else "13000 to 16383 return") in loss
    with open_recovery(config, files.base / "n1", NOW, files) as again:
        assert again.is_alone
        state = map_at_end(again.groups[0].salvaged, files)
    assert (len(state.groups), state.sharding.is_running) == (5, False)
    assert state.sharding.number > table_of(state).epoch > 1
    found, keys = contents(config, identity_on(files), files), list[bytes]()
    for group in state.groups:
        machine = applied(each.payload for each in found[group][1] if each.kind is EntryKind.NORMAL)
        assert machine.migration.table == table_of(state)
        keys += stored(machine)
    lost = filter(cluster.groups[3].machine.owns, KEYS if missing == 3 else [])
    assert sorted([*keys, *lost]) == sorted(KEYS)
