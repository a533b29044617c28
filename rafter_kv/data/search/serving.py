"""Answers the request of a search in one group: see `protocol`."""

from __future__ import annotations

from collections.abc import Collection
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from xxhash import xxh3_64_digest

from rafter_core.sessions.session import kept_bytes
from rafter_core.slices import Incremental, as_list
from rafter_kv.data.search.alterations import suffices
from rafter_kv.data.search.catalog import resolve
from rafter_kv.data.search.cleanup import ending_with
from rafter_kv.data.search.failures import describe
from rafter_kv.data.search.index_set import IndexSet, index_set_of
from rafter_kv.data.search.language.schema import Definition, schema_of
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.parts import encode
from rafter_kv.data.search.portions import Reading
from rafter_kv.data.search.protocol import (
    BUILDING,
    CHECK,
    IN_PORTIONS,
    INFO,
    LIST,
    LOADING,
    OUTDATED,
    RELEASE,
    RESUME,
    WAITERS,
    check_grants,
)
from rafter_kv.data.search.resources import Account
from rafter_kv.data.search.scanning import Scan
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.kinds.indexes import INDEXES
from rafter_kv.results import Arguments, CommandError, PagedArray, Result, needs_pages

if TYPE_CHECKING:
    from rafter_kv.data.search.indexing.follower import Follower

SCANNED_INLINE_MAX: Final = 2048
"""A search finishes the first scan of an index if no more keys are left."""


class Source(NamedTuple):
    """A keyspace without the keys that an overlay has `shadowed`."""

    keyspace: KeySpace
    shadowed: Collection[bytes] = ()


def serving(
    sources: list[Source], request: Arguments, now_ms: int, is_locked: bool
) -> Incremental[Result]:
    """Answer a request. The first source has the definitions. Raises CommandError.

    If the group `is_locked` by the caller, which cannot ask again, it waits for the libraries.
    """
    words = as_list(request)
    step, grants, context, command = words[1], words[2], words[3], words[4:]
    if step in (RESUME, RELEASE, WAITERS):
        return (yield from _following_up(sources[-1].keyspace, step, context, is_locked))
    if command[0] == LIST:
        return [b"", encode(sorted(INDEXES.of(sources[0].keyspace)))]
    name, definition = resolve(sources[0].keyspace, command[1])
    if grants:
        check_grants(grants, schema_of(definition).prefixes)
    if step == CHECK:
        return [b""]
    if not LIBRARIES.is_loaded:
        if not (LIBRARIES.failure or is_locked):
            LIBRARIES.start()
            return LOADING
        yield from LIBRARIES.loading()
    above, (keyspace, shadowed) = sources[:-1], sources[-1]
    has_changes = bool(shadowed) or any(
        each.key_count or INDEXES.of(each) != INDEXES.of(keyspace) for each, _ in above
    )
    reading = Reading(is_locked=is_locked, has_overlay=has_changes)
    if has_changes:
        sources = [source for source in sources if source.keyspace.key_count] or sources[:1]
    else:
        sources = sources[-1:]
    answering = _answering(sources, name, definition, words, now_ms, reading)
    work = ending_with(answering, reading.detach)
    if step.startswith(IN_PORTIONS) and keyspace.on_miss is None:
        portions = index_set_of(keyspace).portions
        return _result((yield from portions.beginning(work, reading, keyspace.entry)))
    return _result((yield from work))


def _following_up(
    keyspace: KeySpace, step: bytes, name: bytes, is_locked: bool
) -> Incremental[Result]:
    indexes = keyspace.indexes
    if not isinstance(indexes, IndexSet):
        return OUTDATED
    if step == WAITERS:
        return [indexes.account.host.longest_wait_ms(), int(indexes.portions.needs_locks)]
    if step == RESUME:
        return _result((yield from indexes.portions.resuming(name, is_locked)))
    indexes.portions.release(name)
    return None


def _result(answer: list[bytes] | str) -> Result:
    if isinstance(answer, str) or not needs_pages(len(answer), kept_bytes(answer)):
        return cast("Result", answer[:])  # a suspended search keeps its own
    words = PagedArray()
    words.extend(answer)
    return words.result()


def _answering(
    sources: list[Source],
    name: bytes,
    definition: Definition,
    request: list[bytes],
    now_ms: int,
    reading: Reading,
) -> Incremental[list[bytes]]:
    from rafter_kv.data.search.evaluation.steps import Steps

    step, context, command = request[1], request[3], request[4:]
    try:
        pairs = _followed(sources, name, definition)
        if refusal := (yield from _pinning(name, pairs, reading)):
            if command[0] == INFO:
                return _progress(name, definition, pairs)
            earlier = index_set_of(sources[-1].keyspace).earlier.get(definition)
            if earlier is None or not (yield from suffices(earlier, definition, command)):
                raise CommandError(refusal)
            pairs = _followed(sources, name, earlier)
            if (yield from _pinning(name, pairs, reading)):
                raise CommandError(refusal)
        steps = Steps(name, definition, pairs, command, now_ms, reading)
        words = yield from steps.running(step.removeprefix(IN_PORTIONS), context)
        return [_digest(definition), *words]
    except CommandError:
        raise
    except Exception as error:  # noqa: BLE001 - a search changes nothing
        reason = f"could not be searched because of {describe(error)}"
        index_set_of(sources[-1].keyspace).account.host.report(name, reason, error)
        raise CommandError(f"-ERR the index {reason}") from None


def _pinning(
    name: bytes, pairs: list[tuple[Follower, Source]], reading: Reading
) -> Incremental[str]:
    """Bring indexes up to date for a search; return its error if that is not possible now."""
    for follower, _ in pairs:
        reading.watch(follower)
    if refusal := _refusal(name, pairs):
        return refusal
    for follower, source in pairs:
        yield from follower.catching_up(source.keyspace)
        if follower.is_released or not follower.is_built:
            return _refusal(name, pairs) or BUILDING
        reading.pin(follower)
    return ""


def _progress(
    name: bytes, definition: Definition, pairs: list[tuple[Follower, Source]]
) -> list[bytes]:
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
    sources: list[Source], name: bytes, definition: Definition
) -> list[tuple[Follower, Source]]:
    """Return each source with its follower; a throwaway one if it lacks the definition."""
    pairs = []
    for source in sources:
        indexes = index_set_of(source.keyspace)
        follower = indexes.followers.get(definition)
        if follower is None and definition in INDEXES.of(source.keyspace).values():
            follower = indexes.follower(name, definition)
        pairs.append((follower or _throwaway(name, definition, indexes), source))
    return pairs


def _throwaway(name: bytes, definition: Definition, indexes: IndexSet) -> Follower:
    from rafter_kv.data.search.indexing.follower import Follower

    account = Account(indexes.account.host)
    return Follower(name, schema_of(definition), Scan(account.add), account)


@lru_cache(maxsize=256)
def _digest(definition: Definition) -> bytes:
    return xxh3_64_digest(encode(definition))
