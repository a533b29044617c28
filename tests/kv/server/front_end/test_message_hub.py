from rafter_kv.server.front_end.message_hub import (
    CHANNEL,
    PATTERN,
    SHARD_CHANNEL,
    ClientSubscriptions,
    Subscriber,
)


def test_channels_and_patterns_are_counted_together_and_shard_channels_apart() -> None:
    own = ClientSubscriptions()
    own.names[CHANNEL].update({b"a": None, b"b": None})
    own.names[PATTERN][b"a"] = None
    own.names[SHARD_CHANNEL][b"a"] = None
    assert [own.confirmed_count(kind) for kind in (CHANNEL, PATTERN, SHARD_CHANNEL)] == [3, 3, 1]
    assert own.total == 4


def test_a_connection_that_gave_up_all_its_subscriptions_is_not_subscribed() -> None:
    connection = Subscriber(answers_for_shard=False)
    assert not connection.is_subscribed
    connection.subscriptions = ClientSubscriptions()
    assert not connection.is_subscribed
    connection.subscriptions.names[PATTERN][b"a"] = None
    assert connection.is_subscribed
