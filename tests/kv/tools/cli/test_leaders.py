"""rafter-cli leader, against a server of the test."""

from __future__ import annotations

import json

from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.cli.kit import STATUS, run


def test_leaders_are_shown_and_moved(server: RespServer) -> None:
    groups = [
        {"group": 1, "members": [1, 2], "leader": 2, "preferred": 1},
        {"group": 2, "members": [1, 2], "leader": 0, "preferred": 0},
    ]
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode({**STATUS, "groups": groups}, resp3=True)
    assert run(server, "leader", "list", "-o", "plain").stdout == b"1\t2\t1\t1,2\n2\tnone\t\t1,2\n"
    assert json.loads(run(server, "leader", "list", "-o", "json").stdout) == [
        {"group": 1, "leader": 2, "preferred": 1, "members": [1, 2]},
        {"group": 2, "leader": 0, "preferred": 0, "members": [1, 2]},
    ]
    moved: list[list[bytes]] = []

    def lead(command: list[bytes]) -> bytes:
        moved.append(command)
        return b"+OK\r\n" if len(moved) == 1 else b"-TIMEOUT Node 1 has not taken over\r\n"

    server.handlers[b"RAFTER.LEAD"] = lead
    assert run(server, "leader", "move", "1", "2", "-o", "plain").stdout == b"OK\n"
    assert run(server, "leader", "move", "2", "1").returncode == 6
    assert moved == [[b"1", b"2"], [b"2", b"1"]]
