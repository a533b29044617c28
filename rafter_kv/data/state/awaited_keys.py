"""The keys that blocked clients wait for, at the leader. Not replicated."""

from __future__ import annotations

from rafter_kv.data.state.key_changes import COLLECTION, FLUSHED, SWAPPED
from rafter_kv.data.state.observed_keys import KeyObserver, ObservedKeys


class AwaitedKeys(KeyObserver):
    """Collects the awaited keys of one database whose members have changed."""

    __slots__ = ("keys", "touched")

    def __init__(self) -> None:
        super().__init__(COLLECTION | FLUSHED | SWAPPED, follows_number=True)
        self.keys: set[bytes] = set()
        self.touched: dict[bytes, None] = {}

    def notice(self, _keyspace: ObservedKeys, change: int, key: bytes, _event: bytes, /) -> None:
        if change != COLLECTION:
            self.touched = dict.fromkeys(sorted(self.keys))
        elif key in self.keys:
            self.touched[key] = None


def await_key(keyspace: ObservedKeys, key: bytes) -> None:
    """Have `take_touched` report a key."""
    awaited = _awaited_in(keyspace)
    if awaited is None:
        awaited = AwaitedKeys()
        keyspace.observe(awaited)
    awaited.keys.add(key)


def forget_key(keyspace: ObservedKeys, key: bytes) -> None:
    """Undo `await_key`."""
    awaited = _awaited_in(keyspace)
    if awaited is not None:
        awaited.keys.discard(key)
        if not (awaited.keys or awaited.touched):
            keyspace.ignore(awaited)


def take_touched(keyspace: ObservedKeys) -> list[bytes]:
    """Return the awaited keys that have changed since the last call, in that order."""
    awaited = _awaited_in(keyspace)
    if awaited is None or not awaited.touched:
        return []
    touched, awaited.touched = awaited.touched, {}
    if not awaited.keys:
        keyspace.ignore(awaited)
    return [*touched]


def _awaited_in(keyspace: ObservedKeys) -> AwaitedKeys | None:
    for observer in keyspace.observers:
        if isinstance(observer, AwaitedKeys):
            return observer
    return None
