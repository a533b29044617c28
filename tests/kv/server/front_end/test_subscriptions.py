import pytest

from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN, SHARD_CHANNEL, Subscriptions
from tests.kv.fake_front_end import Listener


def test_a_connection_gets_a_message_for_its_channel_and_for_each_pattern_that_matches() -> None:
    subscriptions, client, other = Subscriptions(), Listener(), Listener(protocol=3)
    subscriptions.add(CHANNEL, b"news", client)
    for pattern in (b"n*", b"x*", b"*s"):
        subscriptions.add(PATTERN, pattern, client)
    subscriptions.add(CHANNEL, b"news", other)
    assert subscriptions.deliver(CHANNEL, b"news", b"x") == 4
    kinds = [push.split(b"\r\n")[2] for push in client.pushed]
    assert kinds == [b"message", b"pmessage", b"pmessage"]
    assert other.pushed == [b">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n"]


def test_shard_channels_are_separate_from_channels() -> None:
    subscriptions, client = Subscriptions(), Listener()
    subscriptions.add(SHARD_CHANNEL, b"news", client)
    subscriptions.add(PATTERN, b"*", client)
    assert subscriptions.deliver(SHARD_CHANNEL, b"news", b"x") == 1
    assert subscriptions.deliver(CHANNEL, b"other", b"x") == 1
    assert [push.split(b"\r\n")[2] for push in client.pushed] == [b"smessage", b"pmessage"]


@pytest.mark.parametrize("kind", [CHANNEL, PATTERN, SHARD_CHANNEL])
def test_a_name_begins_with_its_first_subscriber_and_ends_with_its_last(kind: int) -> None:
    subscriptions, one, other = Subscriptions(), Listener(), Listener()
    assert subscriptions.add(kind, b"a", one)
    assert not subscriptions.add(kind, b"a", other)
    assert (subscriptions.name_count(kind), subscriptions.subscriber_count(kind, b"a")) == (1, 2)
    assert not subscriptions.remove(kind, b"a", one)
    assert not subscriptions.remove(kind, b"a", one)
    assert subscriptions.names(kind) == [b"a"]
    assert subscriptions.remove(kind, b"a", other)
    assert subscriptions.names(kind) == []
    assert subscriptions.deliver(CHANNEL, b"a", b"x") == 0
