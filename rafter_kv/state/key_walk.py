"""Going through the keys of a key space: all, a page of a scan, one at random."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from xxhash import xxh3_64_intdigest

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.slots import POSITION_BITS
from rafter_kv.state.keyspace import BUCKET_BITS, BUCKET_COUNT, bucket_of

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator

    from rafter_kv.state.keyspace import KeySpace
    from rafter_kv.values.collection import Value

_HASH_BITS: Final = POSITION_BITS - BUCKET_BITS
_HASH_MASK: Final = (1 << _HASH_BITS) - 1
_PICKS_MAX: Final = 100
_KEYS_PER_STEP: Final = 4


class ScanPage:
    """Keys found by one step of a scan, and the position of the next step (0: no more)."""

    __slots__ = ("keys", "position")

    def __init__(self, keys: list[bytes], position: int) -> None:
        self.keys = keys
        self.position = position


def keys_of(
    keyspace: KeySpace, now_ms: int, first: int = 0, end: int = BUCKET_COUNT
) -> Iterator[bytes]:
    """Iterate over the keys at `now_ms` in a range of buckets. The key space must not change."""
    for number in range(first, end):
        bucket, deadlines = _visible(keyspace, number), keyspace.deadlines.by_bucket[number]
        if deadlines:
            for key in _in_order(keyspace, bucket):
                if deadlines.get(key, now_ms + 1) > now_ms:
                    yield key
        else:
            yield from _in_order(keyspace, bucket)


def pick_key(keyspace: KeySpace, now_ms: int) -> bytes | None:
    """Return a key at random that is there at `now_ms`, for reading.

    None without keys, or if a hundred that were chosen were all past their deadline.
    """
    hidden = keyspace.hidden_count
    count, rng = keyspace.key_count - hidden, keyspace.rng_for_read()
    for _ in range(_PICKS_MAX if count else 0):
        place = rng.below(count)
        for number, bucket in enumerate(keyspace.buckets):
            size = len(bucket) - (keyspace.moving_counts[number] if hidden else 0)
            if place < size:
                key = next(islice(_in_order(keyspace, _visible(keyspace, number)), place, None))
                if keyspace.deadlines.by_bucket[number].get(key, now_ms + 1) > now_ms:
                    return key
                break
            place -= size
    return None


def scan_keys(
    keyspace: KeySpace, position: int, count: int, now_ms: int
) -> Generator[int, None, ScanPage]:
    """Look at about `count` keys, from `position` on, in order of bucket and hash; in slices.

    A position is (bucket, 24 bits of the hash), so it means the same after any insertion,
    removal or resize, and at every replica: a key that is there from the first step to the
    last is returned, exactly once. Raises ValueError for a position out of range.
    """
    if not 0 <= position < 1 << POSITION_BITS:
        raise ValueError(f"scan position {position} is out of range")
    found: list[bytes] = []
    first, threshold = position >> _HASH_BITS, position & _HASH_MASK
    seen = 0
    for number in range(first, BUCKET_COUNT):
        bucket, deadlines = _visible(keyspace, number), keyspace.deadlines.by_bucket[number]
        following = 0
        if not bucket:
            keys: Iterable[bytes] = ()
        elif not threshold and seen < count and seen + len(bucket) <= count + count // 8:
            # The usual case for many keys: without hashes, which take longer than the rest.
            keys = _in_order(keyspace, bucket)
            seen += len(bucket)
            yield len(bucket) // _KEYS_PER_STEP
        elif seen >= count or (2 * seen >= count and len(bucket) > STEPS_PER_SLICE):
            return ScanPage(found, number << _HASH_BITS)
        else:
            keys, following = yield from _part_of(bucket, threshold, count - seen)
            seen += len(keys)
        if deadlines:
            found += [key for key in keys if deadlines.get(key, now_ms + 1) > now_ms]
        else:
            found += keys
        if following:
            return ScanPage(found, number << _HASH_BITS | following)
        seen += (len(keyspace.buckets[number]) - len(bucket)) // _KEYS_PER_STEP if bucket else 0
        threshold = 0
    return ScanPage(found, 0)


def _part_of(
    bucket: dict[bytes, Value], threshold: int, count: int
) -> Generator[int, None, tuple[list[bytes], int]]:
    """Return `count` keys with places from `threshold` on, and the next place; 0 if there is none.

    Keys that share their place cannot be told apart by a position: all or none.
    """
    placed: list[tuple[int, bytes]] = []
    following = _HASH_MASK + 1
    keys = [*bucket]
    for begin in range(0, len(keys), STEPS_PER_SLICE):
        part = keys[begin : begin + STEPS_PER_SLICE]
        for key in part:
            place = _place(key)
            if threshold <= place < following:
                placed.append((place, key))
        placed.sort()
        end = count
        while end < len(placed) and placed[end][0] == placed[end - 1][0]:
            end += 1
        if end < len(placed):
            following = placed[end][0]
            del placed[end:]
        yield len(part) // 2
    return [key for _, key in placed], following & _HASH_MASK


def position_of(key: bytes) -> int:
    """Return the scan position of a key, which is the same in every group."""
    return bucket_of(key) << _HASH_BITS | _place(key)


def _place(key: bytes) -> int:
    digest: Any = xxh3_64_intdigest(key)  # compiled code is slow with ints of 64 bits
    place: int = digest >> BUCKET_BITS & _HASH_MASK
    return place


def _visible(keyspace: KeySpace, number: int) -> dict[bytes, Value]:
    """Return a bucket without the keys that a slot migration hides."""
    bucket, moving = keyspace.buckets[number], keyspace.moving
    if moving is None or not moving.is_hidden or not keyspace.moving_counts[number]:
        return bucket
    if keyspace.moving_counts[number] == len(bucket):
        return {}
    return {key: value for key, value in bucket.items() if not moving.has(key)}


def _in_order(keyspace: KeySpace, bucket: dict[bytes, Value]) -> Iterable[bytes]:
    """Return the keys of a bucket for reading, in the same order everywhere if need be."""
    return sorted(bucket) if keyspace.repeats_reads else bucket
