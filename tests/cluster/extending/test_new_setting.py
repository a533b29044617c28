"""A new setting changes one source file: a node runs with one more field in its schema."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from rafterd.config import schema
from tests.cluster.kit import Cluster
from tests.support.waiting import wait_for

SECTION = '    """Logging to standard error."""\n'
FIELD = '''
    width: Annotated[int, Meta(ge=1, le=99), Flag("--log-width", "N"), Redis("log-width")] = 80
    """Width of a line."""
'''
LAUNCHER = """
import os, rafterd.config
rafterd.config.__path__.insert(0, os.getcwd())
from rafterd.main import main
main()
"""


def test_one_field_makes_a_complete_setting(tmp_path: Path) -> None:
    source = Path(schema.__file__).read_text(encoding="utf-8")
    (tmp_path / "schema.py").write_text(source.replace(SECTION, SECTION + FIELD), encoding="utf-8")
    (tmp_path / "launcher.py").write_text(LAUNCHER)

    def run(*arguments: str) -> str:
        command = [sys.executable, "-m", "launcher", *arguments]
        environment = os.environ | {"RAFTERD_LOG__WIDTH": "7"}
        done = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, check=False
        )
        return (done.stdout + done.stderr).decode()

    assert "Width of a line (log.width)." in run("--help")
    assert "width = 7  # environment RAFTERD_LOG__WIDTH" in run("config", "show")
    assert "allowed: an integer from 1 to 99" in run("--log-width", "100")

    cluster = Cluster(tmp_path, 1, groups=1)
    node = cluster[1]
    node.module = "launcher"
    try:
        cluster.start()
        with redis.Redis.from_url(f"redis://{node.endpoint}", decode_responses=True) as client:
            assert client.config_get("log-width") == {"log-width": "80"}
            with pytest.raises(redis.ResponseError, match="between 1 and 99"):
                client.config_set("log-width", 100)
            client.config_set("log-width", 60)
            wait_for(lambda: client.config_get("log-width") == {"log-width": "60"}, "the change")
            client.config_set("log-width", "default")
            node.config_path.write_text(node.config_path.read_text() + "\n[log]\nwidth = 40\n")
            assert node.process is not None
            os.kill(node.process.pid, signal.SIGHUP)
            wait_for(lambda: client.config_get("log-width") == {"log-width": "40"}, "the reload")
        assert "change waits for restart" not in node.log()
    finally:
        cluster.stop()
