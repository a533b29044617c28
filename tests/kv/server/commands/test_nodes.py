"""RAFTER.NODE: what reaches the server behind a connection."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient, request


@pytest.fixture
def client() -> Iterator[RawClient]:
    with serving(FakeFrontEnd()) as server, RawClient(server.port) as connected:
        yield connected


def test_subcommands_go_to_the_server_with_their_argument(client: RawClient) -> None:
    client.send(request(b"rafter.node", b"Add", b"10.0.0.4:17379") + request(b"PING"))
    assert client.reply() == b"+add 10.0.0.4:17379\r\n"
    assert client.reply() == b"+PONG\r\n"
    assert client.command(b"RAFTER.NODE", b"DRAIN", b"2") == b"+drain 2\r\n"


def test_other_subcommands_are_refused(client: RawClient) -> None:
    assert client.command(b"RAFTER.NODE", b"SHOOT", b"2").startswith(b"-ERR unknown subcommand")
    assert client.command(b"RAFTER.NODE", b"DRAIN").startswith(b"-ERR wrong number of arguments")
    assert client.command(b"RAFTER.NODE", b"DRAIN", b"2", b"NOW") == b"-ERR syntax error\r\n"
