"""The FT commands. See docs/internals/search.md."""

from __future__ import annotations

from typing import Any, Final

from rafter_core.features import SEARCH_LEVEL
from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST, pages_of
from rafter_kv.data.command_spec import Routing, Trait
from rafter_kv.data.commands.combining import all_ok, first
from rafter_kv.data.commands.declare import GROW, NONE, READ, WRITE, data_commands
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.search import catalog
from rafter_kv.data.search.contents import is_document
from rafter_kv.data.search.coordination import Groups, searching
from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.data.search.language.request import AGGREGATE, SEARCH
from rafter_kv.data.search.language.schema import Schema, schema_of
from rafter_kv.data.search.protocol import (
    DROPINDEX,
    INFO,
    LIST,
    REQUEST,
    TAGVALS,
    UNDEFINE,
    deletes_documents,
)
from rafter_kv.data.search.results.replies import BOTH
from rafter_kv.data.search.serving import Source, serving
from rafter_kv.data.state.databases import DATABASES
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.kinds.indexes import ALIASES, INDEXES
from rafter_kv.data.state.overlay_view import OverlayView
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import OK, Arguments, Result

command: Final = data_commands(group="search", level=SEARCH_LEVEL, positions=NONE)

_SINCE: Final = "7.4.0"
_PER_MATCH: Final = "O(N) where N is the number of matches."
_GUIDE: Final = "See [Search](search.md)."
INDEX_POSITIONS: Final = {
    DROPINDEX: (1,),
    b"FT.ALTER": (1,),
    b"FT.ALIASADD": (2,),
    b"FT.ALIASUPDATE": (1, 2),
    b"FT.ALIASDEL": (1,),
}
"""The commands that change existing indexes, and the arguments that name these or their aliases."""


def _on_own(view: OverlayView, arguments: Arguments) -> Result:
    """Execute a write in an overlay, which has a copy of the definitions."""
    below = view.below()
    if deletes_documents(arguments) and below is not None:
        schema = schema_of(catalog.definition_to_drop(view.own(), arguments[1]))
        for number in range(BUCKET_COUNT):
            for key in view.finish(_documents_in(below, number, schema)):
                view.shadow(key)
    result: Result = view.run_own(arguments)
    return result


def _documents_in(keyspace: KeySpace, number: int, schema: Schema) -> Incremental[list[bytes]]:
    """Return the documents of a bucket in order, without the index, which a replica may lack."""
    found: list[bytes] = []
    for keys in pages_of(keyspace.table.keys_in(number) if keyspace.table.count_in(number) else ()):
        found += [key for key in keys if is_document(keyspace, key, schema)]
        yield len(keys)
    yield 1
    return sorted([key for key in found if not keyspace.hides(key)])


_WRITE: Final[dict[str, Any]] = {
    "routing": Routing.ALL_GROUPS, "combine": all_ok, "in_overlay": _on_own,
}  # fmt: skip
_READ: Final[dict[str, Any]] = {"routing": Routing.SEARCH, "traits": Trait.OF_ONE_REPLICA}


