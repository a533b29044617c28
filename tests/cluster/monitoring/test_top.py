"""`rafter-cli top` on a cluster whose clients are at different nodes."""

import json
from concurrent.futures import ThreadPoolExecutor
from subprocess import CompletedProcess
from typing import Any

from redis import Redis

from rafter_kv.data.state.scripts import script_name
from tests.cluster.kit import Cluster
from tests.support import warm
from tests.support.ports import free_ports

SCRIPT = b"for i = 1, 1e6 do end return redis.call('get', KEYS[1])"


def top_under_load(cluster: Cluster, *options: str) -> CompletedProcess[Any]:
    arguments = "--endpoints", cluster[1].endpoint, "top", "--interval", "1", *options
    with (
        ThreadPoolExecutor() as pool,
        Redis("127.0.0.1", cluster[2].client_port, client_name="batch") as batch,
        Redis("127.0.0.1", cluster[3].client_port, client_name="web") as web,
    ):
        running = pool.submit(warm.run, "rafter_kv.cli", *arguments)
        for _ in range(10_000):
            if running.done():
                break
            batch.eval(SCRIPT.decode(), 1, "top:costly")
            pipeline = web.pipeline(transaction=False)
            for _ in range(10):
                pipeline.get(b"top:hot\x1b\xff")
            pipeline.execute()
        done = running.result()
    assert done.returncode == 0, done
    return done


def test_it_names_the_script_with_its_key_and_client(three_nodes: Cluster) -> None:
    report = json.loads(top_under_load(three_nodes, "-o", "json").stdout)
    assert report["missing"] == []
    assert report["commands"][0]["command"] == "eval"
    assert report["scripts"][0]["script"] == script_name(SCRIPT).decode()
    assert report["keys"][0]["key"] == "top:costly"
    assert report["clients"][0]["name"] == "batch"


def test_it_ranks_by_calls_and_goes_on_without_a_node(three_nodes: Cluster) -> None:
    gone = f"127.0.0.1:{free_ports(1)}"
    nodes = "--endpoints-only", "--endpoints", f"{gone},{three_nodes.endpoints}"
    done = top_under_load(three_nodes, *nodes, "--sort", "calls", "--limit", "1")
    assert rb"top:hot\x1b\xff" in done.stdout
    assert b"top:costly" not in done.stdout
    assert f"{gone} is not fully counted".encode() in done.stderr


def test_only_administrators_see_keys_and_clients(three_nodes: Cluster) -> None:
    with Redis("127.0.0.1", three_nodes[1].client_port) as admin:
        admin.acl_setuser("top", True, passwords="+pw", categories=["+@all", "-@admin"], keys="*")
        try:
            done = top_under_load(three_nodes, "--user", "top", "--password", "pw", "-o", "plain")
        finally:
            admin.acl_deluser("top")
    assert {line.split()[0] for line in done.stdout.splitlines()} == {b"commands", b"scripts"}
    assert b"Keys and clients are hidden" in done.stderr
