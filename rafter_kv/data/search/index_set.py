"""The built indexes of one keyspace. A write only marks its key; the indexing is done later."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sized
from typing import TYPE_CHECKING, Final

from rafter_kv.costs import Incremental
from rafter_kv.data.search.language.schema import Definition, schema_of
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.state.index_cache import IndexCache
from rafter_kv.data.state.key_changes import CHANGED, REPLACED, SWAPPED, TOUCHED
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

    __slots__ = ("_definitions", "_prefixes", "followers", "is_complete")

    def __init__(self) -> None:
        super().__init__(CHANGED | REPLACED | TOUCHED | SWAPPED)
        self.followers: dict[Definition, Follower] = {}
        """Never changed in place."""
        self.is_complete = False
        """Whether `settling` has built the present definitions."""
        self._definitions: Mapping[bytes, Definition] = {}
        self._prefixes: tuple[bytes, ...] = ()

    def notice(self, _keyspace: ObservedKeys, change: int, key: bytes, _event: bytes, /) -> None:
        if change == SWAPPED:  # it may be swapped back before a ticket is redeemed
            for follower in self.followers.values():
                follower.history.cancel()
        elif key.startswith(self._prefixes):
            for follower in self.followers.values():
                if key.startswith(follower.schema.prefixes):
                    follower.stale[key] = None

    def follower(self, definition: Definition) -> Follower:
        """Return the follower of one of the keyspace's definitions, which is added if necessary."""
        return self.followers.get(definition) or self.followers_for([definition])[0]

    def followers_for(self, definitions: Iterable[Definition]) -> list[Follower]:
        """Do as `follower` for several definitions, and list the prefixes only once."""
        from rafter_kv.data.search.indexing.follower import Follower

        wanted = dict.fromkeys(definitions)
        added = {each: Follower(schema_of(each)) for each in wanted if each not in self.followers}
        if added:
            self._set_followers(self.followers | added)
        return [self.followers[each] for each in wanted]

    def forget_dropped(self, keyspace: KeySpace) -> None:
        """Free the followers whose definitions are gone."""
        definitions = INDEXES.of(keyspace)
        if definitions is not self._definitions:
            self._definitions, old, kept = definitions, self.followers, {*definitions.values()}
            self.is_complete = False
            self._set_followers({words: each for words, each in old.items() if words in kept})
            gone = [each for words, each in old.items() if words not in kept]
            keyspace.lazy_free([part for each in gone for part in each.release()])

    def _set_followers(self, followers: dict[Definition, Follower]) -> None:
        self.followers = followers
        self._prefixes = (*{prefix for f in followers.values() for prefix in f.schema.prefixes},)

    def release(self) -> list[Sized]:
        followers, self.followers = self.followers, {}
        return [part for follower in followers.values() for part in follower.release()]


def index_set_of(keyspace: KeySpace) -> IndexSet:
    """Return the indexes of a keyspace, without dropped ones. The libraries must be loaded."""
    assert LIBRARIES.is_loaded
    indexes = keyspace.indexes
    if not isinstance(indexes, IndexSet):
        indexes = keyspace.indexes = IndexSet()
        keyspace.observe(indexes)
    indexes.forget_dropped(keyspace)
    return indexes


def followers_of(keyspace: KeySpace) -> list[Follower]:
    """Return the followers of all definitions of a keyspace."""
    return index_set_of(keyspace).followers_for(INDEXES.of(keyspace).values())


def settling(keyspace: KeySpace, now_ms: int) -> Incremental[None]:
    """Do the indexing that must not wait beyond the end of an entry."""
    if not (LIBRARIES.is_loaded and (INDEXES.of(keyspace) or keyspace.indexes is not None)):
        return
    indexes = index_set_of(keyspace)
    if keyspace.key_count <= BUILT_AT_ONCE_MAX and not indexes.is_complete:
        indexes.is_complete = True
        for follower in followers_of(keyspace):
            yield from follower.catching_up(keyspace)
    for follower in indexes.followers.values():
        if follower.history.is_open:
            follower.history.expire(now_ms)
            yield from follower.catching_up(keyspace, is_thorough=False)
        elif len(follower.stale) > STALE_MAX:
            yield from follower.catching_up(keyspace, is_thorough=False, stale_max=STALE_MAX)
