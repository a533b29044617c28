"""Loads the keys of the next commands of a batch into the CPU's cache.

A lookup among many keys waits for several cache misses, one after the other. In a short loop over
many keys, the processor waits for several lookups at once.
"""

from collections.abc import Sequence
from typing import Final

from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.hashing import position_of
from rafter_kv.data.state.table.records import KEY_BYTES_MAX
from rafter_kv.results import Arguments, word_at

PREFETCHED_COMMANDS: Final = 64
_COMMANDS_MIN: Final = 8
_RECORDS_MIN: Final = 20_000
"""Fewer records stay in the cache anyway."""


def prefetch(keyspace: KeySpace, commands: Sequence[Arguments], begin: int, end: int) -> None:
    """Prepare up to PREFETCHED_COMMANDS of a range. Most have a key as their first argument."""
    pages = keyspace.table.pages
    if end - begin < _COMMANDS_MIN or pages.count < _RECORDS_MIN:
        return
    positions = [
        position_of(word_at(command, 1))
        for command in [*commands[begin : min(end, begin + PREFETCHED_COMMANDS)]]
        if len(command) > 1 and len(word_at(command, 1)) <= KEY_BYTES_MAX
    ]
    pages.prefetch(positions)
    if keyspace.usage is not None:
        keyspace.usage.prefetch(positions)
