"""The built indexes of one keyspace. A write only marks its key; the indexing is done later."""

from __future__ import annotations

from collections.abc import Mapping, Sized
from typing import TYPE_CHECKING, Final

from rafter_core.slices import Incremental
from rafter_kv.data.search.language.schema import Definition, schema_of
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.portions import Portions
from rafter_kv.data.search.resources import Account, IndexEnvironment
from rafter_kv.data.search.scanning import ByPrefix, Scan
from rafter_kv.data.state.index_cache import IndexCache
from rafter_kv.data.state.key_changes import (
    CHANGED,
    HANDED_OVER,
    REMOVED,
    REPLACED,
    SWAPPED,
    TOUCHED,
)
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.kinds.indexes import INDEXES
from rafter_kv.data.state.observed_keys import ObservedKeys

if TYPE_CHECKING:
    from rafter_kv.data.search.indexing.follower import Follower

STALE_MAX: Final = 1024
"""If an index has more stale keys after an entry, the next entry waits while it catches up."""
BUILT_AT_ONCE_MAX: Final = 256
"""With no more keys, a new index is built before the next entry, so a bulk load finds it ready."""


class IndexSet(IndexCache):
    """A `Follower` for each definition. It ends with a flush, or with its keyspace."""

    __slots__ = (
        "_by_prefix", "_definitions", "_scan", "account", "changed", "earlier", "followers",
        "has_evictions", "is_complete", "portions",
    )  # fmt: skip

    def __init__(self) -> None:
        super().__init__(CHANGED | REMOVED | REPLACED | TOUCHED | SWAPPED | HANDED_OVER)
        self.account = Account(IndexEnvironment())
        self.portions = Portions(self.account)
        self.followers: dict[Definition, Follower] = {}
        """Never changed in place."""
        self.earlier: dict[Definition, Definition] = {}
        """What an index was before FT.ALTER. That keeps its follower until the new one is built."""
        self.changed: dict[Follower, None] = {}
        """The followers whose keys the present entry has changed."""
        self.has_evictions = False
        self.is_complete = False
        """Whether `settling` has built the present definitions."""
        self._definitions: Mapping[bytes, Definition] = {}
        self._by_prefix: ByPrefix[Follower] = ByPrefix()
        self._scan = Scan(self.account.add)

    def notice(self, _keyspace: ObservedKeys, change: int, key: bytes, event: bytes, /) -> None:
        if change == SWAPPED:  # it may be swapped back before a ticket is redeemed
            for follower in self.followers.values():
                follower.history.cancel()
            return
        if change == HANDED_OVER:
            self.portions.cancel()
            return
        if change == REMOVED:  # it is also REPLACED, but that has no event
            self.has_evictions |= event == b"evicted"
            return
        for follower in self._by_prefix.of(key):
            follower.changes += 1
            if not follower.is_released:
                follower.stale[key] = self.changed[follower] = None

    def used_bytes(self) -> int:
        return self.account.used_bytes

    def bytes_of(self, key: bytes) -> int:
        return sum([follower.index.share_of(key) for follower in self._by_prefix.of(key)])

    def follower(self, name: bytes, definition: Definition) -> Follower:
        """Return the follower of one of the keyspace's definitions, which is added if necessary."""
        return self.followers.get(definition) or self.followers_for({name: definition})[0]

    def followers_for(self, definitions: Mapping[bytes, Definition]) -> list[Follower]:
        """Do as `follower` for several definitions, and list the prefixes only once."""
        wanted = {words: name for name, words in definitions.items()}
        added = {w: self._new(name, w) for w, name in wanted.items() if w not in self.followers}
        if added:
            self._set_followers(self.followers | added)
        return [self.followers[each] for each in wanted]

    def _new(self, name: bytes, definition: Definition) -> Follower:
        from rafter_kv.data.search.indexing.follower import Follower

        return Follower(name, schema_of(definition), self._scan, self.account)

    def forget_dropped(self, keyspace: KeySpace) -> None:
        """Free the followers whose definitions are gone."""
        definitions = INDEXES.of(keyspace)
        if definitions is self._definitions:
            return
        earlier = {}
        for name, new in definitions.items():
            last = self._definitions.get(name, new)
            old = self.earlier.get(last, last)
            if old != new and old in self.followers and _extends(new, old):
                earlier[new] = old
        self.earlier = {new: old for new, old in earlier.items() if self.followers[old].is_built}
        self._definitions, self.is_complete = definitions, False
        self._free_unused(keyspace)

    def review(self, keyspace: KeySpace) -> None:
        """Free what FT.ALTER has replaced, and begin failed builds again where that may succeed."""
        self.portions.review()
        kept = {new: old for new, old in self.earlier.items() if self._stands_in(old, new)}
        if len(kept) < len(self.earlier):
            self.earlier = kept
            self._free_unused(keyspace)
        again = {}
        for words, each in self.followers.items():
            if each.failure and each.failure.may_retry(self.account.host, each.changes):
                again[words] = self._new(each.name, words)
                again[words].pause_seconds = 2 * each.failure.pause_seconds
        if again:
            self._set_followers(self.followers | again)

    @property
    def stand_in_count(self) -> int:
        """The earlier indexes that answer for one that is being built."""
        altered = [self.followers.get(new) for new in self.earlier]
        return sum([not (each and (each.is_built or each.failure)) for each in altered])

    def _stands_in(self, old: Definition, new: Definition) -> bool:
        """Return whether an earlier index is needed, and does not keep the new one from fitting."""
        before, after = self.followers[old], self.followers.get(new)
        if before.readers:
            return True
        if after and after.failure and not after.failure.cause:
            missing_bytes = after.failure.needed_bytes - self.account.host.free_bytes()
            if 0 < missing_bytes < before.used_bytes:
                return False
        return before.is_built and not (after and after.is_built)

    def _free_unused(self, keyspace: KeySpace) -> None:
        old, kept = self.followers, {*self._definitions.values(), *self.earlier.values()}
        if gone := [each for words, each in old.items() if words not in kept]:
            self._set_followers({words: each for words, each in old.items() if words in kept})
            keyspace.lazy_free([part for each in gone for part in each.release()])

    def _set_followers(self, followers: dict[Definition, Follower]) -> None:
        self.followers = followers
        self._by_prefix = ByPrefix((each, each.schema.prefixes) for each in followers.values())

    def release(self) -> list[Sized]:
        followers, self.changed = self.followers, {}
        self._set_followers({})
        return [part for follower in followers.values() for part in follower.release()]


