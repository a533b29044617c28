"""`rafterd` with further commands without keys, added only by their declarations.

They must be declared before the command table is built, so this runs as a program.
"""

import os
from typing import Any

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.command_spec import Routing, Trait
from rafter_kv.data.commands import keys
from rafter_kv.data.commands.combining import concatenated, first, summed
from rafter_kv.data.commands.declare import NONE, READ, WRITE
from rafter_kv.data.commands.overlaid_keys import from_below, matching_pages
from rafter_kv.data.state.key_walk import keys_in
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.overlay_view import OverlayView
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import Arguments, CommandError, Result

command = keys.command.with_defaults(positions=NONE, level=FEATURE_LEVEL)


def _prefixed(keyspace: KeySpace, prefix: bytes, now_ms: int) -> list[bytes]:
    if not prefix.isalpha():
        raise CommandError("-ERR a prefix has only letters")
    buckets = filter(keyspace.table.count_in, range(BUCKET_COUNT))
    found = [key for number in buckets for key in keys_in(keyspace, number, now_ms)]
    return sorted(key for key in found if key.startswith(prefix))


def _on_copies(view: OverlayView, arguments: Arguments) -> Any:
    for page in [*matching_pages(view, arguments[1] + b"*")]:
        for key in page:
            view.shadow(key)
    return view.run_own(arguments)


def _sizes(keyspace: KeySpace, names: list[bytes], now_ms: int) -> list[Result]:
    return [[key, len(keyspace.look_at(key, now_ms) or b"")] for key in names]


def _sizes_in_two_parts(view: OverlayView, arguments: Arguments) -> Result:
    """Copy nothing, as a search must: read the applied keys beside the written ones."""
    found = _sizes(view.own(), _prefixed(view.own(), arguments[1], view.now_ms), view.now_ms)
    below, shadowed = view.below(), view.shadowed()
    if below is not None:
        names = [key for key in _prefixed(below, arguments[1], view.now_ms) if key not in shadowed]
        found += _sizes(below, names, view.now_ms)
    return found


def _sorted(arguments: Arguments, results: list[Any]) -> Result:
    joined: Any = concatenated(arguments, results)
    return sorted(joined)


@command(b"P.SIZES", 2, READ, routing=Routing.ALL_GROUPS, combine=_sorted,
         in_overlay=_sizes_in_two_parts)  # fmt: skip
def sizes(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    return _sizes(keyspace, _prefixed(keyspace, arguments[1], now_ms), now_ms)


@command(b"P.COUNT", 2, READ, routing=Routing.OWN_GROUPS, combine=summed, in_overlay=_on_copies,
         reply_bytes_max=16)  # fmt: skip
def count(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    return len(_prefixed(keyspace, arguments[1], now_ms))


@command(b"P.ECHO", 2, READ, routing=Routing.ANY_GROUP, combine=concatenated, in_overlay=from_below)
def echo(_keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    return [arguments[1]]


@command(b"P.NOISE", 1, READ, routing=Routing.ALL_GROUPS, combine=first, in_overlay=from_below,
         traits=Trait.OF_ONE_REPLICA)  # fmt: skip
def noise(keyspace: KeySpace, _arguments: Arguments, _now_ms: int) -> Result:
    return "-ERR executed from the log" if keyspace.repeats_reads else os.urandom(8)


@command(b"P.DEL", 2, WRITE, routing=Routing.ALL_GROUPS, combine=summed, in_overlay=_on_copies)
def delete(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    return sum(keyspace.remove(key) for key in _prefixed(keyspace, arguments[1], now_ms))


@command(b"P.CLEAR", 2, WRITE, routing=Routing.ALL_GROUPS, combine=first, in_overlay=_on_copies)
def clear(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """Like P.DEL, but with the reply of a flush."""
    delete(keyspace, arguments, now_ms)
    return "+OK"


if __name__ == "__main__":
    keys.command.specs += command.specs

    from rafterd.main import main

    main(prog_name="rafterd")
