"""Iteration over a keyspace: the keys of a bucket, a SCAN page, or a random key."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.state.table.hashing import BUCKET_COUNT, RANK_BITS, RANK_COUNT, rank_of
from rafter_kv.slots import POSITION_BITS

if TYPE_CHECKING:
    from rafter_kv.data.state.keyspace import KeySpace

_PICKS_MAX: Final = 100
_KEYS_PER_STEP: Final = 4


class ScanPage:
    """Keys found by one step of a scan, and the position of the next step (0: no more)."""

    __slots__ = ("keys", "position")

    def __init__(self, keys: list[bytes], position: int) -> None:
        self.keys = keys
        self.position = position


def pick_key(keyspace: KeySpace, now_ms: int) -> bytes | None:
    """Return a random key that is live at `now_ms`, for reading.

    Returns None if there are no keys, or if a hundred samples have all expired.
    """
    count, rng = keyspace.key_count - keyspace.hidden_count, keyspace.rng_for_read()
    for _ in range(_PICKS_MAX if count else 0):
        index = rng.below(count)
        number, index = _locate(keyspace, index)
        key = keys_in(keyspace, number, 0)[index]
        if not keyspace.is_due(key, now_ms):
            return key
    return None


def _locate(keyspace: KeySpace, index: int) -> tuple[int, int]:
    """Like `KeyTable.locate`, among the visible keys."""
    if keyspace.moving is None:
        return keyspace.table.locate(0, index)
    number = 0
    while index >= visible_count(keyspace, number):
        index -= visible_count(keyspace, number)
        number += 1
    return number, index


def scan_keys(keyspace: KeySpace, position: int, count: int, now_ms: int) -> Incremental[ScanPage]:
    """Scan about `count` keys from `position` incrementally, ordered by bucket and hash.

    A position is (bucket, 24 bits of the hash), so it means the same after any insertion, removal
    or resize, and at every replica: a key that exists from the first step to the last is returned,
    exactly once. Raises ValueError for a position out of range.
    """
    if not 0 <= position < 1 << POSITION_BITS:
        raise ValueError(f"scan position {position} is out of range")
    found: list[bytes] = []
    first, threshold = position >> RANK_BITS, position & (RANK_COUNT - 1)
    seen = steps = 0
    number = first - 1
    while True:
        number = keyspace.table.locate(number + 1, 0)[0]
        if number == BUCKET_COUNT:
            return ScanPage(found, 0)
        size = visible_count(keyspace, number)
        if number != first:
            threshold = 0
        if not size:
            continue
        hidden = keyspace.table.count_in(number) - size
        if not threshold and seen < count and seen + size <= count + count // 8:
            # The usual case for many keys: without hashes, which take longer than the rest.
            _add_keys(found, keyspace, number, now_ms)
            seen += size
            steps += size // _KEYS_PER_STEP
            if steps >= STEPS_PER_SLICE // _KEYS_PER_STEP:
                yield steps
                steps = 0
        elif seen >= count or (2 * seen >= count and size > STEPS_PER_SLICE):
            return ScanPage(found, number << RANK_BITS)
        else:
            wanted = count - seen
            end = min(RANK_COUNT, threshold + (2 * wanted + 8) * RANK_COUNT // size)
            keys, following = yield from _part_of(keyspace, number, threshold, end, wanted)
            if following == end < RANK_COUNT:  # the estimated range had too few keys
                keys, following = yield from _part_of(
                    keyspace, number, threshold, RANK_COUNT, wanted
                )
            seen += len(keys)
            found += [key for key in keys if not keyspace.is_due(key, now_ms)]
            if following < RANK_COUNT:
                return ScanPage(found, (number << RANK_BITS) | following)
        seen += hidden // _KEYS_PER_STEP


def _part_of(
    keyspace: KeySpace, number: int, first: int, end: int, count: int
) -> Incremental[tuple[list[bytes], int]]:
    """Return the first `count` keys in a range of ranks, and the next rank; `end` if there is none.

    A position cannot separate keys of equal rank, so they are returned together.
    """
    ranked: list[tuple[int, bytes]] = []
    keys = _visible(keyspace, keyspace.table.keys_near(number, first, end))
    for begin in range(0, len(keys), STEPS_PER_SLICE):
        part = keys[begin : begin + STEPS_PER_SLICE]
        for key in part:
            rank = rank_of(key)
            if first <= rank < end:
                ranked.append((rank, key))
        ranked.sort()
        kept = count
        while kept < len(ranked) and ranked[kept][0] == ranked[kept - 1][0]:
            kept += 1
        if kept < len(ranked):
            end = ranked[kept][0]
            del ranked[kept:]
        yield len(part) // 2
    return [key for _, key in ranked], end


def visible_count(keyspace: KeySpace, number: int) -> int:
    """Count the keys of a bucket, without those that a slot migration hides."""
    count, moving = keyspace.table.count_in(number), keyspace.moving
    return (
        count if moving is None or not moving.is_hidden else count - keyspace.moving_counts[number]
    )


def _visible(keyspace: KeySpace, keys: list[bytes]) -> list[bytes]:
    moving = keyspace.moving
    if moving is None or not moving.is_hidden:
        return keys
    return [key for key in keys if not moving.has(key)]


def keys_in(keyspace: KeySpace, number: int, now_ms: int) -> list[bytes]:
    """Return the visible keys of a bucket, in the same order on all replicas if necessary."""
    keys: list[bytes] = []
    _add_keys(keys, keyspace, number, now_ms)
    return keys


def _add_keys(found: list[bytes], keyspace: KeySpace, number: int, now_ms: int) -> None:
    before = len(found)
    keyspace.table.add_keys(found, number, now_ms)
    if keyspace.moving is not None:
        found[before:] = _visible(keyspace, found[before:])
    if keyspace.repeats_reads:
        found[before:] = sorted(found[before:])
