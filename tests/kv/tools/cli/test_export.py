"""Exports of real clusters are in tests/cluster/importing/test_moving.py."""

from pathlib import Path

from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import run, run_on_terminal


def test_a_failed_export_leaves_the_old_file(tmp_path: Path) -> None:
    path = tmp_path / "dump.rdb"
    path.write_bytes(b"old")
    with RespServer() as server:
        server.handlers[b"RAFTER.STATUS"] = lambda _: b"-NOPERM no\r\n"
        assert run(server, "export", str(path)).returncode == 1
        assert "RDB file to a terminal" in run_on_terminal(server, "export", "-")[1]
    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"old"]
