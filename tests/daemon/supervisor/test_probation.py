"""Which clusters a call can stop."""

from pathlib import Path

import pytest

from rafter_storage.data_directory import DataDirectory
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafterd.config.loading import load_config
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.probation import PROBATION_SECONDS, STOOD_DOWN_FILE, Probation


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
