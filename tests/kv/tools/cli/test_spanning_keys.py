"""`status` warns of keys that cross-group transactions keep locking, and names them."""

import json

import pytest

from rafter_kv.client.cluster_status import parse_status
from rafter_kv.tools.cli.diagnosis import diagnose
from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.cli.kit import STATUS, answer_status, run

SPANNING = {"shards": [{"node": 1, "shard": 0, "spanning_keys": 2}], "sharding": "fixed"}


@pytest.mark.slow
def test_status_names_the_keys_as_text_and_gives_the_cure(server: RespServer) -> None:
    answer_status(server, SPANNING)
    server.handlers[b"RAFTER.TOP"] = lambda _: encode([b"wait", b"\x1b[2J\n"], resp3=True)
    shown = run(server, "status").stdout.decode()
    assert "one {tag}, or run `rafter-cli reshard auto`" in shown
    assert "again and again on node 1: wait, \\x1b[2J\\n\n" in shown
    (node,) = json.loads(run(server, "status", "-o", "json").stdout)["nodes"]
    assert node["spanning_keys"][0] == "wait"


def test_a_user_who_may_not_see_the_keys_is_sent_to_the_log(server: RespServer) -> None:
    answer_status(server, SPANNING)
    server.handlers[b"RAFTER.TOP"] = lambda _: b"-NOPERM not for you\r\n"
    shown = run(server, "status")
    assert shown.returncode == 0
    assert b"on node 1: see `keys span groups` in its log" in shown.stdout


def test_the_warning_of_the_status_page_has_no_keys() -> None:
    status = parse_status({**STATUS, **SPANNING, "sharding": "auto"})
    status = status._replace(nodes=[status.nodes[0] | {"spanning_keys": [b"secret"]}])
    (warning,) = diagnose(status).warnings
    assert "{tag}" in warning
    assert "secret" not in warning
    assert "reshard" not in warning
