"""The number of groups when the configuration names none. tests/cluster has real peers."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from rafter_storage.data_directory import DataDirectory
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.identity import Identity
from rafterd.config.loading import load_config
from rafterd.config.schema import Config
from rafterd.counters import Counter
from rafterd.library.api.config import NodeConfig
from rafterd.main import main
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.bootstrap import (
    PROBATION_SECONDS,
    STOOD_DOWN_FILE,
    Probation,
    with_stored_groups,
)
from rafterd.supervisor.node import _load_identity, reshard
from rafterd.supervisor.notify import Notifier
from tests.daemon.shard_kit import make_config


def found(config: Config) -> tuple[DataDirectory, Identity]:
    directory = DataDirectory.acquire(Path(config.node.data_dir))
    identity = reshard(config, directory, _load_identity(config, directory), Notifier({}))
    directory.release()
    return directory, identity


@pytest.mark.parametrize(
    ("stored", "configured", "expected"),
    [
        (0, 0, (1, True)),
        (1, 0, (1, True)),
        (8, 0, (8, False)),
        (1, 1, (1, False)),
        (8, 1, (1, False)),
    ],
)
def test_the_data_directory_decides_unless_the_configuration_does(
    tmp_path: Path, stored: int, configured: int, expected: tuple[int, bool]
) -> None:
    if stored:
        found(make_config(tmp_path, groups=stored))
    cluster = with_stored_groups(make_config(tmp_path, groups=configured)).cluster
    assert (cluster.groups, cluster.is_automatic) == expected


@pytest.mark.parametrize(("stored", "shown"), [(1, 0), (8, 8)])
def test_offline_commands_use_the_stored_number(tmp_path: Path, stored: int, shown: int) -> None:
    directory, _ = found(make_config(tmp_path, groups=stored))
    result = CliRunner().invoke(
        main, ["config", "show", "--set", f"node.data_dir={directory.path}"]
    )
    assert f"\ngroups = {shown}\n" in result.output


def test_the_library_keeps_its_cluster_id(tmp_path: Path) -> None:
    config = NodeConfig(node_id=1, data=tmp_path, peers={1: "127.0.0.1:17379"})
    assert config.host_config().cluster.groups == 8


def start(path: Path, running_seconds: float = 0.0) -> Probation:
    directory, times = DataDirectory(path, None, REAL_FILE_SYSTEM), iter([0.0])
    probation = Probation(load_config().config, directory, lambda: next(times, running_seconds))
    directory.identity_path.touch()
    return probation


def called() -> SharedState:
    shared = SharedState(1, 1, [1])
    shared.set_counter(0, Counter.FORMER_PEER, 2)
    return shared


def test_a_new_cluster_stands_down_across_restarts_until_the_operator_objects(
    tmp_path: Path,
) -> None:
    assert not start(tmp_path).poll(SharedState(1, 1, [1]))
    assert start(tmp_path).poll(called())
    assert start(tmp_path).has_stood_down
    (tmp_path / STOOD_DOWN_FILE).unlink()
    assert not start(tmp_path).poll(called())


@pytest.mark.parametrize(("seconds", "nodes"), [(PROBATION_SECONDS, [1]), (0.0, [1, 2])])
def test_no_call_stops_an_established_cluster(
    tmp_path: Path, seconds: float, nodes: list[int]
) -> None:
    probation = start(tmp_path, seconds)
    assert not probation.poll(SharedState(1, 1, nodes))
    assert not probation.poll(called())
    assert not start(tmp_path).poll(called())
