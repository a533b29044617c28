"""The keys that clients of one shard have cached, and the messages that invalidate them.

With CLIENT TRACKING, a client may keep what it has read until the server sends an *invalidation*.
An invalidation too many costs one read. A missing one leaves a stale value for ever. So whenever
this module cannot know or afford something, it invalidates.

- A key is *tracked* for a client from its read until the next change. One invalidation ends that.
  `_by_key` has the clients of each key, and a `_Cache` the keys of each client.
- A *broadcast* client (BCAST) has no tracked keys. It hears of all changes under its prefixes.
- The *writer* of a change identifies a NOLOOP client, which is not told of its own writes.

In Redis, a read and its tracking are one step. Here the read runs at a leader, and the changes
arrive from there by another way (`rafterd/pubsub/caches.py`), so a change may overtake the reply
that it outdates. Therefore:

- Keys are tracked *before* their read is sent (`remember`), and the caller holds the client's
  invalidations back until the reply is written.
- A script's keys are known only afterwards, and a blocking read may wait for long. Between
  `begin_read` and `end_read` such a read is *open*, and all changes are noted in `_recent`. At its
  end, its keys are tracked, and those that have changed meanwhile are invalidated. If `_recent` has
  overflowed, all of them are.

Invariants:

- `_by_key[key]` has a cache exactly if that cache has the key.
- A client that ends its tracking, or whose keys are all invalidated, may have a million keys. So
  its cache is only *retired*: it gets no more messages, and `sweep` removes its keys over many
  ticks.

Example: client A runs a script, and `begin_read` notes that there have been 10 changes. The script
reads `x` and `y`. Change 11, of `x`, arrives before the script's reply; nobody tracks `x`, so it
only enters `_recent`. `end_read` tracks both keys, and finds that `x` has changed after 10. So A
gets the reply, and then an invalidation of `x`.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from typing import TYPE_CHECKING, Final

from rafter_kv.resp.reply_encoding import encode_push
from rafter_kv.server.front_end.client_memory import UNLIMITED

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from rafter_kv.server.front_end.caching.client_tracking import ClientTracking
    from rafter_kv.server.front_end.message_hub import Subscriber

KEYS_MAX: Final = 1_000_000
"""The default of `TrackedKeys.keys_max`."""
READ_KEYS_MAX: Final = 16_384
"""A command that reads more keys is followed by an invalidation of all keys."""
_RECENT_KEYS_MAX: Final = 65_536
_SWEPT_KEYS_MAX: Final = 8192
_KEY_BYTES: Final = 300
_ITEM_BYTES: Final = 180
"""The memory for one client of a key, besides the client's copy of its name."""


class _Cache:
    """The keys of one client. `client` is None once they no longer matter."""

    __slots__ = ("client", "keys", "removed")

    def __init__(self, client: Subscriber) -> None:
        self.client: Subscriber | None = client
        self.keys: set[bytes] = set()
        self.removed = 0

    def discard(self, key: bytes) -> None:
        self.keys.discard(key)
        self.removed += 1
        if self.removed > 64 + 4 * len(self.keys):  # a set does not shrink by itself
            self.keys, self.removed = self.keys.copy(), 0


def _is_subscribed(_then: Callable[[], None] | None) -> bool:
    return True


