"""The conversion of a compact sorted set by SORT and SORT_RO: see `SortedSet.is_compact`."""

from typing import Final

from rafter_kv.data.commands.declare import READ, data_commands
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.results import Arguments, Result

IS_COMPACT: Final = b"RAFTER.ISCOMPACT"

command: Final = data_commands(group="server")


def convert(keyspace: KeySpace, key: bytes, now_ms: int, *, is_write: bool) -> None:
    """Convert the sorted set of a key if it is compact, and if all replicas will do the same.

    They will for a write, and for a read that is executed from the log.
    As in Redis, the conversion is no change of the key for WATCH, notifications and caches.
    """
    if (is_write or keyspace.repeats_reads) and _is_compact(keyspace, key, now_ms):
        value = keyspace.take(key, now_ms)
        assert isinstance(value, SortedSet), "a fork is of the same type"
        value.is_compact = False


def converting(name: bytes, key: bytes) -> list[bytes]:
    """Return a command of this name, SORT or SORT_RO, that does nothing but `convert`."""
    return [name, key, b"BY", b"nosort", b"LIMIT", b"0", b"0"]


def _is_compact(keyspace: KeySpace, key: bytes, now_ms: int) -> bool:
    value = keyspace.look_at(key, now_ms)
    return isinstance(value, SortedSet) and value.is_compact


@command(b"RAFTER.ISCOMPACT", 2, READ, "7.2.4",
         "Checks whether a key holds a listpack-encoded sorted set.")  # fmt: skip
def is_compact(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """RAFTER.ISCOMPACT key: 1 or 0."""
    return int(_is_compact(keyspace, arguments[1], now_ms))
