"""Subscribers on real connections. The replies themselves are compared with Redis in
tests/kv/server/commands/test_pubsub_against_redis.py.
"""

import socket
from collections.abc import Iterator

import pytest

from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.front_end.front_end import ClientLimits
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, client_count, serving
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

LIMITS = ClientLimits(
    key_bytes_max=100, subscriptions_max=3, subscriber_bytes_max=4 << 20, idle_seconds=0.2
)


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(limits=LIMITS)) as running:
        yield running


def message(channel: bytes, text: bytes, sign: bytes = b"*") -> bytes:
    return sign + request(b"message", channel, text)[1:]


def test_messages_arrive_only_between_the_subscribe_and_unsubscribe_confirmations(
    server: FakeServer,
) -> None:
    # Otherwise SUBSCRIBE would wait for the GET.
    server.front_end.limits = server.front_end.limits._replace(orders_across_groups=False)
    with RawClient(server.port) as client, RawClient(server.port) as other:
        server.call(server.front_end.hold)
        client.send(request(b"GET", b"x"))
        wait_for(lambda: server.front_end.pending_count == 1)
        client.send(request(b"SUBSCRIBE", b"a"))
        wait_for(lambda: server.front_end.messages.subscriptions.name_count(0) == 1)
        assert other.command(b"PUBLISH", b"a", b"1") == b":1\r\n"
        client.send(request(b"UNSUBSCRIBE", b"a"))
        wait_for(lambda: server.front_end.messages.subscriptions.name_count(0) == 0)
        assert other.command(b"PUBLISH", b"a", b"2") == b":0\r\n"
        server.call(server.front_end.release)
        assert client.reply() == b"$-1\r\n"
        assert client.reply().startswith(b"*3\r\n$9\r\nsubscribe")
        assert client.reply() == message(b"a", b"1")
        assert client.reply().startswith(b"*3\r\n$11\r\nunsubscribe")


def test_messages_overtake_a_pending_resp3_reply(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        client.command(b"HELLO", b"3")
        client.command(b"SUBSCRIBE", b"a")
        server.call(server.front_end.hold)
        client.send(request(b"GET", b"x"))
        wait_for(lambda: server.front_end.pending_count == 1)
        other.command(b"PUBLISH", b"a", b"1")
        assert client.reply() == message(b"a", b"1", b">")
        server.call(server.front_end.release)
        assert client.reply() == b"_\r\n"


def test_queued_messages_precede_a_reset_whose_pipeline_is_answered_in_parts() -> None:
    text, count = b"x" * 100_000, 200
    front_end = FakeFrontEnd(1)

    def publish() -> None:
        for _ in range(count):
            front_end.messages.tell(b"a", text)

    with serving(front_end) as server, RawClient(server.port) as client:
        client.command(b"SUBSCRIBE", b"a")
        server.call(front_end.hold)
        server.call(publish)
        client.send(request(b"RESET") + request(b"GET", b"x") + request(b"GET", b"y"))
        wait_for(lambda: front_end.pending_count == 2)
        server.call(lambda: front_end.answer_first(b"1"))
        for _ in range(count):
            assert client.reply() == message(b"a", text)
        assert [client.reply(), client.reply()] == [b"+RESET\r\n", b"$1\r\n1\r\n"]


def test_subscriptions_and_names_have_limits(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"HELLO", b"3")
        too_many = client.command(b"SUBSCRIBE", b"a", b"b", b"c", b"d")
        assert too_many == b"-ERR too many subscriptions: the limit is 3\r\n"
        client.command(b"SUBSCRIBE", b"a")
        client.command(b"PSUBSCRIBE", b"a")
        client.command(b"SSUBSCRIBE", b"a")
        assert client.command(b"SUBSCRIBE", b"b") == too_many
        assert b"subscribe" in client.command(b"SUBSCRIBE", b"a")  # it is one already
        long = b"x" * 101
        refusal = b"-ERR channel exceeds the limit of 100 bytes\r\n"
        assert client.command(b"PSUBSCRIBE", long) == refusal
        assert client.command(b"PUBLISH", long, b"x") == refusal
        assert client.command(b"SPUBLISH", long, b"x").startswith(b"-ERR key exceeds the limit")


def test_a_subscriber_that_does_not_read_is_cut_off(server: FakeServer) -> None:
    with RawClient(server.port) as slow, RawClient(server.port) as other:
        slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        slow.command(b"SUBSCRIBE", b"a")
        publish = request(b"PUBLISH", b"a", b"x" * (1 << 20))
        answers: list[bytes] = []
        while not answers or answers[-1] != b":0\r\n":
            assert len(answers) < 100, "it is never cut off"
            other.send(publish)
            answers.append(other.reply())
        wait_for(lambda: client_count(server) == 1)
        assert len(answers) > 4
        assert server.front_end.reports == ["it is too slow for its subscriptions"]
        assert server.front_end.clients.subscribers_cut_total == 1


def test_a_subscriber_is_never_idle(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as idle:
        client.command(b"SUBSCRIBE", b"a")
        assert idle.rest() == b""  # closed after `idle_seconds`
        with RawClient(server.port) as other:
            assert other.command(b"PUBLISH", b"a", b"1") == b":1\r\n"
        assert client.reply() == message(b"a", b"1")


def test_a_draining_server_disconnects_subscribers(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"SUBSCRIBE", b"a")

        def drain() -> None:
            (connection,) = server.front_end.clients.connections.values()
            connection.push(b"+queued\r\n")
            connection.close_after_replies()
            connection.push(b"+late\r\n")
            assert not connection.write_buffer_bytes

        server.call(drain)
        assert client.rest() == b""


def test_a_closed_client_is_unsubscribed(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"SUBSCRIBE", b"a")
        assert server.front_end.messages.subscriptions.subscriber_count(0, b"a") == 1
    wait_for(lambda: server.front_end.messages.subscriptions.subscriber_count(0, b"a") == 0)


def test_cluster_clients_learn_that_shard_channels_belong_to_slots() -> None:
    command = [b"SSUBSCRIBE", b"a", b"b"]
    assert COMMANDS[b"SSUBSCRIBE"].keys(command) == [b"a", b"b"]
    assert COMMANDS[b"SPUBLISH"].keys([b"SPUBLISH", b"a", b"text"]) == [b"a"]
    assert COMMANDS[b"SUBSCRIBE"].keys(command) == []


def test_a_long_subscribe_yields_and_leaves_nothing_if_its_client_is_lost():
    with serving(FakeFrontEnd()) as server, RawClient(server.port) as client:
        front_end, seen = server.front_end, []
        count = front_end.messages.subscriptions.name_count

        def disconnect():
            while not count(0):
                yield 1000
            seen.append(count(0))
            connection._flow.abort()

        client.command(b"PING")
        (connection,) = front_end.clients.connections.values()
        server.call(lambda: front_end.slices.begin(disconnect()))
        client.send(request(b"SUBSCRIBE", *(b"%d" % number for number in range(10_000))))
        wait_for(lambda: seen and server.call(lambda: count(0)) == 0)
        assert seen[0] < 10_000
