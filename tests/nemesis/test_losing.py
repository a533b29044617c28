"""A node that loses its data is brought back, whatever happens to it on the way."""

import threading
from pathlib import Path
from typing import Any

import pytest

from tests.nemesis import losing
from tests.nemesis.losing import losing_data


class FakeNode:
    """A process that ends at once for the first few starts, as on a full disk."""

    def __init__(self, node: int, directory: Path, *, failed_starts: int = 0) -> None:
        self.node = node
        self.data_directory = directory
        self.is_running = True
        self._failed_starts = failed_starts
        self._starts = 0

    def kill(self) -> None:
        self.is_running = False

    def start(self) -> None:
        assert not self.is_running
        self._starts += 1
        self.is_running = self._starts > self._failed_starts


class FakeGround:
    def __init__(self, *nodes: FakeNode) -> None:
        self.cluster = nodes
        self.one_lost = threading.Lock()


@pytest.fixture(autouse=True)
def _cluster_that_agrees(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(losing, "_known_to_all", lambda others, lost: b"1")
    monkeypatch.setattr(losing, "_update_peers", lambda others, lost: True)
    monkeypatch.setattr(losing, "_give_up", lambda others, lost, incarnation: True)
    monkeypatch.setattr(losing, "is_in_its_place", lambda node, lost: lost.is_running)
    monkeypatch.setattr(losing, "ANSWER_SECONDS", 1.0)


@pytest.mark.parametrize("is_empty_first", [True, False])
def test_a_lost_node_that_ends_on_a_full_disk_is_started_until_it_has_its_place(
    tmp_path: Path, is_empty_first: bool
) -> None:
    (tmp_path / "identity").write_text("old")
    lost: Any = FakeNode(1, tmp_path, failed_starts=3)
    ground: Any = FakeGround(lost, FakeNode(2, tmp_path))
    with losing_data(ground, lost, is_empty_first=is_empty_first):
        assert not lost.is_running
        assert list(tmp_path.iterdir()) == []
    assert lost.is_running
