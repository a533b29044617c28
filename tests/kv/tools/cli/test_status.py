"""The status reply: both protocols, fields that are missing, fields that are new."""

from __future__ import annotations

import io
import json
import re
import sys

import hiredis
import pytest

from rafter_kv.client.cluster_status import ClusterStatus, parse_status
from rafter_kv.client.connection import ServerError
from rafter_kv.terminal.output import Output
from rafter_kv.tools.cli.status import write_status
from tests.kv.resp_server import encode
from tests.kv.tools.cli.kit import group_row, node_row

FULL = {
    "nodes": [
        {"id": 1, "address": "a:1", "client": "a:2", "state": "up", "version": "0.1", "shards": 2},
        {"id": 2, "address": "b:1", "client": "b:2", "state": "unreachable"},
    ],
    "shards": [
        {"node": 1, "shard": 0, "state": "serving", "clients": 3, "commands": 10, "memory_bytes": 5}
    ],
    "groups": [
        {
            "group": 1,
            "slots": "0-8191",
            "members": [1, 2],
            "leader": 1,
            "term": 3,
            "replicas": [
                {"node": 1, "role": "leader", "commit": 9, "applied": 9, "last_index": 10},
                {"node": 2, "role": "follower", "commit": 8, "applied": 8, "last_index": 9},
            ],
        },
        {"group": 2, "slots": "8192-16383", "members": [1, 2], "leader": 0, "replicas": []},
    ],
    "since_the_next_version": [1, 2],
}


def received(value: object, *, resp3: bool) -> object:
    """Return `value` as the client gets it from the wire."""
    reader = hiredis.Reader()
    reader.feed(encode(value, resp3=resp3))
    return reader.gets()


def printed(
    status: ClusterStatus, form: str, monkeypatch: pytest.MonkeyPatch, *, is_full: bool = False
) -> str:
    buffer = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(buffer))
    write_status(status, Output(form), is_full=is_full)
    return buffer.getvalue().decode()


def test_both_protocols_say_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    statuses = [parse_status(received(FULL, resp3=resp3)) for resp3 in (True, False)]
    for form in ("plain", "table"):
        texts = {printed(status, form, monkeypatch) for status in statuses}
        assert len(texts) == 1


def test_json_keeps_every_field_known_or_new(monkeypatch: pytest.MonkeyPatch) -> None:
    status = parse_status(received(FULL, resp3=True))
    assert json.loads(printed(status, "json", monkeypatch)) == FULL


