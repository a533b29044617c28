"""The examples, run as a user of the installed package would."""

from __future__ import annotations

import json
import os
import runpy
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from tests.cluster.manual import blocks
from tests.support.waiting import wait_for

EXAMPLES = Path(__file__).parents[3] / "examples"
DEADLINE_SECONDS = 60.0


def run(name: str, directory: Path) -> list[str]:
    """Run an example outside of the checkout, and return what it printed."""
    environment = {key: value for key, value in os.environ.items() if key != "PYTHONPATH"}
    done = subprocess.run(
        [sys.executable, EXAMPLES / f"{name}.py"], cwd=directory, env=environment, text=True,
        capture_output=True, check=False, timeout=DEADLINE_SECONDS,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_the_counter_example_resumes_after_a_restart(tmp_path: Path) -> None:
    assert {f"node {node} reads: 15" for node in (1, 2, 3)} <= {*run("counter", tmp_path)}
    lines = run("counter", tmp_path)
    assert {line.rpartition(" ")[2] for line in lines if "added" in line} == {"20", "25", "30"}


def test_the_database_has_the_notes_of_all_nodes_once_after_a_restart(tmp_path: Path) -> None:
    for _ in range(2):
        lines = run("sqlite_store", tmp_path)
        assert sorted(lines) == [
            f"node {node} reads notes of: [[1], [2], [3]]" for node in (1, 2, 3)
        ]


def test_the_lock_is_held_by_one_node_at_a_time_with_growing_tokens(tmp_path: Path) -> None:
    lines = run("lock_service", tmp_path)
    owners = [line.split()[1] for line in lines]
    assert owners[::2] == owners[1::2], "each is done before the next has the lock"
    assert [line.rpartition(" ")[2] for line in lines[::2]] == ["1", "2", "3"]


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def test_web_servers_with_embedded_nodes_share_their_writes(tmp_path: Path) -> None:
    pytest.importorskip("starlette")
    pytest.importorskip("uvicorn")
    server = subprocess.Popen([sys.executable, EXAMPLES / "http_kv.py"], cwd=tmp_path)
    try:
        put = urllib.request.Request("http://127.0.0.1:8081/greeting", b"hello", method="PUT")

        def is_stored() -> bool:
            try:
                answer: int = urllib.request.urlopen(put, timeout=10).status
            except urllib.error.HTTPError as error:
                error.close()
                return False
            except (urllib.error.URLError, ConnectionError):
                return False
            assert answer == 204
            return True

        wait_for(is_stored, "a server takes a value", DEADLINE_SECONDS)
        # Two nodes are enough for that.
        ports = (8081, 8082, 8083)
        wait_for(lambda: all(map(is_listening, ports)), "all servers listen", DEADLINE_SECONDS)
        for port in ports:
            answer = urllib.request.urlopen(f"http://127.0.0.1:{port}/greeting", timeout=10)
            assert answer.read() == b"hello"
        with pytest.raises(urllib.error.HTTPError, match="404") as missing:
            urllib.request.urlopen("http://127.0.0.1:8083/nothing", timeout=10)
        missing.value.close()
    finally:
        server.terminate()
        server.wait(DEADLINE_SECONDS)


ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 10 UNION ALL SELECT i + 1 FROM n)"


@pytest.mark.parametrize(
    "bad",
    [
        ["COMMIT"], ["ROLLBACK"], ["RELEASE command"], ["VACUUM"], ["PRAGMA query_only = 1"],
        ["SELECT ?", [2**63]], ["SELECT ?", ["\ud800"]], ["SELECT 1; SELECT 2"], [7], 7,
        ["DROP TABLE applied"], ["ALTER TABLE applied RENAME TO other"], ["DELETE FROM applied"],
        ["CREATE TRIGGER a BEFORE UPDATE ON applied BEGIN SELECT RAISE(FAIL, 'no'); END"],
        ["CREATE TEMP TABLE t (x)"], ["ATTACH ':memory:' AS other"], ["SELECT zeroblob(1e9)"],
        ["INSERT OR ROLLBACK INTO t VALUES (1, 0)"], ["INSERT INTO t (x) VALUES (5)"],
        [f"{ENDLESS} INSERT INTO t SELECT i, 0 FROM n WHERE i < 0"], [f"{ENDLESS} SELECT i FROM n"],
    ],
    ids=ascii,
)  # fmt: skip
def test_a_bad_statement_gets_an_error_and_affects_no_other(tmp_path, bad):
    database = runpy.run_path(str(EXAMPLES / "sqlite_store.py"))["Database"](tmp_path / "db")
    # Only older versions of SQLite let a command create this default.
    database.connection.execute("CREATE TABLE t (x, y DEFAULT (random()))")
    create = ["CREATE UNIQUE INDEX i ON t (x)"]
    commands = [create, ["INSERT INTO t VALUES (1, 0)"], bad, ["INSERT INTO t VALUES (2, 0)"]]
    results = database.apply_at(9, [json.dumps(command) for command in commands])
    assert [*map(type, results)] == [list, list, str, list]
    database.restore(database.snapshot().chunks())
    assert (database.applied_index(), database.query(["SELECT x FROM t"])) == (9, [[1], [2]])
    database.close()


def test_the_database_streams_one_state_while_commands_continue(tmp_path):
    database = runpy.run_path(str(EXAMPLES / "sqlite_store.py"))["Database"](tmp_path / "db")
    database.apply_at(1, ['["CREATE TABLE t AS SELECT zeroblob(2000000) AS x"]'])
    capture = database.snapshot()
    database.apply_at(2, ['["DELETE FROM t"]'])
    chunks = [*capture.chunks()]
    capture.close()
    assert max(map(len, chunks)) < 300_000
    database.snapshot()  # which the leader's overtakes
    database.restore(chunks)
    assert (database.applied_index(), database.query(["SELECT count(*) FROM t"])) == (1, [[1]])
    database.close()
    assert [path.name for path in tmp_path.iterdir()] == ["db"]


def test_raw_nodes_replicate_a_list(tmp_path):
    assert run("raw_node", tmp_path) == [str({node: ["hello", "raft"] for node in (1, 2, 3)})]


def test_the_example_of_the_python_client_runs(one_node, capsys):
    (code,) = blocks("docs/reference/client.md", "Example")
    exec(code.replace("127.0.0.1:7379", one_node.endpoints), {})
    assert capsys.readouterr().out == "b'hello'\n"
