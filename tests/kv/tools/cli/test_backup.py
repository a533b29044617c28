"""`rafter-cli backup` as a process: no file that looks whole and is not."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from rafter_kv.tools.backup.file_store import file_store
from rafter_kv.version import RAFTER_VERSION
from tests.kv.tools.backup.backups import ClusterServer, images, put_backup, server
from tests.kv.tools.cli.kit import environment, run, run_on_terminal
from tests.support import warm

__all__ = ["images", "server"]


@pytest.mark.slow
def test_a_backup_is_taken_verified_and_replaced(server: ClusterServer, tmp_path: Path) -> None:
    path = tmp_path / "backup"
    path.write_bytes(b"an older one")
    done = run(server, "backup", str(path))
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(b"24 keys of 2023-11-14 22:13:20 UTC in ")
    assert os.listdir(tmp_path) == ["backup"]
    assert path.stat().st_mode & 0o777 == 0o600
    piped = run(server, "backup", "-")
    assert piped.stdout == path.read_bytes()
    assert piped.stderr.startswith(b"24 keys of ")
    verified = run("127.0.0.1:1", "backup", "verify", str(path), "-o", "json")
    assert json.loads(verified.stdout) == {
        "moment_ms": 1_700_000_000_123,
        "version": RAFTER_VERSION,
        "groups": 2,
        "keys": 24,
        "databases": {"0": 12, "3": 12},
        "types": dict.fromkeys(("hash", "list", "set", "stream", "string", "zset"), 4),
        "scripts": 1,
        "libraries": 1,
    }
    from_pipe = run("127.0.0.1:1", "backup", "verify", "-", stdin=piped.stdout)
    assert from_pipe.stdout.startswith(b"sound: 24 keys of 2023-11-14 22:13:20 UTC (db0: 12, ")


def test_a_failed_backup_keeps_the_old_file(server: ClusterServer, tmp_path: Path) -> None:
    path = tmp_path / "backup"
    path.write_bytes(b"an older one")
    server.images = {1: server.images[1], 2: server.images[2][:-1]}
    done = run(server, "backup", str(path))
    assert done.returncode == 1
    assert done.stderr.startswith(b"Error: the snapshot data of a group cannot be read: frame")
    assert path.read_bytes() == b"an older one"
    assert os.listdir(tmp_path) == ["backup"]


@pytest.mark.slow
def test_a_directory_keeps_the_newest_backups(server: ClusterServer, tmp_path: Path) -> None:
    for name in ("rafter-20200101T000000Z.backup", "rafter-20210101T000000Z.backup", "mine"):
        put_backup(file_store(str(tmp_path)), name, "aa")
    (tmp_path / "rafter-20220101T000000Z.backup.partial").touch()  # of one that was killed
    done = run(server, "backup", "--keep", "2", str(tmp_path))
    assert done.returncode == 0, done.stderr
    kept = ["mine", "rafter-20210101T000000Z.backup", "rafter-20231114T221320Z.backup"]
    assert sorted(os.listdir(tmp_path)) == kept
    wrong = ((str(tmp_path),), ("--keep", "2", str(tmp_path / "file")), ("s3://bucket/folder/",))
    for arguments in wrong:
        assert run(server, "backup", *arguments).returncode == 2


@pytest.mark.slow
def test_list_lists_a_folder_and_does_not_become_a_file(
    server: ClusterServer, tmp_path: Path
) -> None:
    put_backup(file_store(str(tmp_path)), "rafter-20200101T000000Z.backup", "aa")
    for name in ("0.000Z-1.copy", "1.000Z.log", "2.500Z.log"):
        (tmp_path / f"rafter-20210101T00000{name}").touch()
    listed = json.loads(run(server, "backup", "list", str(tmp_path), "-o", "json").stdout)
    assert [(row["first"], row["last"], row["content"].split(",")[0]) for row in listed] == [
        ("2020-01-01 00:00:00 UTC", "2020-01-01 00:00:00 UTC", "rafter-20200101T000000Z.backup"),
        ("2021-01-01 00:00:01 UTC", "2021-01-01 00:00:02 UTC", "2 restore points of a full copy"),
    ]
    assert (run(server, "backup", "list").returncode, server.commands) == (2, [])


@pytest.mark.slow
def test_a_file_named_like_a_verb_is_still_written_with_a_warning(
    server: ClusterServer, tmp_path: Path
) -> None:
    variables = environment(str(server.endpoint))
    done = warm.run("rafter_kv.cli", "backup", "check", environment=variables, directory=tmp_path)
    assert (done.returncode, os.listdir(tmp_path)) == (0, ["check"])
    assert b"'check' is not a command" in done.stderr


@pytest.mark.slow
def test_a_device_or_a_pipe_keeps_its_name_and_a_link_too(
    server: ClusterServer, tmp_path: Path
) -> None:
    assert run(server, "backup", "/dev/null").returncode == 0
    assert Path("/dev/null").is_char_device()
    link = tmp_path / "link"
    link.symlink_to("target")
    assert run(server, "backup", str(link)).returncode == 0
    assert link.is_symlink()
    assert (tmp_path / "target").stat().st_size > 1000


@pytest.mark.slow
def test_an_unwritable_path_is_reported(server: ClusterServer, tmp_path: Path) -> None:
    done = run(server, "backup", str(tmp_path / "nowhere" / "backup"))
    assert done.returncode == 1
    assert done.stderr.endswith(b"cannot be written: No such file or directory\n")
    code, output = run_on_terminal(server, "backup", "-")
    assert code == 2
    assert "cannot write a backup to a terminal" in output


@pytest.mark.slow
def test_damage_is_reported_with_its_offset(server: ClusterServer, tmp_path: Path) -> None:
    path = tmp_path / "backup"
    assert run(server, "backup", str(path)).returncode == 0
    data = bytearray(path.read_bytes())
    data[len(data) // 4] ^= 1
    path.write_bytes(data[:-5])
    done = run(server, "backup", "verify", str(path))
    assert done.returncode == 1
    first, second, third = done.stderr.decode().splitlines()
    assert "a block of group 1 does not match its checksum" in first
    assert second.endswith(f"to {len(data) - 5:,}: a block is truncated")
    assert third == f"Error: {path} is damaged in 2 places"
    path.write_bytes(b"REDIS0011")
    done = run(server, "backup", "verify", str(path))
    assert b"not a rafter backup" in done.stderr


@pytest.mark.slow
def test_a_missing_file_or_wrong_option_shows_the_usage(server: ClusterServer) -> None:
    for arguments in ((), ("--nope", "file"), ("a", "b")):
        done = run(server, "backup", *arguments)
        assert (done.returncode, server.commands) == (2, [])
    assert b"Write a consistent backup" in run(server, "backup", "--help").stdout


@pytest.mark.slow
@pytest.mark.parametrize(
    ("word", "is_typo"), [("verfy", True), ("verify.bak", False), ("daily", False)]
)
def test_a_file_named_almost_like_a_subcommand_gets_a_hint(
    server: ClusterServer, tmp_path: Path, word: str, is_typo: bool
) -> None:
    variables = environment(str(server.endpoint))
    done = warm.run("rafter_kv.cli", "backup", word, environment=variables, directory=tmp_path)
    assert (done.returncode, b"did you mean" in done.stderr) == (0, is_typo)


@pytest.mark.slow
def test_a_backup_that_cannot_include_the_users_fails_unless_they_are_left_out(
    server: ClusterServer, tmp_path: Path
) -> None:
    server.handlers[b"ACL"] = lambda _: b"-NOPERM no\r\n"
    done = run(server, "backup", str(tmp_path / "backup"))
    assert (done.returncode, [*tmp_path.iterdir()]) == (1, [])
    assert b"+acl|list" in done.stderr
    assert run(server, "backup", "--without-users", str(tmp_path / "backup")).returncode == 0
