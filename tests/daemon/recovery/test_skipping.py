"""Skipping changes one payload, atomically, and gets a node going that failed at that entry."""

import random
from pathlib import Path

import pytest
from click.testing import CliRunner

from rafter_core.entries import Entry, HardState
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.group_state import GroupWrite
from rafter_storage.identity import check_identity
from rafterd.config.loading import load_config
from rafterd.main import main
from rafterd.recovery.skipped_entry import CannotSkip
from rafterd.recovery.skipping import skip_entry
from rafterd.supervisor.node_identity import identity_from_config
from rafterd.testing.fake_disk import CrashMode
from rafterd.testing.fake_faults import Crashed
from rafterd.testing.fake_file_system import FakeFileSystem
from tests.cluster.kit import Cluster
from tests.cluster.workload import connect
from tests.daemon.recovery.stopped_node import (
    contents,
    entries_of,
    make_config,
    make_node,
    payload,
    usual_logs,
)
from tests.support.waiting import wait_for


@pytest.fixture
def files() -> FakeFileSystem:
    files = FakeFileSystem(is_journaled=False)
    config = make_config(files.base / "n1")
    make_node(config, files, usual_logs(config))
    files.settle()
    return files


def skip(files: FakeFileSystem, group: int = 1, index: int = 3) -> None:
    path = files.base / "n1"
    assert skip_entry(make_config(path), path, group, index, lambda *_: True, files)


def logs_on(files: FakeFileSystem) -> dict[int, tuple[HardState, list[Entry]]]:
    config = make_config(files.base / "n1")
    directory = DataDirectory.acquire(files.base / "n1", files=files)
    identity = check_identity(directory, identity_from_config(config))
    directory.release()
    assert identity is not None
    return contents(config, identity, files)


@pytest.mark.slow
def test_a_crash_at_any_operation_leaves_the_old_logs_or_the_new(files: FakeFileSystem) -> None:
    old, new = logs_on(files.crash(CrashMode.KEPT)), logs_on(files.crash(CrashMode.KEPT))
    new[1][1][2] = new[1][1][2]._replace(payload=b"")
    whole = files.crash(CrashMode.KEPT)
    skip(whole)
    for stop_at in range(1, whole.operations + 1):
        broken = files.crash(CrashMode.KEPT)
        broken.stop_at = stop_at
        with pytest.raises((Crashed, StorageError, OSError)):
            skip(broken)
        for mode in CrashMode:
            assert logs_on(broken.crash(mode, random.Random(stop_at))) in (old, new)
    assert logs_on(whole) == new != old


@pytest.mark.parametrize(("group", "index", "reason"), [(9, 1, "no replica"), (1, 8, "ends at 7")])
def test_a_missing_entry_is_refused(
    files: FakeFileSystem, group: int, index: int, reason: str
) -> None:
    with pytest.raises(CannotSkip, match=reason):
        skip(files, group, index)


@pytest.mark.parametrize("size", [1, 40_000])
def test_a_node_names_the_fatal_entry_and_serves_after_it_is_skipped(
    tmp_path: Path, size: int
) -> None:
    node = Cluster(tmp_path, 1, groups=1, shards=2)[1]
    log = entries_of(
        payload(1, b"SET a 1"), payload(2, b"FATAL k " + b"x" * size), payload(3, b"SET b 2")
    )
    config = load_config(node.config_path).config
    make_node(config, REAL_FILE_SYSTEM, {1: GroupWrite(1, HardState(1, 1, 3), log)})
    command = "wal skip --group 1 --index 2"
    arguments = [*command.split(), "--config", str(node.config_path)]
    try:
        node.start()
        wait_for(lambda: f"rafterd {command}" in node.log(), "the node names the entry")
        node.terminate()
        assert CliRunner().invoke(main, arguments).exit_code == 2
        for option, said in (("--dry-run", "FATAL k"), ("--yes", "FATAL k"), ("--yes", "nothing")):
            result = CliRunner().invoke(main, [*arguments, option])
            assert (result.exit_code, said in result.output) == (0, True), result.output
        node.start()
        node.wait_ready()
        with connect(node.client_port) as client:
            assert client.mget("a", "b") == [b"1", b"2"]
        assert CliRunner().invoke(main, [*arguments, "--yes"]).exit_code == 1
    finally:
        node.kill()
