"""examples/scheduler.py in three processes."""

import contextlib
import http.client
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ports import free_ports
from tests.support.waiting import wait_for

EXAMPLE = Path(__file__).parents[3] / "examples" / "scheduler.py"


def test_jobs_run_through_bad_requests_and_the_death_of_the_leader(tmp_path):
    pytest.importorskip("starlette")
    pytest.importorskip("uvicorn")
    first = free_ports(6)
    ports = iter(range(first, first + 6))
    program, count = re.subn(
        r"228\d5|809\d(?=[,}])", lambda _: str(next(ports)), EXAMPLE.read_text()
    )
    assert count == 6
    (tmp_path / "program.py").write_text(program)

    def ask(node, method, path, body=None):
        """Repeat a request until the cluster has an answer."""
        answer = []

        def is_answered():
            connection = http.client.HTTPConnection("127.0.0.1", first + 2 + node, timeout=30)
            with contextlib.closing(connection), contextlib.suppress(OSError):
                connection.request(method, path, body)
                response = connection.getresponse()
                answer[:] = response.status, response.read()
                return answer[0] not in (503, 504)
            return False

        wait_for(is_answered, "an answer", 60)
        return answer

    def report(node):
        return json.loads(ask(node, "GET", "/jobs")[1])["report"]

    servers = {
        node: subprocess.Popen([sys.executable, "program.py", str(node)], cwd=tmp_path)
        for node in (1, 2, 3)
    }
    try:
        assert ask(1, "PUT", "/jobs/report", '{"every": 0.1}')[0] == 204
        for body in ('{"every": -1}', '{"every": "soon"}', "[", "{}"):
            assert ask(2, "PUT", "/jobs/bad", body)[0] == 400
        assert ask(3, "DELETE", "/jobs/bad")[0] == 404
        wait_for(lambda: report(2)["runs"] >= 2, "the job runs", 60)
        before = report(2)
        servers[before["last_node"]].kill()
        survivor = before["last_node"] % 3 + 1
        wait_for(lambda: report(survivor)["last_node"] != before["last_node"], "a new leader", 60)
        assert report(survivor)["runs"] > before["runs"]
    finally:
        for server in servers.values():
            server.kill()
            server.wait()
