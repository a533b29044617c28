"""The classes of keyspace events, by their letters in `notify-keyspace-events`."""

from typing import Final

ALL_CLASSES: Final = "g$lshzxetd"
"""The classes of the letter A. As in Redis, they exclude new keys."""
CLASS_LETTERS: Final = f"A{ALL_CLASSES}n"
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
    "n": b"new",
}


def events_of(classes: str) -> set[bytes]:
    """Return the names of the events in some classes."""
    letters = {*classes, *(ALL_CLASSES if "A" in classes else "")}
    return {event for letter in letters for event in _EVENTS_BY_CLASS.get(letter, b"").split()}


def canonical_classes(classes: str) -> str:
    """Return the letters in the order in which Redis shows them."""
    named = "".join(letter for letter in ALL_CLASSES if letter in classes)
    events = "A" if "A" in classes or named == ALL_CLASSES else named
    return events + "".join(letter for letter in "nKE" if letter in classes)
