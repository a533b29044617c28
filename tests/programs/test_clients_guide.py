"""Runs each client of docs/guides/clients.md through a proxy that loses a reply."""

import re

import pytest

from tests.cluster.kit import HOST, running_cluster
from tests.cluster.manual import example, examples
from tests.cluster.workload import connect
from tests.faults.proxy import CUT, Proxy
from tests.programs.environment import MODULES, ask, next_line, node_with, running
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

PYTHON = """
import sys, redis
for _ in sys.stdin:
    try:
        print(client.incr("count"), flush=True)
    except (redis.ConnectionError, redis.TimeoutError):
        print("unknown", flush=True)
"""
JAVASCRIPT = """
require("readline").createInterface({ input: process.stdin }).on("line", () =>
  client.incr("count").then(String, () => "unknown").then(console.log));
"""
CLIENTS = {
    "redis-py": ("import redis", None),
    "ioredis": ("const Redis", "ioredis"),
    "node-redis": ("const { createClient", "redis"),
    "sentinel": ("from redis import Sentinel", None),
}
"""How each example begins, and its package if it is for Node.js."""


@pytest.fixture(scope="module")
def server(module_path):
    """A node, the proxy that it announces, and its Sentinel port."""
    port, sentinel_port = free_ports(), free_ports()
    extra = {"client": f"announce_port = {port}\nsentinel_port = {sentinel_port}"}
    with (
        running_cluster(module_path, 1, groups=1, extra=extra) as cluster,
        Proxy((HOST, cluster[1].client_port), port=port) as proxy,
    ):
        yield cluster[1], proxy, sentinel_port


@pytest.mark.quick
def test_every_example_is_run():
    assert examples("clients") == [example("clients", start) for start, _ in CLIENTS.values()]


@pytest.mark.parametrize("fault", ["reset", pytest.param("silence", marks=pytest.mark.long)])
@pytest.mark.parametrize("name", CLIENTS)
def test_a_client_reports_a_lost_reply_and_reconnects_without_resending(
    server, tmp_path, name, fault
):
    node, proxy, sentinel_port = server
    start, package = CLIENTS[name]
    code = example("clients", start).replace("rafter:7379", f"{HOST}:{proxy.port}")
    code = re.sub(r'"node\d", 26379', f'"{HOST}", {sentinel_port}', code)
    command = ["python", "-c", code + PYTHON]
    if package:
        command = [node_with(package), "-e", code + JAVASCRIPT]
    log = tmp_path / "client.log"
    with (
        connect(node.client_port) as direct,
        running(log, *command, url="", NODE_PATH=str(MODULES)) as program,
    ):
        direct.delete("count")
        assert ask(program, log, 1) == ["1"]
        assert "shop" in {row["name"] for row in direct.client_list()}

        lost = proxy.counts["bytes_swallowed"]
        proxy.set(back=CUT)
        ask(program, log, 0)
        wait_for(lambda: direct.get("count") == b"2", "the write is executed")
        wait_for(lambda: proxy.counts["bytes_swallowed"] > lost, "its reply is lost")
        proxy.heal()
        if fault == "reset":
            proxy.reset()
        assert next_line(program, log) == "unknown"
        assert ask(program, log, 1) == ["3"]
