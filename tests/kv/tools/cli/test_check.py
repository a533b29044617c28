"""rafter-cli check, against a server of the test."""

from typing import Any

import pytest

from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.cli.kit import STATUS, run


@pytest.mark.parametrize(("state", "code"), [(b"ok", 0), (b"alarm", 1), (b"incomplete", 5)])
def test_the_leader_is_found_and_its_result_is_the_exit_code(
    server: RespServer, state: bytes, code: int
) -> None:
    replies: dict[bytes, Any] = {
        b"0 1 1": [b"elsewhere", b"", 2],
        b"0 2 1": [b"running", b"", 0],
        b"0 2 0": [state, b"why", 0],
    }
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode(STATUS, resp3=True)
    server.handlers[b"RAFTER.CHECK"] = lambda words: encode(replies[b" ".join(words)], resp3=True)
    done = run(server, "check", "0", "-o", "plain")
    assert (done.stdout, done.returncode) == (b"0\t%s\twhy\n" % state, code)


def test_an_unknown_group_is_wrong_usage(server: RespServer) -> None:
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode(STATUS, resp3=True)
    assert run(server, "check", "99").returncode == 2


def test_status_shows_an_alarm(server: RespServer) -> None:
    status = {**STATUS, "shards": [{"node": 1, "shard": 0, "integrity_alarms": 1}]}
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode(status, resp3=True)
    assert b"Integrity alarm" in run(server, "status").stdout
