"""Loads the memory of many keys into the processor's cache before a command uses them.

A lookup follows five pointers, and waits for each in turn if it is not cached. In a short loop over
many keys, the processor overlaps these waits. Nothing changes, so no result depends on it.
"""

from typing import Final

from librt.vecs import append, vec
from mypy_extensions import i64

from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.hashing import CODE_SHIFT, RANK_BITS, position_of
from rafter_kv.data.state.table.pages import page_index
from rafter_kv.data.state.table.records import CODES
from rafter_kv.results import Arguments, word_at

KEYS_MIN: Final = 32
"""With fewer keys, too few waits overlap to pay for hashing them twice."""
TABLE_BYTES_MIN: Final = 256 << 10
"""A smaller table stays in the cache."""
_LINE_BYTES: Final = 64


def prefetch(keyspace: KeySpace, words: Arguments, begin: int, end: int, step: int) -> int:
    """Load what the keys `words[begin:end:step]` need. They should be at most a few hundred.

    The result means nothing: it keeps the compiler from leaving out the loads.
    """
    table = keyspace.table.pages
    if end - begin < KEYS_MIN * step or table.used_bytes < TABLE_BYTES_MIN:
        return 0
    positions = vec[i64]()
    while begin < end:
        positions = append(positions, position_of(word_at(words, begin)))
        begin += step
    buckets = table.buckets
    pages: list[bytes] = []
    for position in positions:
        bucket, code = buckets[position >> RANK_BITS], (position >> CODE_SHIFT) & (CODES - 1)
        pages.append(bucket.pages[page_index(code, bucket.mask, len(bucket.pages))])
    loaded: i64 = 0 if keyspace.usage is None else keyspace.usage.prefetch(positions)
    for page in pages:
        at: i64 = 0
        while at < len(page):
            loaded += page[at]
            at += _LINE_BYTES
    return loaded
