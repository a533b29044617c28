"""Receives the keyspace events of one group, as its mutations emit them. Not replicated."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from rafter_kv.data.state.key_changes import EVENT, WRITTEN
from rafter_kv.data.state.observed_keys import KeyObserver, ObservedKeys


class EventSink(KeyObserver):
    """Passes events to `deliver`, which takes database, event and key.

    Between `begin` and `end`, several writes to one key emit the events of a single command.
    """

    __slots__ = ("_deliver", "_held", "_key", "expired_value", "now_ms")

    def __init__(self, deliver: Callable[[int, bytes, bytes], None], now_ms: int) -> None:
        super().__init__(WRITTEN | EVENT)
        self._deliver = deliver
        self._key: bytes | None = None
        self._held: dict[bytes, None] = {}
        self.expired_value: object = None
        """What RESTORE has dropped since `begin`, because it expired between two groups."""
        self.now_ms = now_ms
        """The time of the present write. A key that is overwritten may have expired before it."""

    def notice(self, keyspace: ObservedKeys, _change: int, key: bytes, event: bytes, /) -> None:
        if event:
            self.emit(keyspace.number, event, key)

    def emit(self, database: int, event: bytes, key: bytes) -> None:
        """Deliver an event, or hold it back until `end`."""
        if self._key is not None and key == self._key and event not in (b"expired", b"new"):
            self._held[event] = None
        else:
            self._deliver(database, event, key)

    def begin(self, key: bytes) -> None:
        """Hold back the events of a key."""
        self._key, self._held = key, {}

    def arrived_expired(self, key: bytes, value: object) -> None:
        """Record a restored value that is not stored, since its deadline has passed."""
        if self._key is not None and key == self._key:
            self.expired_value = value

    def end(self, replacements: Sequence[bytes]) -> list[bytes]:
        """Return the events to emit: the replacements if there are any, or each held event once."""
        held, self._key, self._held = self._held, None, {}
        return [*replacements] or [*held]
