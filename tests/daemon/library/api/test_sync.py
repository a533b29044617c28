"""The blocking interface, called from many threads."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from rafter_storage.errors import StorageError
from rafterd.library.api.errors import NodeClosed, NotExecuted
from rafterd.library.api.sync import SyncNode
from tests.daemon.library.api.kit import configs
from tests.daemon.multiraft.machines import Counter


@pytest.mark.slow
def test_commands_of_many_threads_are_applied_once_and_survive_a_restart(tmp_path: Path) -> None:
    node = SyncNode(configs(tmp_path, 1)[1])
    with ThreadPoolExecutor(8) as pool, node:
        group = node.open_group(1, Counter)
        waiting = pool.submit(group.wait_for, "value", lambda value: value == 100)
        assert set(pool.map(group.propose, [b"1"] * 100)) == set(range(1, 101))
        assert waiting.result() == 100
        assert (group.leader, group.members.voters) == (1, (1,))
        assert group.while_leading(lambda _term, _lost: group.read("value")) == 100
        with pytest.raises(StorageError):
            SyncNode(node.config).start()
    assert "rafter-node" not in [thread.name for thread in threading.enumerate()]
    with pytest.raises(NodeClosed):
        group.propose(b"1")
    with node:
        assert node.open_group(1, Counter).read("value") == 100


def test_closing_ends_waits_and_leader_tasks(tmp_path: Path) -> None:
    is_leading = threading.Event()

    def task(_: int, lost: threading.Event) -> None:
        is_leading.set()
        assert lost.wait(60)

    with ThreadPoolExecutor(2) as pool, SyncNode(configs(tmp_path, 1)[1]) as node:
        group = node.open_group(1, Counter)
        waiting = pool.submit(group.wait_for, "value")
        leading = pool.submit(group.while_leading, task)
        assert is_leading.wait(60)
    assert isinstance(waiting.exception(), NodeClosed)
    assert isinstance(leading.exception(), NodeClosed)


def test_calls_that_cannot_succeed_raise(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with SyncNode(configs(tmp_path, 1)[1]) as node:
        group = node.open_group(1, Counter)
        group.propose(b"0")
        with pytest.raises(NotExecuted, match="not met in time"):
            group.wait_for("value", timeout=0.05)
        with pytest.raises(NotExecuted, match="no other voter"):
            group.transfer()
        with pytest.raises(RuntimeError, match="deadlock"):
            group.wait_for("value", lambda _: group.read("value"))
        with monkeypatch.context() as patch:
            patch.setattr(os, "getpid", os.getppid)
            with pytest.raises(RuntimeError, match="before a fork"):
                group.read("value")