def _extends(new: Definition, old: Definition) -> bool:
    """Return whether a definition only adds fields to another."""
    return new[: len(old)] == old and schema_of(old).fields.items() <= schema_of(new).fields.items()


def index_set_of(keyspace: KeySpace, host: IndexEnvironment | None = None) -> IndexSet:
    """Return the indexes of a keyspace, without dropped ones. The libraries must be loaded."""
    assert LIBRARIES.is_loaded
    indexes = keyspace.indexes
    if not isinstance(indexes, IndexSet):
        indexes = keyspace.indexes = IndexSet()
        keyspace.observe(indexes)
    if host is not None:
        indexes.account.host = host
    indexes.forget_dropped(keyspace)
    return indexes


def followers_of(keyspace: KeySpace) -> list[Follower]:
    """Return the followers of all definitions of a keyspace."""
    return index_set_of(keyspace).followers_for(INDEXES.of(keyspace))


def settling(keyspace: KeySpace, now_ms: int, host: IndexEnvironment) -> Incremental[None]:
    """Do the indexing that must not wait beyond the end of an entry."""
    if not (LIBRARIES.is_loaded and (INDEXES.of(keyspace) or keyspace.indexes is not None)):
        return
    indexes = index_set_of(keyspace, host)
    if not indexes.is_complete and keyspace.key_count <= BUILT_AT_ONCE_MAX:
        indexes.is_complete = True
        for follower in followers_of(keyspace):
            yield from follower.catching_up(keyspace)
    # An eviction was credited with memory of the indexes. If that stayed, more would be evicted.
    changed, has_evictions = indexes.changed, indexes.has_evictions
    indexes.changed, indexes.has_evictions = {}, False
    if changed and indexes.portions:
        indexes.portions.review()
    for follower in changed:
        if follower.history.is_open or has_evictions:
            follower.history.expire(now_ms)
            yield from follower.catching_up(keyspace, has_evictions and follower.is_built)
        elif len(follower.stale) > STALE_MAX:
            yield from follower.catching_up(keyspace, is_thorough=False, stale_max=STALE_MAX)