class TrackedKeys:
    """Maps keys to the clients that have read them since their last change.

    Above `keys_max` or `bytes_max`, the keys that were tracked first are invalidated.
    """

    __slots__ = (
        "_broadcast",
        "_by_key",
        "_caches",
        "_changes",
        "_on_count",
        "_open_reads",
        "_recent",
        "_recent_after",
        "_retired",
        "_wants_all_sweeps",
        "bytes_max",
        "count_key",
        "item_count",
        "keys_max",
        "size_bytes",
        "subscribe",
        "want_all_keys",
        "want_keys",
        "want_prefixes",
    )

    def __init__(self, on_count: Callable[[int], None]) -> None:
        """`on_count` receives the number of tracking clients."""
        self._on_count = on_count
        self.keys_max = KEYS_MAX
        self.bytes_max = UNLIMITED
        self.item_count = 0
        """The number of pairs of a key and a client."""
        self.size_bytes = 0
        self.subscribe: Callable[[Callable[[], None] | None], bool] = _is_subscribed
        """Asks for the changes of all groups, and returns whether they arrive already. If not,
        its argument is called when they do, or after a short time."""
        self.count_key: Callable[[bytes, int], None] | None = None
        """Called with 1 when a key becomes tracked, and with -1 when that ends."""
        self.want_all_keys: Callable[[bool], None] | None = None
        """Is told whether `changed` needs the untracked keys too."""
        self.want_keys: Callable[[Sequence[bytes]], None] | None = None
        """Is told the keys of each read, tracked already or not. It may call `flushed`."""
        self.want_prefixes: Callable[[Sequence[bytes]], None] | None = None
        """Is told what is added to `wanted_prefixes`. It may call `flushed`."""
        self._wants_all_sweeps = 0
        self._by_key: OrderedDict[bytes, dict[_Cache, None]] = OrderedDict()
        self._caches: dict[int, _Cache] = {}
        self._broadcast: dict[int, Subscriber] = {}
        self._retired: deque[_Cache] = deque()
        self._changes = 0  # numbers the calls of `changed`
        self._open_reads: dict[int, int] = {}  # by client: `_changes` when its read began
        # By key: its last change, that change's writer, and the last change by another writer.
        self._recent: dict[bytes, tuple[int, bytes, int]] = {}
        self._recent_after = 0  # `_recent` may lack the changes up to this one

    @property
    def has_clients(self) -> bool:
        """Whether any client has tracking on."""
        return bool(self._caches)

    @property
    def key_count(self) -> int:
        """The number of tracked keys."""
        return len(self._by_key)

    def wanted_prefixes(self) -> list[bytes]:
        """Return the prefixes of the untracked keys that `changed` needs."""
        prefixes = [b""] if self._open_reads else []
        for client in self._broadcast.values():
            if client.tracking is not None:
                prefixes += client.tracking.prefixes or [b""]
        return prefixes

    def begin(self, client_id: int, client: Subscriber, tracking: ClientTracking) -> None:
        """Turn tracking on for a client, or replace its options."""
        _leave_redirect(client)
        client.tracking = tracking
        if tracking.redirect is not None:
            tracking.redirect.sources[client] = None
        if client_id not in self._caches:
            self._caches[client_id] = _Cache(client)
        if tracking.is_broadcast:
            self._broadcast[client_id] = client
            self._want_all()
            if self.want_prefixes is not None:
                self.want_prefixes(tracking.prefixes or [b""])
        self._on_count(len(self._caches))

    def end(self, client_id: int, client: Subscriber) -> None:
        """Turn tracking off for a client, if it is on, and forget its keys."""
        _leave_redirect(client)
        client.tracking = None
        cache = self._caches.pop(client_id, None)
        if cache is not None:
            self._retire(cache)
            self._broadcast.pop(client_id, None)
            self._close_read(client_id)
            self._on_count(len(self._caches))

    def sweep(self) -> None:
        """Free some keys that are no longer tracked, or beyond a limit. Call it on each tick."""
        if self._broadcast or self._open_reads:
            self._want_all()
        elif self._wants_all_sweeps:
            self._wants_all_sweeps -= 1
            if not self._wants_all_sweeps and self.want_all_keys is not None:
                self.want_all_keys(False)
        retired = self._retired
        for _ in range(_SWEPT_KEYS_MAX):
            if not retired:
                self._shrink(_SWEPT_KEYS_MAX // 4)
                return
            cache = retired[0]
            if not cache.keys:
                retired.popleft()
                continue
            key = cache.keys.pop()
            caches = self._by_key[key]
            del caches[cache]
            self._count(key, 0 if caches else -1, -1)
            if not caches:
                del self._by_key[key]

    def _want_all(self) -> None:
        if not self._wants_all_sweeps and self.want_all_keys is not None:
            self.want_all_keys(True)
        # A whole tick longer than needed, so that other processes see the keys of a read first.
        self._wants_all_sweeps = 2

    def _count(self, key: bytes, keys: int, items: int) -> None:
        if keys and self.count_key is not None:
            self.count_key(key, keys)
        self.item_count += items
        self.size_bytes += keys * _KEY_BYTES + items * (_ITEM_BYTES + len(key))

    def _shrink(self, steps: int) -> None:
        """Invalidate the oldest keys beyond the limits, for about this many clients in sum."""
        by_key = self._by_key
        while steps > 0 and len(by_key) > self.keys_max:
            key = next(iter(by_key))
            steps -= len(by_key[key])
            self._invalidate(key, b"")
        if self.size_bytes <= self.bytes_max:
            return
        dropped: dict[_Cache, list[bytes]] = {}  # memory is short, so one message for each client
        while steps > 0 and self.size_bytes > self.bytes_max:
            key, caches = by_key.popitem(last=False)
            self._count(key, -1, -len(caches))
            steps -= len(caches)
            for cache in caches:
                cache.discard(key)
                dropped.setdefault(cache, []).append(key)
        for cache, keys in dropped.items():
            _send(cache.client, keys)

    # Reads. The caller holds the client's pushes until the reply is sent. ---------------------

    def remember(self, client_id: int, keys: Sequence[bytes] | None) -> None:
        """Track keys before they are read. None stands for too many."""
        if keys is None or len(keys) > READ_KEYS_MAX:
            _send(self._caches[client_id].client, None)
            return
        if self.want_keys is not None:
            self.want_keys(keys)
        cache, by_key = self._caches[client_id], self._by_key
        for key in keys:
            if key in cache.keys:
                continue
            cache.keys.add(key)
            caches = by_key.get(key)
            self._count(key, 1 if caches is None else 0, 1)
            if caches is None:
                by_key[key] = {cache: None}
            else:
                caches[cache] = None
        self._shrink(3 * len(keys))

    def begin_read(self, client_id: int) -> None:
        """Record changes until `end_read`, for a read whose keys or time are not known yet."""
        self._open_reads[client_id] = self._changes
        self._want_all()
        if self.want_prefixes is not None:
            self.want_prefixes([b""])

    def end_read(self, client_id: int, keys: Sequence[bytes] | None) -> None:
        """Track the keys that were read, and invalidate those that have changed meanwhile."""
        began = self._open_reads.get(client_id)
        if began is None:
            return
        client = self._caches[client_id].client
        self.remember(client_id, keys)
        for key in keys if keys is not None and len(keys) <= READ_KEYS_MAX else ():
            last, writer, before = self._recent.get(key, (0, b"", 0))
            if began < max(self._recent_after, before if _is_own(client, writer) else last):
                _send(client, [key])
        self._close_read(client_id)

    def _close_read(self, client_id: int) -> None:
        if self._open_reads.pop(client_id, None) is not None and not self._open_reads:
            self._recent.clear()

    # Changes ----------------------------------------------------------------------------------

    def changed(self, keys: Sequence[bytes], writer: bytes = b"") -> None:
        """Invalidate keys, except for the NOLOOP client whose `ClientTracking.writer` is given."""
        self._changes += 1
        for key in keys:
            if key in self._by_key:
                self._invalidate(key, writer)
        for client in self._broadcast.values():
            if client.tracking is not None and not _is_own(client, writer):
                for found in client.tracking.by_prefix(keys):
                    _send(client, found)
        if not self._open_reads:
            return
        for key in keys:
            last, last_writer, before = self._recent.get(key, (0, b"", 0))
            self._recent[key] = self._changes, writer, before if writer == last_writer else last
        if len(self._recent) > _RECENT_KEYS_MAX:
            self._forget_recent()

    def flushed(self) -> None:
        """Invalidate all keys of all clients."""
        self._changes += 1
        self._forget_recent()
        for client_id, cache in [*self._caches.items()]:
            client = cache.client
            if client is not None and cache.keys:
                self._retire(cache)
                self._caches[client_id] = _Cache(client)
            _send(client, None)

    def _forget_recent(self) -> None:
        self._recent.clear()
        self._recent_after = self._changes

    def _retire(self, cache: _Cache) -> None:
        cache.client = None
        if cache.keys:
            self._retired.append(cache)

    def _invalidate(self, key: bytes, writer: bytes) -> None:
        caches = self._by_key.pop(key)
        for cache in caches:
            if _is_own(cache.client, writer):
                self._by_key[key] = {cache: None}  # it may have read the key again since
                self._count(key, 1, 1)
            else:
                cache.discard(key)
                _send(cache.client, [key])
        self._count(key, -1, -len(caches))  # last, so that a key that stays is never uncounted


def _is_own(client: Subscriber | None, writer: bytes) -> bool:
    if not writer or client is None or client.tracking is None:
        return False
    return client.tracking.writer == writer


def _leave_redirect(client: Subscriber) -> None:
    if client.tracking is not None and client.tracking.redirect is not None:
        del client.tracking.redirect.sources[client]


def _send(client: Subscriber | None, keys: list[bytes] | None) -> None:
    if client is None or client.tracking is None:
        return
    if client.tracking.redirect is not None:
        client.tracking.redirect.send(keys)
    elif client.protocol > 2:  # as in Redis, RESP2 needs REDIRECT
        client.push(encode_push([b"invalidate", None if keys is None else [*keys]], 3))