def test_plain_has_one_line_for_each_node_shard_and_replica(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lines = printed(parse_status(FULL), "plain", monkeypatch).splitlines()
    assert lines == [
        "node\t1\tup\ta:1\ta:2\t0.1\t2",
        "node\t2\tunreachable\tb:1\tb:2\t\t",
        "shard\t1\t0\tserving\t3\t10\t\t5",
        "group\t1\t0-8191\t1,2\t1\t3\t1\tleader\t\t9\t9\t10\t",
        "group\t1\t0-8191\t1,2\t1\t3\t2\tfollower\t\t8\t8\t9\t",
        "group\t2\t8192-16383\t1,2\tnone\t\t\t\t\t\t\t\t",
    ]


def test_a_table_aligns_its_columns_under_their_names(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = printed(parse_status(FULL), "table", monkeypatch, is_full=True).splitlines()
    assert lines[lines.index("Nodes") :][:4] == [
        "Nodes",
        "ID  STATE        ADDRESS  CLIENT  VERSION  SHARDS",
        "1   up           a:1      a:2     0.1      2",
        "2   unreachable  b:1      b:2",
    ]


def test_a_table_begins_with_problems_and_advice(monkeypatch: pytest.MonkeyPatch) -> None:
    shards = [
        {"node": node, "shard": 0, "disk_full": node == 2, "map_damaged": node == 4}
        for node in (1, 2, 4)
    ]
    replicas = [{"node": 1, "state": "serving"}, {"node": 3, "state": b"damaged"}]
    groups = [{"group": group, "replicas": replicas} for group in (1, 4)]
    status = parse_status({"shards": shards, "groups": groups})
    head = printed(status, "table", monkeypatch).partition("\n\n")[0].splitlines()
    assert head[1:4] == [
        "- node 2 has a full disk",
        "- node 4 has a damaged replica of group 0",
        "- node 3 has a damaged replica of group 1, 4",
    ]
    assert head[-2].startswith("Free disk space")
    assert "rebuilt automatically" in head[-1]
    assert "`rafterd recover`" in head[-1]
    assert "replace" not in printed(status, "plain", monkeypatch)


def test_the_feature_level_is_shown_with_the_nodes_that_hold_it_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    nodes = [
        {"id": 1, "state": "up", "feature_level": 2},
        {"id": 2, "state": b"up", "feature_level": 1},
        {"id": 3, "state": b"unreachable", "feature_level": 2},
        {"id": 4, "state": b"unreachable", "feature_level": b""},
    ]
    status = parse_status({"nodes": nodes, "feature_level": 1})
    assert printed(status, "plain", monkeypatch).splitlines()[-1] == "cluster\t1"
    lines = printed(status, "table", monkeypatch).splitlines()
    level, advice = lines[-1], lines[lines.index("") - 1]
    assert level == "Feature level of the cluster: 1"
    assert advice == (
        "Commands that need feature level 2 are refused until every node is up and supports that "
        "level. Upgrade or start: node 2, 3, 4."
    )
    raised = parse_status({"nodes": nodes, "feature_level": 2})
    text = printed(raised, "table", monkeypatch)
    assert text.endswith("Feature level of the cluster: 2\n")
    assert "Upgrade" not in text


def test_groups_without_leader_are_found() -> None:
    groups: list[object] = [{"group": 1, "leader": 3}, {"group": 2, "leader": 0}, {"group": 3}]
    found = parse_status({"groups": groups}).groups_without_leader()
    assert [group["group"] for group in found] == [2, 3]


def test_an_empty_reply_is_an_empty_status() -> None:
    assert parse_status({}) == ClusterStatus([], [], [], {})


@pytest.mark.parametrize(
    "reply",
    [None, b"OK", 7, [b"odd"], {b"nodes": 7}, {b"nodes": [7]}, {b"groups": [{b"replicas": 1}]}],
)
def test_a_malformed_status_is_an_error(reply: object) -> None:
    with pytest.raises(ServerError, match=r"unexpected reply to RAFTER\.STATUS"):
        parse_status(reply)


def test_a_table_shows_where_keys_are_locked(monkeypatch: pytest.MonkeyPatch) -> None:
    shards = [
        {"node": node, "shard": 0, "transactions_holding": holding, "waiting_for_keys": 2 * holding}
        for node, holding in ((1, 3), (2, 0))
    ]
    assert printed(parse_status({"shards": shards}), "table", monkeypatch).splitlines()[-1] == (
        "Node 1, shard 0: transactions holding locks: 3; batches waiting for locks: 6."
    )


def test_a_table_shows_the_progress_of_search_indexes(monkeypatch: pytest.MonkeyPatch) -> None:
    groups = [
        {"group": group, "replicas": [{"node": 1}, {"node": 2, "index_percent": percent}]}
        for group, percent in ((1, 70), (2, 0), (3, 40))
    ]
    lines = printed(parse_status({"groups": groups}), "table", monkeypatch).splitlines()
    assert [line for line in lines if "indexes" in line] == [
        "Node 2 is building search indexes in group 1, 3: 40%."
    ]


@pytest.mark.parametrize("host", ["10.0.0.1", "rafter-0.rafter-peers.production.svc.cluster.local"])
def test_no_word_or_number_is_cut_on_a_terminal_of_80_columns(
    host: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    node = {"id": 1, "state": "up", "address": f"{host}:17379", "client": f"{host}:7379"}
    replica = {"node": 1, "role": "follower", "state": "serving", "keys": 12_345_678}
    replica |= dict.fromkeys(("commit", "applied", "last_index"), 1_234_567_890)
    slots = [f"{first}-{first + 191}" for first in range(8000, 16000, 500)]
    group = {"group": 1, "slots": ",".join(slots), "leader": 1, "replicas": [replica]}
    shard = {"node": 1, "shard": 0, "memory_bytes": 3 << 29, "disk_full": 1}
    status = {"nodes": [node | {"zone": "eu-central-1a"}], "shards": [shard], "groups": [group]}
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("NO_COLOR", "1")
    output = Output("table")
    output._is_terminal = True
    write_status(parse_status(status), output, is_full=True)
    text = capsys.readouterr().out
    assert max(map(len, text.splitlines())) <= 80
    words = re.split(r"[\s,]+", text)
    assert {*slots, node["address"], "eu-central-1a", "last_index", "follower"} <= {*words}
    assert words.count("1234567890") == 3
    assert "1.5 GiB" in text


def large_cluster(*down: int) -> ClusterStatus:
    """Return 12 nodes in the zones a, b and c, with 128 groups that grow with their number."""
    nodes = [
        node_row(node, zone="cab"[node % 3], state="unreachable" if node in down else "up")
        for node in range(1, 13)
    ]
    groups = []
    for group in range(1, 129):
        members = [(group + step) % 12 + 1 for step in range(3)]
        usable = [node for node in members if node not in down]
        leader = usable[0] if len(usable) > 1 else 0
        groups.append(group_row(group, *members, usable=usable, leader=leader, data_bytes=group))
    return parse_status({"nodes": nodes, "groups": groups, "replication": 3})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("down", "verdict", "cause", "first_group"),
    [
        ((), "Healthy: 12 of 12 nodes up, 128 of 128", "", 128),
        ((1,), "Degraded: 11 of 12 nodes up, 128 of 128", "- node 1 is down", 120),
        ((2, 5, 8, 11), "Degraded: 8 of 12 nodes up, 128 of 128", "- zone b is down", 128),
        ((1, 2), "Unavailable: 10 of 12 nodes up, 108 of 128", "- node 1 is down", 120),
    ],
)
def test_a_large_cluster_fits_a_screen_with_the_verdict_first(
    down: tuple[int, ...],
    verdict: str,
    cause: str,
    first_group: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lines = printed(large_cluster(*down), "table", monkeypatch).splitlines()
    assert lines[:2] == [f"{verdict} groups with a leader.", cause]
    assert len(lines) <= 40
    title = lines.index("Groups: 10 of 128, by trouble and size; see --all")
    assert lines[title + 2].startswith(f"{first_group} ")
    assert {"all", "825600", "8.1"} <= {*lines[title + 12].split()}
    full = printed(large_cluster(*down), "table", monkeypatch, is_full=True).splitlines()
    assert full[:2] == lines[:2]
    assert len(full) > 4 * 128


@pytest.mark.parametrize("resp3", [True, False])
def test_gateways_are_listed_and_an_older_one_is_named(
    monkeypatch: pytest.MonkeyPatch, resp3: bool
) -> None:
    gateways = [
        {"id": 40_000 + level, "host": f"app{level}", "client": "a:1", "version": f"v{level}",
         "feature_level": level}
        for level in (9, 8)
    ]  # fmt: skip
    nodes = [node_row(1) | {"feature_level": 9}]
    reply = {"nodes": nodes, "feature_level": 8, "gateways": gateways}
    status = parse_status(received(reply, resp3=resp3))
    text = " ".join(printed(status, "table", monkeypatch).split())
    assert "cannot rise to 9" in text
    assert "Upgrade or stop: gateway 40008 on app8 (v8)." in text
    assert "Gateways ID HOST CLIENT VERSION 40008 app8 a:1 v8 40009 app9 a:1 v9" in text
    assert "gateway\t40009\tapp9\ta:1\tv9\n" in printed(status, "plain", monkeypatch)
    assert json.loads(printed(status, "json", monkeypatch))["gateways"] == gateways[::-1]
