"""Commands that were received are executed, however the client leaves."""

import socket
import struct

import pytest

from tests.kv.server.transactions.kit import Client, connected


@pytest.mark.parametrize("is_reset", [False, True])
@pytest.mark.parametrize("waiting", ["SET b 1", "RENAME a b"])
def test_commands_that_wait_for_their_turn_outlive_the_client(waiting: str, is_reset: bool) -> None:
    with connected() as client:
        client.run("SUBSCRIBE news")
        client.front.hold()
        with Client(client.server) as leaving:
            leaving.post("SET a 1")
            leaving.post(waiting, "INCR c", "PUBLISH news done")
            linger = struct.pack("ii", is_reset, 0)
            leaving.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        client.run("PING")
        client.server.call(client.front.release)
        assert client.replies(1) == [[b"message", b"news", b"done"]]
        assert client.pipeline("RESET", "MGET b c")[1] == [b"1", b"1"]
        assert len(client.front.clients.connections) == 1
