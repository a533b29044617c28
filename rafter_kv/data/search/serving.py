"""Answers the request of a search in one group: see `protocol`."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from xxhash import xxh3_64_digest

from rafter_kv.costs import Incremental
from rafter_kv.data.search.alterations import suffices
from rafter_kv.data.search.catalog import resolve
from rafter_kv.data.search.index_set import index_set_of
from rafter_kv.data.search.language.schema import Definition, schema_of
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.parts import encode
from rafter_kv.data.search.protocol import BUILDING, CHECK, INFO, LIST, LOADING, check_grants
from rafter_kv.data.search.resources import Account
from rafter_kv.data.search.scanning import Scan
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.kinds.indexes import INDEXES
from rafter_kv.results import Arguments, PagedArray, Result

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
    from rafter_kv.data.search.evaluation import steps

    sources = [source for source in sources if source.keyspace.key_count] or sources[:1]
    pairs = _followed(sources, name, definition)
    if refusal := _refusal(name, pairs):
        if command[0] == INFO:
            return _progress(name, definition, pairs)
        earlier = index_set_of(sources[-1].keyspace).earlier.get(definition)
        if earlier is None or not (yield from suffices(earlier, definition, command)):
            return refusal
        pairs = _followed(sources, name, earlier)
        if _refusal(name, pairs):
            return refusal
    pinned: list[Follower] = []
    try:
        for follower, source in pairs:
            yield from follower.catching_up(source.keyspace)
            if follower.is_released or not follower.is_built:
                if command[0] == INFO:
                    return _progress(name, definition, pairs)
                return _refusal(name, pairs) or BUILDING
            follower.readers += 1
            pinned.append(follower)
        work = steps.Steps(name, definition, pairs, command, now_ms).running(step, context)
        words = PagedArray()
        words.extend([_digest(definition), *(yield from work)])
    finally:
        for follower in pinned:
            follower.readers -= 1
    return words.result()


def _progress(name: bytes, definition: Definition, pairs: list[tuple[Follower, Source]]) -> Result:
    """Return the result of FT.INFO for indexes that are not built."""
    from rafter_kv.data.search.evaluation import details, steps

    summary = steps.summary_so_far(name, definition, pairs)
    more = details.details_of([follower.index for follower, _ in pairs])
    more.error = next((each.failure.error(name) for each, _ in pairs if each.failure), "")
    return [_digest(definition), encode(summary), encode(more)]


def _refusal(name: bytes, pairs: list[tuple[Follower, Source]]) -> str:
    """Return the error of a search, unless the indexes are built or nearly so."""
    for follower, (keyspace, _) in pairs:
        if follower.failure:
            return follower.failure.error(name)
        is_building = keyspace.on_miss is None and not follower.is_built
        if is_building and follower.unscanned(keyspace.key_count) > SCANNED_INLINE_MAX:
            return BUILDING
    return ""


def _followed(
    sources: Sequence[Source], name: bytes, definition: Definition
) -> list[tuple[Follower, Source]]:
    """Return each source with its follower; a throwaway one if it lacks the definition."""
    from rafter_kv.data.search.indexing.follower import Follower

    pairs = []
    for source in sources:
        indexes = index_set_of(source.keyspace)
        if definition in indexes.followers or definition in INDEXES.of(source.keyspace).values():
            follower = indexes.follower(name, definition)
        else:
            follower = Follower(name, schema_of(definition), Scan(), Account(indexes.account.host))
        pairs.append((follower, source))
    return pairs


@lru_cache(maxsize=256)
def _digest(definition: Definition) -> bytes:
    return xxh3_64_digest(encode(definition))
