"""INFO, compared with Redis and summed over shards."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.modes import CLUSTER_MODE
from tests.cluster.workload import connect
from tests.support.redis_server import running_redis_cluster
from tests.support.waiting import wait_for

COMMANDS = """
SET a 1
SET a 2 GET
SET new 2 GET
GET a
GET absent
GET
GETEX a EX 100
GETEX absent
GETSET a 3
GETDEL a
GETDEL a
STRLEN absent
TTL a
TYPE new
EXISTS {n}1 {n}2 {n}1
MSET {n}1 a {n}2 b
MGET {n}1 {n}2 {n}3
TOUCH {n}1 {n}4
INCR {n}1
INCR counter
INCR counter 5
SETNX counter 1
APPEND counter 0
GETRANGE counter 0 1
SET a 1 FOO
DEL {n}1 {n}9
EXPIRE counter 10
FOO bar
PING
ECHO hello
CLIENT ID
CLIENT FOO
CLUSTER KEYSLOT a
MSET a
"""
SAME = ("keyspace_hits", "keyspace_misses", "total_error_replies", "evicted_keys")

READ_BY_MONITORS = {
    "server": "redis_version redis_mode os process_id run_id tcp_port uptime_in_seconds",
    "clients": "connected_clients maxclients blocked_clients",
    "memory": "used_memory used_memory_rss used_memory_peak maxmemory total_system_memory",
    "stats": (
        "total_connections_received total_commands_processed instantaneous_ops_per_sec "
        "total_net_input_bytes total_net_output_bytes instantaneous_input_kbps "
        "instantaneous_output_kbps rejected_connections expired_keys evicted_keys keyspace_hits "
        "keyspace_misses pubsub_channels pubsub_patterns latest_fork_usec total_error_replies"
    ),
    "replication": "role connected_slaves",
    "cpu": "used_cpu_sys used_cpu_user used_cpu_sys_children used_cpu_user_children",
}
"""What redis_exporter, Datadog and Telegraf look for unless they are told otherwise."""


@pytest.fixture(scope="module")
def node(module_path: Path) -> Iterator[Cluster]:
    """One group, so that commands of several keys mean what they do in Redis; two shards."""
    with running_cluster(module_path, 1, shards=2, groups=1, extra=CLUSTER_MODE) as cluster:
        yield cluster


def information(client: redis.Redis, *sections: str) -> dict[str, str]:
    text = client.execute_command("INFO", *sections).decode()
    fields = (line.partition(":") for line in text.splitlines() if not line.startswith("#"))
    return {name: value for name, _, value in fields if name}


def ask_everything(port: int) -> dict[str, str]:
    """Reset the statistics, send COMMANDS, and return what INFO counted of them."""
    client = redis.Redis(host=HOST, port=port, protocol=2, single_connection_client=True)
    client.set_response_callback("INFO", lambda reply, **_: reply)
    with client:
        client.flushall()
        client.config_resetstat()
        for line in COMMANDS.split("\n"):
            if line:
                try:
                    client.execute_command(*line.split())
                except redis.ResponseError:
                    continue
        found = information(client, "all")
    # Times differ, and so do the numbers that stand for them.
    kept = {name: found[name] for name in SAME}
    for name, value in found.items():
        if name.startswith("cmdstat_"):
            kept[name] = re.sub(r"usec(_per_call)?=[0-9.]+,", "", value)
        elif name.startswith("errorstat_"):
            kept[name] = value
    return kept


@pytest.mark.slow
def test_commands_errors_hits_and_misses_are_counted_as_redis_does(
    node: Cluster, tmp_path: Path
) -> None:
    ours = ask_everything(node[1].client_port)
    with running_redis_cluster(tmp_path) as port:
        theirs = ask_everything(port)
    assert ours == theirs


def test_info_has_the_sections_of_redis_and_the_fields_for_monitoring(node: Cluster) -> None:
    with connect(node[1].client_port, 2) as client:
        client.set_response_callback("INFO", lambda reply, **_: reply)
        for section, names in READ_BY_MONITORS.items():
            assert set(names.split()) <= information(client, section).keys()
        by_default, everything = information(client), information(client, "ALL")
    assert any(name.startswith("cmdstat_") for name in everything)
    assert any(name.startswith("latency_percentiles_usec_") for name in everything)
    assert not any(name.startswith(("cmdstat_", "latency_")) for name in by_default)


def test_info_sums_over_the_shards_whichever_answers(node: Cluster) -> None:
    ports = [node[1].client_port + 1 + shard for shard in range(2)]
    clients = [connect(port, 2) for port in ports]
    for client in clients:
        client.set_response_callback("INFO", lambda reply, **_: reply)
    clients[0].config_resetstat()
    for client, calls in zip(clients, (30, 12), strict=True):
        for _ in range(calls):
            client.strlen("sum")

    def agree() -> bool:
        found = [information(client, "all") for client in clients]
        return all(
            "calls=42," in info.get("cmdstat_strlen", "")
            and info["keyspace_misses"] == "42"
            and int(info["total_net_output_bytes"]) >= 42 * len(b":0\r\n")
            and info["process_id"] == found[0]["process_id"]
            and info["run_id"] == found[0]["run_id"]
            for info in found
        )

    wait_for(agree, "both shards tell the sum")
    clients[1].config_resetstat()
    for client in clients:
        assert "cmdstat_strlen" not in information(client, "all"), "a reset is the node's"
        client.close()


def test_keys_that_expire_are_counted_once_they_are_gone(node: Cluster) -> None:
    with connect(node[1].client_port, 2) as client:
        client.set_response_callback("INFO", lambda reply, **_: reply)
        client.config_resetstat()
        client.set("short", "1", px=20)
        wait_for(lambda: information(client)["expired_keys"] == "1", "one key has expired")


def test_metrics_tell_commands_and_errors_apart(node: Cluster) -> None:
    with connect(node[1].client_port, 2) as client:
        client.set("metric", "x")
        with pytest.raises(redis.ResponseError):
            client.decr("metric")
        before = client.get("metric")
    assert before == b"x"
    wait_for(
        lambda: 'rafter_command_failed_total{command="decrby"} 1.0' in node[1].http("/metrics")[1],
        "the failed command is in the metrics",
    )
    timed = r'rafter_command_duration_seconds_bucket\{command="get",le="\+Inf"\} \d'
    wait_for(lambda: re.search(timed, node[1].http("/metrics")[1]), "GET is timed")
    errors = r'rafter_errors_total\{error="ERR"\} \d'
    wait_for(lambda: re.search(errors, node[1].http("/metrics")[1]), "the error is counted")
    wait_for(lambda: node[1].metric("rafter_client_sent_bytes_total") > 0, "replies are counted")
    wait_for(lambda: node[1].metric("rafter_keyspace_hits_total") > 0, "the hit is counted")
