"""CLIENT LIST and KILL use these: their tests have the filters one by one."""

from rafter_kv.server.commands.client_queries import (
    KILL_CLIENTS,
    LIST_CLIENTS,
    client_answers,
)
from rafter_kv.server.front_end.monitoring.command_watch import Later
from tests.kv.fake_front_end import FakeServer, serving
from tests.support.raw_client import RawClient


def ids(server: FakeServer, *filters: tuple[bytes, bytes]) -> list[bytes]:
    """Return the ids of the clients that fit all filters."""
    answer = client_answers(server.front_end)[LIST_CLIENTS]
    found: list[bytes] = []

    def ask() -> None:
        later = answer([0, [*filters]])
        assert isinstance(later, Later)
        later.begin(found.append)

    server.call(ask)
    return [line.split()[0].removeprefix(b"id=") for line in found[0].splitlines()]


def test_all_filters_must_match() -> None:
    with serving() as server, RawClient(server.port) as one, RawClient(server.port) as two:
        one.command(b"SUBSCRIBE", b"channel")
        two.command(b"PING")
        assert ids(server) == [b"1", b"2"]
        assert ids(server, (b"ID", b"12 2")) == [b"2"]
        assert ids(server, (b"TYPE", b"PubSub")) == [b"1"]
        assert ids(server, (b"TYPE", b"pubsub"), (b"ID", b"2")) == []
        assert ids(server, (b"USER", b"default")) == [b"1", b"2"]
        host, port = two.socket.getsockname()
        assert ids(server, (b"ADDR", f"{host}:{port}".encode())) == [b"2"]


def test_client_kill_closes_matching_clients_on_other_shards() -> None:
    with serving() as server, RawClient(server.port) as client:
        client.command(b"PING")
        kill = client_answers(server.front_end)[KILL_CLIENTS]
        assert server.call(lambda: kill([77, True, [(b"ID", b"2")]])) == 0
        assert server.call(lambda: kill([77, True, [(b"ID", b"1")]])) == 1
        assert client.rest() == b""
