"""A message leaves after the commands before it have taken effect."""

import pytest

from rafter_kv.results import OK
from rafter_kv.server.connection.command_order import AFTER_FAILURE
from tests.kv.server.transactions.kit import Client, connected, script


@pytest.mark.parametrize("groups", [1, 4])
@pytest.mark.parametrize("lines", ["PUBLISH news a", "MULTI,PUBLISH news a,EXEC"])
def test_a_message_is_not_delivered_before_the_preceding_write(groups: int, lines: str) -> None:
    with connected(groups) as client, Client(client.server) as subscriber:
        subscriber.run("SUBSCRIBE news")
        client.front.hold()
        client.post("SET a 1", *lines.split(","))
        assert subscriber.run("PING") == [b"pong", b""]
        client.server.call(client.front.release)
        assert subscriber.replies(1) == [[b"message", b"news", b"a"]]


def test_later_writes_do_not_wait_for_a_message_but_later_messages_do() -> None:
    with connected(1) as client, Client(client.server) as subscriber:
        subscriber.run("SUBSCRIBE news")
        client.front.hold()
        client.post("SET a 1", "PUBLISH news 1", "SET b 1")
        client.post("PUBLISH news 2")
        client.post(script("redis.call('publish', 'news', '3')"), "PUBLISH news 4")
        assert client.front.pending_count == 2
        client.server.call(client.front.release)
        assert [message[2] for message in subscriber.replies(4)] == [b"1", b"2", b"3", b"4"]
        assert client.replies(6) == [OK, 1, OK, 1, None, 1]


def test_a_write_that_has_failed_is_not_announced() -> None:
    with connected(1) as client:
        client.front.failure = "-TIMEOUT unknown"
        assert client.pipeline("SET a 1", "PUBLISH news a")[1] == AFTER_FAILURE
        assert client.run("PUBLISH news b") == 0
