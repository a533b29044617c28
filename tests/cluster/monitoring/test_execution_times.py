"""SLOWLOG and commandstats blame the command that worked, at whichever node its client is."""

from collections.abc import Iterator
from typing import Any

import pytest
from redis import Redis

from tests.cluster.kit import Cluster
from tests.support.raw_client import RawClient
from tests.support.waiting import wait_for

SPIN = "for i = 1, 1e6 do end "
A, B = "{a}timed", "{b}timed"
"""Prefixes of keys in different groups."""
CULPRITS: dict[str, list[Any]] = {
    "write": ["ZUNIONSTORE", f"{A}out", 2, f"{A}z", f"{A}z"],
    "read": ["ZINTERCARD", 2, f"{A}z", f"{A}z"],
    "long reply": ["ZRANGE", f"{A}z", 0, -1, "WITHSCORES"],
    "script": ["EVAL", SPIN + "return redis.call('incr', KEYS[1])", 1, f"{A}n"],
    "all groups": ["KEYS", "*timed*none"],
    "across groups": ["ZUNIONSTORE", f"{B}out", 1, f"{A}z"],
    "script across groups": [
        "EVAL",
        SPIN + "for i = 1, 9 do redis.call('zcard', KEYS[2]) end",
        *(2, f"{B}n", f"{A}z"),
    ],
}


@pytest.fixture(scope="module")
def clients(three_nodes: Cluster) -> Iterator[list[Any]]:
    found = [Redis("127.0.0.1", node.client_port, client_name="timed") for node in three_nodes]
    keys = {f"timed{number}": "" for number in range(2000)}
    found[0].zadd(f"{A}z", dict.fromkeys(keys, 0.1))
    found[0].mset(keys)
    found[0].config_set("slowlog-log-slower-than", 0)
    wait_for(
        lambda: all("0" in each.config_get("slowlog-log-*").values() for each in found),
        "all nodes log every command",
    )
    yield found
    found[0].config_set("slowlog-log-slower-than", 100_000)
    found[0].delete(*found[0].keys("*timed*"))
    for client in found:
        client.close()


def logged(client: Any, name: str) -> list[int]:
    entries = [each for each in client.slowlog_get(-1) if each["client_name"] == b"timed"]
    return [each["duration"] for each in entries if each["command"].split()[0].decode() == name]


@pytest.mark.parametrize("is_multi", [False, True], ids=["pipeline", "multi"])
@pytest.mark.parametrize("other", [A, B], ids=["same group", "other group"])
@pytest.mark.parametrize("culprit", CULPRITS.values(), ids=CULPRITS)
def test_the_time_goes_to_the_culprit_and_not_to_its_neighbors(
    clients: list[Any], culprit: list[Any], other: str, is_multi: bool
) -> None:
    for client in clients:
        client.slowlog_reset()
        pipeline = client.pipeline(transaction=is_multi)
        pipeline.get(other).execute_command(*culprit).strlen(other).strlen(other).execute()
        (guilty,) = logged(client, culprit[0])
        # The minimum, since the process may lose its core during any one command.
        assert guilty > max(50, 2 * min(logged(client, "STRLEN")))


def test_commandstats_agree_with_the_slow_log(clients: list[Any]) -> None:
    client = clients[2]  # its one shard reports at once
    client.config_resetstat()
    client.slowlog_reset()
    client.pipeline().execute_command(*CULPRITS["script"]).get(A).execute()
    found = client.info("commandstats")
    for name in ("EVAL", "GET"):
        assert [found[f"cmdstat_{name.lower()}"]["usec"]] == logged(client, name)
    assert found["cmdstat_exec"]["usec"] >= found["cmdstat_eval"]["usec"]
    latency = client.info("latencystats")["latency_percentiles_usec_get"]["p50"]
    assert latency >= found["cmdstat_eval"]["usec"]


def test_a_command_counts_although_its_client_has_gone(
    clients: list[Any], three_nodes: Cluster
) -> None:
    clients[2].config_resetstat()
    with RawClient(three_nodes[3].client_port) as impatient:
        number = impatient.command(b"CLIENT", b"ID")[1:-2]
        impatient.send(b'EVAL "%b" 0\r\n' % (30 * SPIN.encode()))
        wait_for(lambda: any(x["cmd"] == "eval" for x in clients[2].client_list()), "it runs")
        clients[2].client_kill_filter(_id=number)
    wait_for(lambda: "cmdstat_eval" in clients[2].info("commandstats"), "the script is counted")
