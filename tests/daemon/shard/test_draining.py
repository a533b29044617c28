"""A gateway outlives its application."""

from typing import Any, cast

from rafter_kv.server.front_end.front_end import ClientRegistry
from rafterd.shard.draining import UNUSED_SECONDS, Lingering


def test_a_gateway_serves_until_its_last_client_has_gone() -> None:
    clients = ClientRegistry(10)
    clients.connections[1] = cast("Any", None)
    lingering = Lingering(clients, 100.0, 20.0)
    assert not lingering.is_over(110.0)
    clients.connections.clear()
    assert not lingering.is_over(110.0 + UNUSED_SECONDS / 2)
    assert lingering.is_over(110.0 + UNUSED_SECONDS)


def test_short_connections_keep_a_gateway_but_not_beyond_its_limit() -> None:
    clients = ClientRegistry(10)
    lingering = Lingering(clients, 100.0, 20.0)
    for seconds in range(101, 121):
        clients.connections_total += 1
        assert lingering.is_over(seconds) is (seconds == 120)
