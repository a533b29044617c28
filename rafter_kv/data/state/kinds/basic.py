"""The records of change feeds, cached scripts and function libraries."""

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from rafter_core.features import COLLECTIONS_LEVEL, FEEDS_LEVEL
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.image_frames import CHUNK_BYTES, body_of, checksum
from rafter_kv.data.state.kinds.state_kind import Sent, StateKind, nothing
from rafter_kv.data.state.scripts import script_name

# Change feeds: an item is one of `FeedSet.records` ------------------------------------------------


def _load_feeds(databases: Databases, item: list[Any]) -> None:
    databases.feeds.restore(item)


def _send_feeds(databases: Databases) -> Iterator[list[Any]]:
    """Leave out the head, so that the target keeps the feeds aside until the handover."""
    return chain.from_iterable([feed.records() for feed in databases.feeds.feeds])


def _lasting_feeds(databases: Databases) -> list[bytes]:
    feeds = [feed for feed in databases.feeds.feeds if not feed.definition.ttl_seconds]
    return [b"%d %b" % (feed.database, feed.stream) for feed in feeds]


FEEDS: Final = StateKind(
    name="feeds",
    level=FEEDS_LEVEL,
    frame=16,
    save=lambda databases: chain.from_iterable(databases.feeds.records()),
    load=_load_feeds,
    digest=nothing,  # the digest of released levels lacks them
    record=9,
    sent=Sent.ALWAYS,  # the outboxes may have changes of the moving keys
    send=_send_feeds,
    receive=_load_feeds,
    clear=lambda databases: databases.feeds.feeds.clear(),
    commands=nothing,  # they must begin after the keys: see `rafter_kv.tools.backup.backup_feeds`
    names=_lasting_feeds,
    abandon=lambda databases: databases.feeds.incoming.clear(),
    follow_table=lambda databases, group, table: databases.feeds.use_table(group, table),
    checksum=lambda item: checksum(body_of(item), 0),
)

# Scripts: [source, …] in snapshots, in the order of eviction; one source in migrations ------------
# From level 7, the source of a loaded script is in a list of its own.


def _unmarked(source: bytes | list[bytes]) -> bytes:
    return source[0] if isinstance(source, list) else source


def _save_scripts(databases: Databases) -> list[list[Any]]:
    items: list[list[Any]] = []
    size_bytes = CHUNK_BYTES
    for source in databases.scripts.marked_sources():
        if size_bytes >= CHUNK_BYTES:
            items.append([])
            size_bytes = 0
        items[-1].append(source)
        size_bytes += len(_unmarked(source))
    return items


def _load_scripts(databases: Databases, sources: list[Any]) -> None:
    for marked in sources:
        is_loaded = type(marked) is list and len(marked) == 1
        source = marked[0] if is_loaded else marked
        if type(source) is not bytes:
            raise TypeError("scripts are bytes")
        databases.scripts.use(script_name(source), source, is_loaded)


SCRIPTS: Final[StateKind] = StateKind(
    name="scripts",
    level=COLLECTIONS_LEVEL,
    frame=9,
    save=_save_scripts,
    load=_load_scripts,
    digest=nothing,  # a cache
    record=6,
    sent=Sent.WITH_LAST_SLOTS,
    send=lambda databases: databases.scripts.marked_sources(),
    receive=lambda databases, source: _load_scripts(databases, [source]),
    clear=lambda databases: databases.scripts.clear(),
    commands=lambda databases: [(b"SCRIPT", b"LOAD", each) for each in databases.scripts.sources()],
    names=lambda databases: databases.scripts.sources(),
    checksum=lambda item: xxh3_64_intdigest(b"\0".join(map(_unmarked, item)), seed=SCRIPTS.frame),
    in_backup=lambda item: [*map(_unmarked, item)],  # a restore loads all of them
)

# Function libraries: [name, source] in snapshots; one {name: source, …} in migrations -------------


def _load_libraries(databases: Databases, words: list[Any]) -> None:
    if not all(type(word) is bytes for word in words):
        raise TypeError("libraries are bytes")
    added = dict(zip(words[::2], words[1::2], strict=True))
    databases.scripts.set_libraries({**databases.scripts.libraries, **added})


LIBRARIES: Final[StateKind] = StateKind(
    name="libraries",
    level=COLLECTIONS_LEVEL,
    frame=10,
    save=lambda databases: [[*each] for each in databases.scripts.libraries.items()],
    load=_load_libraries,
    digest=lambda databases: databases.scripts.libraries.items(),
    record=7,
    sent=Sent.TO_NEW_GROUP,
    send=lambda databases: [databases.scripts.libraries],
    receive=lambda databases, libraries: databases.scripts.set_libraries(libraries),
    clear=lambda databases: databases.scripts.set_libraries({}),
    commands=lambda databases: [
        (b"FUNCTION", b"LOAD", b"REPLACE", each) for each in databases.scripts.libraries.values()
    ],
    names=lambda databases: databases.scripts.libraries,
    checksum=lambda item: xxh3_64_intdigest(b"\0".join(item), seed=LIBRARIES.frame),
)
