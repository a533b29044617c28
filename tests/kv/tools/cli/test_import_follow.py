import re
import signal
from pathlib import Path

import pytest

from tests.cluster.manual import ROOT
from tests.kv.data.rdb.contents import contents, play
from tests.kv.data.rdb.redis_values import ask
from tests.kv.tools.cli.kit import following, run
from tests.kv.tools.importing.imports import AT_ONCE
from tests.support.redis_server import running_redis
from tests.support.tools import need_tool
from tests.support.waiting import wait_for


@pytest.mark.slow
def test_it_survives_a_lost_history_and_a_premature_finish(tmp_path: Path) -> None:
    program, log = need_tool("redis-server"), tmp_path / "log"
    (rules,) = re.findall(
        r"A Redis user needs `([^`]+)`", (ROOT / "docs/guides/migrating.md").read_text()
    )
    with (
        running_redis(
            tmp_path, *AT_ONCE, "--enable-debug-command", "yes", program=program
        ) as source,
        running_redis(tmp_path, program=program) as target,
    ):
        play(source, f"ACL SETUSER mover on >secret {rules}; SET old 1")
        where, url = f"127.0.0.1:{target.port}", f"redis://mover:secret@127.0.0.1:{source.port}"
        with following(where, url, log) as process:
            play(source, "DEBUG CHANGE-REPL-ID; CLIENT KILL TYPE replica; RENAME old new")
            wait_for(lambda: log.read_text().count("keys loaded") == 2, "it has loaded again")
            process.send_signal(signal.SIGTERM)
            wait_for(
                lambda: ask(source, "INCR", "n") and "still write" in log.read_text(),
                "it notices the writes",
            )
        assert contents(target.port) == contents(source.port)
        assert b"needs an empty cluster" in run(where, "import", "--follow", url).stderr
        play(target, "FLUSHALL")
        play(source, "ACL SETUSER mover -psync")
        assert b"refuses PSYNC: NOPERM" in run(where, "import", "--follow", url).stderr


def test_keys_of_unsupported_types_need_a_flag(tmp_path: Path) -> None:
    with (
        running_redis(tmp_path, *AT_ONCE, program=need_tool("redis-server")) as source,
        running_redis(tmp_path) as target,
    ):
        play(source, "SET a 1; ARSET array 0 x")
        where, url = f"127.0.0.1:{target.port}", f"redis://127.0.0.1:{source.port}"
        refused = run(where, "import", "--follow", url)
        assert (refused.returncode, ask(target, "DBSIZE")) == (1, 0)
        assert b"--skip-unsupported" in refused.stderr
        with following(where, url, tmp_path / "log", "--skip-unsupported"):
            play(source, "ARSET later 0 x")
        assert ask(target, "KEYS", "*") == [b"a"]


@pytest.mark.slow
def test_it_follows_a_full_source_with_one_database(tmp_path: Path) -> None:
    with (
        running_redis(tmp_path, *AT_ONCE, "--databases", "1") as source,
        running_redis(tmp_path, "--maxmemory-policy", "allkeys-lru") as target,
    ):
        play(source, "MSET a 1 b 2; CONFIG SET maxmemory 1")
        url = f"redis://127.0.0.1:{source.port}"
        with following(f"127.0.0.1:{target.port}", url, tmp_path / "log"):
            play(source, "CONFIG SET maxmemory 0; COPY a c; CONFIG SET maxmemory 1; DEL b")
        assert ask(target, "MGET", "a", "b", "c") == [b"1", None, b"1"]
        assert ask(target, "DBSIZE") == 2
