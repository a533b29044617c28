"""What `rafterd wal` and `rafterd snapshot` have in common."""

import contextlib
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from rafter_storage.data_directory import DataDirectory
from rafterd.offline_tools import snapshot as snapshot_command
from rafterd.offline_tools import wal as wal_command
from tests.daemon.offline_tools.stored_node import run, shard, snapshot_of
from tests.storage.support import segment_files
from tests.storage.verification_support import flipped, tree_of


def test_commands_never_write(node: Path) -> None:
    before = tree_of(node)
    for arguments in (
        ("wal", "verify", node),
        ("wal", "dump", "--entries", node),
        ("snapshot", "verify", snapshot_of(node)),
    ):
        assert run(*arguments).exit_code == 0
    assert tree_of(node) == before


def test_inspecting_a_running_node_needs_force(node: Path) -> None:
    directory = DataDirectory.acquire(node)
    try:
        for command, path in (
            (("wal", "verify"), node),
            (("wal", "verify"), shard(node, 0) / "wal"),
            (("wal", "dump"), shard(node, 0)),
            (("snapshot", "verify"), snapshot_of(node)),
            (("snapshot", "verify"), snapshot_of(node) / "state"),
        ):
            result = run(*command, path)
            assert (result.exit_code, result.stdout) == (2, "")
            assert f"{node} is in use by process {os.getpid()}: stop it" in result.stderr
            assert run(*command, "--force", path).exit_code == 0
    finally:
        directory.release()


@pytest.mark.parametrize("is_damaged", [True, False])
def test_damage_found_while_a_node_starts_is_not_trusted(
    node: Path, monkeypatch: pytest.MonkeyPatch, is_damaged: bool
) -> None:
    """The node starts after the first check of the lock, and writes while files are read."""
    started: list[DataDirectory] = []

    def starting(verify: Callable[..., object]) -> Callable[..., object]:
        def verify_meanwhile(*arguments: object) -> object:
            started.append(DataDirectory.acquire(node))
            return verify(*arguments)

        return verify_meanwhile

    for module, name in (
        (wal_command, "verify_node"),
        (wal_command, "verify_log"),
        (snapshot_command, "verify_path"),
    ):
        monkeypatch.setattr(module, name, starting(getattr(module, name)))
    segment = segment_files(shard(node, 0))[0]
    for command, path, damaged in (
        ("wal", node, segment),
        ("wal", shard(node, 0) / "wal", segment),
        ("snapshot", snapshot_of(node), snapshot_of(node) / "state"),
    ):
        with flipped(damaged, 0) if is_damaged else contextlib.nullcontext():
            result = run(command, "verify", path)
        assert len(started) == 1
        started.pop().release()
        if is_damaged:
            assert (result.exit_code, result.stdout) == (2, "")
            assert f"{node} is in use by process {os.getpid()}: stop it" in result.stderr
        else:
            assert (result.exit_code, result.stderr) == (0, "")


@pytest.mark.parametrize("command", [("wal", "verify"), ("wal", "dump"), ("snapshot", "verify")])
def test_a_wrong_path_is_not_reported_as_damage(tmp_path: Path, command: tuple[str, str]) -> None:
    result = run(*command, tmp_path / "nowhere")
    assert (result.exit_code, result.stdout) == (2, "")
    assert result.stderr == f"rafterd: there is no {tmp_path / 'nowhere'}\n"
    (tmp_path / "file").write_bytes(b"")
    assert run(*command, tmp_path / "file").exit_code in {1, 2}


def test_directory_of_something_else_is_refused(tmp_path: Path) -> None:
    result = run("wal", "verify", tmp_path)
    assert result.exit_code == 2
    assert "is not a data, shard or log directory" in result.stderr


def test_dump_needs_the_identity_and_a_shard_does_not(node: Path) -> None:
    (node / "identity").write_bytes(b"?")
    result = run("wal", "dump", node)
    assert result.exit_code == 2
    assert "identity" in result.stderr
    assert run("wal", "dump", shard(node, 0)).exit_code == 0