@command(
    b"FT.CREATE", -4, GROW, _SINCE, "Creates an index, which is built in the background.",
    **_WRITE,
    differs=f"Works in every database. Some options are refused. {_GUIDE}",
)  # fmt: skip
def create(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """FT.CREATE index [option ...] SCHEMA field ..."""
    catalog.create(keyspace, arguments[1], arguments[2:])
    return OK


@command(
    b"FT.ALTER", -6, GROW, _SINCE, "Adds fields to an index.", **_WRITE,
    differs="The index is built again. Searches of the new fields wait for that.",
)  # fmt: skip
def alter(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """FT.ALTER index SCHEMA ADD field ..."""
    catalog.alter(keyspace, arguments[1], arguments[2:])
    return OK


@command(
    DROPINDEX, -2, WRITE, _SINCE, "Deletes an index, and with DD its documents.",
    "O(1), or with DD O(N) where N is the number of keys in the database.", **_WRITE,
    differs="`DD` also deletes the documents that failed to be indexed.",
)  # fmt: skip
@incremental
def drop_index(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Incremental[Result]:
    """FT.DROPINDEX index [DD]."""
    is_deleting = deletes_documents(arguments)
    if len(arguments) > 2 and not is_deleting:
        raise error(f"Unknown argument `{shown(arguments[-1])}`")
    schema = schema_of(catalog.definition_to_drop(keyspace, arguments[1]))
    catalog.drop(keyspace, arguments[1])
    for number in range(BUCKET_COUNT if is_deleting and keyspace.key_count else 0):
        for key in (yield from _documents_in(keyspace, number, schema)):
            keyspace.remove(key)
            yield 2 * CHANGE_COST
    return OK


@command(b"FT.ALIASADD", 3, GROW, _SINCE, "Gives an index another name.", **_WRITE)
@command(b"FT.ALIASUPDATE", 3, GROW, _SINCE, "Adds or moves an alias.", **_WRITE)
def add_alias(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """FT.ALIASADD alias index."""
    may_replace = arguments[0] == b"FT.ALIASUPDATE"
    catalog.add_alias(keyspace, arguments[1], arguments[2], may_replace)
    return OK


@command(b"FT.ALIASDEL", 2, WRITE, _SINCE, "Deletes an alias.", **_WRITE)
def delete_alias(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """FT.ALIASDEL alias."""
    catalog.delete_alias(keyspace, arguments[1])
    return OK


@command(UNDEFINE, 2, WRITE, _SINCE, "Drops all indexes.", traits=Trait.INTERNAL, **_WRITE)
def undefine(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """UNDEFINE FLUSHDB | FLUSHALL: drop the indexes that a flush of other groups drops there."""
    is_all = arguments[1] == b"FLUSHALL"
    for each in map(keyspace.databases.find, range(DATABASES)) if is_all else [keyspace]:
        if INDEXES.of(each):
            INDEXES.set(each, {})
            ALIASES.set(each, {})
    return OK


class _OneKeySpace(Groups):
    def __init__(self, keyspace: KeySpace, now_ms: int) -> None:
        super().__init__(1, True)
        self._keyspace, self._now_ms = keyspace, now_ms

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        return [(yield from serving([Source(self._keyspace)], requests[0], self._now_ms, True))]


@command(
    SEARCH, -3, READ, _SINCE, "Returns the documents that match a query.", _PER_MATCH,
    **_READ,
    differs=f"Sees one state of all groups, and is never partial. `HNSW` uses no graph. {_GUIDE}",
)  # fmt: skip
@command(
    AGGREGATE, -3, READ, _SINCE, "Groups, sorts and transforms the documents that match a query.",
    _PER_MATCH, **_READ,
    differs=f"`WITHCURSOR` returns all rows at once, with the cursor 0. {_GUIDE}",
)  # fmt: skip
@command(
    TAGVALS, 3, READ, _SINCE, "Returns the distinct values of a TAG field.",
    "O(N) where N is the number of values.", **_READ,
    categories=("search", "dangerous"),
)  # fmt: skip
@command(
    INFO, 2, (), _SINCE, "Returns the definition of an index, its size and its progress.",
    **_READ,
    differs="The figures are sums over the groups, each taken at its own time.",
)  # fmt: skip
@command(
    LIST, 1, READ, _SINCE, "Returns the names of all indexes.", **_READ,
    categories=("search", "admin"),
)  # fmt: skip
@incremental
def search(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """Answer for one keyspace. A server instead sends each group a REQUEST, and merges."""
    return searching(_OneKeySpace(keyspace, now_ms), arguments, b"", BOTH)


def _serve_in_overlay(view: OverlayView, arguments: Arguments) -> Result:
    sources, below = [Source(view.own())], view.below()
    if below is not None:
        sources.append(Source(below, view.shadowed()))
    return view.finish(serving(sources, arguments, view.now_ms, True))


@command(
    REQUEST, -5, READ, _SINCE, "Returns one group's part of a search.", routing=Routing.ALL_GROUPS,
    combine=first, in_overlay=_serve_in_overlay, traits=Trait.INTERNAL | Trait.OF_ONE_REPLICA,
)  # fmt: skip
@incremental
def serve(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """See `rafter_kv.data.search.protocol`."""
    return serving([Source(keyspace)], arguments, now_ms, False)
