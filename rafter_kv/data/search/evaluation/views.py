"""The documents that one group has at a time, as views of indexes that share no key."""

from __future__ import annotations

from collections.abc import Collection
from typing import final

from pyroaring import BitMap

from rafter_core.slices import Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.search.indexing.follower import Follower, indexing
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.state.keyspace import KeySpace


@final
class View:
    """Some documents of an index, and the keyspace with their values. Do not change the bitmaps."""

    def __init__(self, index: Index, visible: BitMap, failed: BitMap, keyspace: KeySpace) -> None:
        self.index = index
        self.visible = visible
        self.failed = failed
        self.keyspace = keyspace


def views_of(
    follower: Follower, keyspace: KeySpace, now_ms: int, shadowed: Collection[bytes] = ()
) -> Incremental[list[View]]:
    """Return the views of a keyspace without some keys. The caller is one of the `readers`.

    Stale keys, and hashes with expired fields, are masked in the index and read again.
    """
    index, moving = follower.index, keyspace.moving
    mask = moving.mask if moving is not None and moving.is_hidden else None
    has_expired = 0 < (keyspace.next_deadline_ms() or 0) <= now_ms
    if mask is None and not (has_expired or shadowed or follower.stale):
        return [View(index, index.live, index.failed, keyspace)]
    hidden = BitMap() if mask is None else index.in_slots(mask)
    masked, apart = hidden.copy(), {**follower.stale}
    if has_expired:
        due = index.due(0, now_ms)
        masked |= due
        for numbers in pages_of((due & index.with_field_deadline) - hidden):
            apart.update(dict.fromkeys([index.keys[number] for number in numbers]))
            yield len(numbers)
    for keys in pages_of([*shadowed, *apart], 2):
        masked.update([number for key in keys if (number := index.number_of(key)) is not None])
        yield 2 * len(keys)
    if not masked and not apart:
        return [View(index, index.live, index.failed, keyspace)]
    views = [View(index, index.live - masked, index.failed - masked, keyspace)]
    own: list[bytes] = []
    for keys in pages_of(apart):
        own += [key for key in keys if key not in shadowed and not keyspace.hides(key)]
        yield len(keys)
    if own:
        other = yield from indexing(keyspace, own, follower.schema, now_ms)
        views.append(View(other, other.live, other.failed, keyspace))
    return views
