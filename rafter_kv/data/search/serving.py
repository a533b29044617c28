"""Answers the request of a search in one group: see `protocol`."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from xxhash import xxh3_64_digest

from rafter_kv.costs import Incremental
from rafter_kv.data.search.catalog import resolve
from rafter_kv.data.search.index_set import index_set_of
from rafter_kv.data.search.language.schema import Definition, schema_of
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.parts import encode
from rafter_kv.data.search.protocol import BUILDING, CHECK, INFO, LIST, LOADING, check_grants
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.kinds.indexes import INDEXES
from rafter_kv.results import Arguments, CommandError, PagedArray, Result

if TYPE_CHECKING:
    from rafter_kv.data.search.indexing.follower import Follower

SCANNED_INLINE_MAX: Final = 2048
"""A search finishes the first scan of an index if no more keys are left."""


class Source(NamedTuple):
    """A keyspace without the keys that an overlay has `shadowed`."""

    keyspace: KeySpace
    shadowed: Collection[bytes] = ()


def serving(
    sources: Sequence[Source], request: Arguments, now_ms: int, may_wait: bool
) -> Incremental[Result]:
    """Answer a request. The first source has the definitions. Raises CommandError.

    It `may_wait` for the libraries if the caller cannot ask again.
    """
    step, grants, context, *command = request[1:]
    if command[0] == LIST:
        return [b"", encode(sorted(INDEXES.of(sources[0].keyspace)))]
    name, definition = resolve(sources[0].keyspace, command[1])
    check_grants(grants, schema_of(definition).prefixes)
    if step == CHECK:
        return [b""]
    if not (LIBRARIES.is_loaded or LIBRARIES.failure or may_wait):
        LIBRARIES.start()
        return LOADING
    yield from LIBRARIES.loading()
    from rafter_kv.data.search.evaluation import details, steps

    sources = [source for source in sources if source.keyspace.key_count] or sources[:1]
    followers = [_follower(source.keyspace, definition) for source in sources]
    pairs = [*zip(followers, sources, strict=True)]
    applied = [(each, source.keyspace) for each, source in pairs if source.keyspace.on_miss is None]
    if any(each.unscanned(keyspace) > SCANNED_INLINE_MAX for each, keyspace in applied):
        if command[0] != INFO:
            return BUILDING
        summary = steps.summary_so_far(name, definition, pairs)
        more = details.details_of([follower.index for follower in followers])
        return [_digest(definition), encode(summary), encode(more)]
    pinned: list[Follower] = []
    try:
        for follower, source in pairs:
            yield from follower.catching_up(source.keyspace)
            if follower.is_released:
                raise CommandError(BUILDING)
            follower.readers += 1
            pinned.append(follower)
        work = steps.Steps(name, definition, pairs, command, now_ms).running(step, context)
        words = PagedArray()
        words.extend([_digest(definition), *(yield from work)])
    finally:
        for follower in pinned:
            follower.readers -= 1
    return words.result()


def _follower(keyspace: KeySpace, definition: Definition) -> Follower:
    """Return the follower of a definition; a throwaway one if only an overlay has that."""
    from rafter_kv.data.search.indexing.follower import Follower

    if definition in INDEXES.of(keyspace).values():
        return index_set_of(keyspace).follower(definition)
    return Follower(schema_of(definition))


@lru_cache(maxsize=256)
def _digest(definition: Definition) -> bytes:
    return xxh3_64_digest(encode(definition))
