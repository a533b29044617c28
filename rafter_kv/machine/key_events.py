"""Keyspace notifications: the classes and channels of the events that mutations emit.

Only the replica that proposed an entry publishes its events, so each is published at most once.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

Publish = Callable[[bytes, bytes], None]
"""Takes a channel and a message."""

_ALL: Final = "g$lshzxetd"
_EVENTS_BY_CLASS: Final = {
    "g": b"copy_to del expire move_from move_to persist rename_from rename_to restore",
    "$": b"append incrby incrbyfloat pfadd set setbit setrange",
    "l": b"linsert lpop lpush lrem lset ltrim rpop rpush sortstore",
    "s": b"sadd sdiffstore sinterstore spop srem sunionstore",
    "h": b"hdel hexpire hexpired hincrby hincrbyfloat hpersist hset",
    "z": b"""georadiusstore geosearchstore zadd zdiffstore zincr zinterstore zpopmax zpopmin
        zrangestore zrem zremrangebylex zremrangebyrank zremrangebyscore zunionstore""",
    "t": b"""xadd xdel xgroup-create xgroup-createconsumer xgroup-delconsumer xgroup-destroy
        xgroup-setid xsetid xtrim""",
    "x": b"expired",
    "e": b"evicted",
}


class KeyEvents:
    """Publishes keyspace events. `classes` is `notify-keyspace-events`."""

    __slots__ = ("_enabled", "_publish", "_to_events", "_to_keys")

    def __init__(self, classes: str, publish: Publish) -> None:
        self._publish = publish
        self._to_keys = "K" in classes
        self._to_events = "E" in classes
        self._enabled: set[bytes] = set()
        for letter in _ALL if "A" in classes else classes:
            self._enabled.update(_EVENTS_BY_CLASS.get(letter, b"").split())

    def publish(self, database: int, event: bytes, key: bytes) -> None:
        """Publish an event if its class is enabled."""
        if event in self._enabled:
            if self._to_keys:
                self._publish(b"__keyspace@%d__:%b" % (database, key), event)
            if self._to_events:
                self._publish(b"__keyevent@%d__:%b" % (database, event), key)


def canonical_classes(classes: str) -> str:
    """Return the text that CONFIG GET shows for `notify-keyspace-events`, as Redis orders it."""
    named = "".join(letter for letter in _ALL if letter in classes)
    events = "A" if "A" in classes or named == _ALL else named
    return events + "".join(letter for letter in "KE" if letter in classes)
