"""What shards know of each other's channels."""

from binascii import crc_hqx

from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN, SHARD_CHANNEL
from rafterd.pubsub.interest import ALL_CHANNELS, OthersInterest, OwnInterest

SLOT = crc_hqx(b"a", 0) % 16384


def test_a_slot_is_announced_once_and_withdrawn_after_two_idle_checks() -> None:
    own = OwnInterest()
    own.add(CHANNEL, b"a")
    own.add(SHARD_CHANNEL, b"a")
    own.add(PATTERN, b"a")
    assert own.has_news
    assert own.take_news() == [SLOT, ALL_CHANNELS]
    assert not own.has_news
    own.remove(CHANNEL, b"a")
    assert own.take_idle() == own.take_idle() == []
    own.remove(SHARD_CHANNEL, b"a")
    assert own.take_idle() == []
    assert own.announced() == [SLOT, ALL_CHANNELS]
    own.add(CHANNEL, b"a")
    assert not own.has_news
    own.remove(CHANNEL, b"a")
    assert own.take_idle() == []  # it was in use again since the last time
    assert own.take_idle() == [SLOT]
    assert own.announced() == [ALL_CHANNELS]
    own.add(CHANNEL, b"a")
    assert own.take_news() == [SLOT]


def test_messages_go_to_shards_with_the_slot_or_with_patterns() -> None:
    others = OthersInterest()
    others.change((1, 0), [SLOT], [], is_whole=True)
    others.change((2, 0), [ALL_CHANNELS], [], is_whole=True)
    assert others.listeners(CHANNEL, b"a") == {(1, 0), (2, 0)}
    assert others.listeners(CHANNEL, b"b") == {(2, 0)}
    assert others.listeners(SHARD_CHANNEL, b"a") == {(1, 0)}
    assert others.subscribed() == [(1, 0), (2, 0)]
    others.change((2, 0), [SLOT], [ALL_CHANNELS], is_whole=False)
    assert others.listeners(SHARD_CHANNEL, b"a") == {(1, 0), (2, 0)}
    others.change((1, 0), [], [], is_whole=True)
    assert others.listeners(CHANNEL, b"a") == {(2, 0)}
    others.forget((2, 0))
    assert not others.listeners(CHANNEL, b"a")
    assert others.subscribed() == []
