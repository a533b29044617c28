"""Members by name, in small dicts that split one by one as they fill up: linear hashing.

Nothing here takes long because there are many members. A single dict of a million would stop the
event loop for a tenth of a second when it grows. Up to BUCKET_MEMBERS_MAX members there is one
dict, and nothing is hashed a second time.

The order of members is that of the buckets, and in a bucket the order in which they came. The
buckets follow from the changes alone, and an image tells how many there were; so all replicas have
the same order.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sized
from itertools import islice
from struct import unpack
from typing import Any, Final

from xxhash import xxh3_64_digest, xxh3_64_intdigest

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.costs import CHANGE_COST, COPIED_PER_STEP, COPIES, SHARED_COST, pages_of
from rafter_kv.values.collection import PART_BYTES, PART_ITEMS

BUCKET_MEMBERS_MAX: Final = 1024
"""Members in a bucket, on average, before the next bucket splits."""
_BUCKET_MEMBERS_MIN: Final = 128
_POSITION_BITS: Final = 32
WHOLE_MAX: Final = 128
"""A table of so many members is scanned in one step, whatever COUNT says, as in Redis."""
_REVERSED_BITS: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
_TRIES: Final = 64


def _hash(member: bytes) -> int:
    digest: Any = xxh3_64_intdigest(member)  # compiled code is slow with ints of 64 bits
    low: int = digest & 0xFFFFFFFF
    return low


def _placed(bucket: dict[bytes, Any], first: int) -> list[Any]:
    """Return (place, member) for the members from the place `first` on, in their order.

    A place is the hash with its bits in reverse: a bucket is a range of places, however many.
    """
    members = [*bucket]
    digests = b"".join(map(xxh3_64_digest, members)).translate(_REVERSED_BITS)
    pairs: list[Any] = [*zip(unpack(f"<{2 * len(members)}I", digests)[1::2], members, strict=True)]
    pairs.sort()
    return pairs[bisect_left(pairs, (first,)) :]


class Table:
    """Members, each with a value that is never None. Values are immutable."""

    __slots__ = ("_buckets", "_count", "_only", "_owned", "_round")

    def __init__(self) -> None:
        self._buckets: list[dict[bytes, Any]] = [{}]
        self._count = 0
        # The largest power of two that is not above the number of buckets.
        self._round = 1
        # Buckets that no fork shares; None for all.
        self._owned: set[int] | None = None
        # The bucket of a table that has one and shares none: memory on the way to it is cold.
        self._only: dict[bytes, Any] | None = self._buckets[0]

    def __len__(self) -> int:
        return self._count

    @property
    def bucket_count(self) -> int:
        """The number of buckets: with the members in their order, all there is to know."""
        return len(self._buckets)

    def get(self, member: bytes) -> Any:  # noqa: ANN401 - what was put
        """Return the value of a member, None if it is not there."""
        only = self._only
        return (self._buckets[self._number(member)] if only is None else only).get(member)

    def put(self, member: bytes, value: Any) -> bool:  # noqa: ANN401 - any but None
        """Set the value of a member; tell whether the member is new."""
        bucket = self._bucket_to_change(member)
        size = len(bucket)
        bucket[member] = value
        if len(bucket) == size:
            return False
        self._count_new()
        return True

    def exchange(self, member: bytes, value: Any) -> Any:  # noqa: ANN401 - any but None
        """Set the value of a member and return the one that it had, None if the member is new."""
        bucket = self._bucket_to_change(member)
        old = bucket.get(member)
        bucket[member] = value
        if old is None:
            self._count_new()
        return old

    def pop(self, member: bytes) -> Any:  # noqa: ANN401 - what was put
        """Remove a member and return its value, None if it was not there."""
        if self.get(member) is None:
            return None
        value = self._bucket_to_change(member).pop(member)
        self._count -= 1
        if len(self._buckets) > 1 and self._count < _BUCKET_MEMBERS_MIN * len(self._buckets):
            self._merge()
        return value

    def members(self) -> Iterator[bytes]:
        """Iterate over the members in their order. The table must not change meanwhile."""
        for bucket in self._buckets:
            yield from bucket

    def values(self) -> Iterator[Any]:
        """Iterate over the values in the order of their members, as `items` does."""
        for bucket in self._buckets:
            yield from bucket.values()

    def items(self) -> Iterator[tuple[bytes, Any]]:
        """Iterate over members and values in their order. The table must not change meanwhile."""
        for bucket in self._buckets:
            yield from bucket.items()

    def pick(self, below: Callable[[int], int]) -> bytes:
        """Return a member at random, each as likely; `below(n)` gives an int of 0 to n - 1.

        The table must not be empty.
        """
        number, place = self._choose(below)
        return _member_at(self._buckets[number], place)

    def _choose(self, below: Callable[[int], int]) -> tuple[int, int]:
        """Do as `pick`, and return where the member is: the number of its bucket, and the place."""
        buckets = self._buckets
        number, place = 0, 0
        if len(buckets) == 1:
            place = below(self._count)
        else:
            # A bucket rarely has more than this: each member is then as likely as any other.
            limit = 4 * BUCKET_MEMBERS_MAX
            for _ in range(_TRIES):
                number, place = below(len(buckets)), below(limit)
                if place < len(buckets[number]):
                    break
            else:
                number, place = 0, below(self._count)
                while place >= len(buckets[number]):
                    place -= len(buckets[number])
                    number += 1
        return number, place

    def sample(self, count: int, below: Callable[[int], int]) -> Iterator[list[bytes]]:
        """Yield pages of `count` distinct random members, or of -count with repetitions.

        Empty pages stand for time spent. The table must not change meanwhile. SPOP makes the
        algorithm, including the factor 3, part of the state machine.
        """
        if count >= self._count or not self._count:
            return pages_of(self.members())
        return self._shuffle(count, below) if 3 * count > self._count else self._draw(count, below)

    def _shuffle(self, count: int, below: Callable[[int], int]) -> Iterator[list[bytes]]:
        members: list[bytes] = []
        for bucket in self._buckets:
            members.extend(bucket)
            yield []
        for page in pages_of(range(count)):
            for at in page:
                other = at + below(len(members) - at)
                members[at], members[other] = members[other], members[at]
            yield members[page[0] : page[-1] + 1]
        while members:
            del members[-BUCKET_MEMBERS_MAX:]
            yield []

    def _draw(self, count: int, below: Callable[[int], int]) -> Iterator[list[bytes]]:
        chosen, left = Table(), abs(count)
        listed: dict[int, list[bytes]] = {}  # a bucket is listed at its second pick
        while left:
            page: list[bytes] = []
            for _ in range(min(left, STEPS_PER_SLICE)):
                number, position = self._choose(below)
                if number in listed:
                    members = listed[number] = listed[number] or [*self._buckets[number]]
                    member = members[position]
                else:
                    listed[number], member = [], _member_at(self._buckets[number], position)
                if count < 0 or chosen.put(member, True):
                    page.append(member)
            left -= len(page)
            yield page
        while listed:
            if listed.popitem()[1]:
                yield []
        yield from chosen.discard()

    def discard(self) -> Iterator[list[bytes]]:
        """Free a scratch table, and yield an empty page for each bucket."""
        while len(self._buckets) > 1:
            self._buckets.pop()
            yield []

    def scan(self, position: int, count: int) -> tuple[int, list[bytes]]:
        """Look at about `count` members from `position` on; return the next position (0: the end).

        Positions below 2**32 mean the same however the table changes: a member that is there from
        the first step to the last is returned exactly once. Raises ValueError for another position.
        """
        if not 0 <= position < 1 << _POSITION_BITS:
            raise ValueError(f"scan position {position} is out of range")
        found: list[bytes] = []
        count = max(count, WHOLE_MAX if self._count <= WHOLE_MAX else 1)
        while position < 1 << _POSITION_BITS and len(found) < count:
            bits = int(f"{position:032b}"[::-1], 2)
            number = self._number_of(bits)
            is_split = number >= self._round or number < len(self._buckets) - self._round
            width = _POSITION_BITS - (self._round.bit_length() - (0 if is_split else 1))
            bucket = self._buckets[number]
            begin = position >> width << width
            if begin == position and len(found) + len(bucket) <= count:
                found += bucket
                position = begin + (1 << width)
                continue
            if 2 * len(found) >= count:
                break  # to divide a bucket takes longer than all before
            placed = _placed(bucket, position)
            for at, (place, member) in enumerate(placed):
                # Members that share their place cannot be told apart: all or none.
                if len(found) >= count and (not at or placed[at - 1][0] != place):
                    return place, found
                found.append(member)
            position = begin + (1 << width)
        return position & (1 << _POSITION_BITS) - 1, found

    def fork(self) -> Table:
        """Return a table with the same members, to be changed instead of this one."""
        other = Table()
        other._buckets = self._buckets.copy()
        other._count = self._count
        other._round = self._round
        other._owned = set()
        other._only = None
        return other

    def image_parts(
        self, head: int, member_bytes: int, deadlines: Table | None = None
    ) -> Iterator[list[Any]]:
        """Yield snapshot data in pages: `head`, then each member, its value and its deadline.

        The value True, of sets, is left out. `member_bytes` is added to the size of each member.
        """
        page: list[Any] = [head]
        size_bytes = 0
        for bucket in self._buckets:
            for member, value in bucket.items():
                page.append(member)
                size_bytes += len(member) + member_bytes
                if value is not True:
                    page.append(value)
                    size_bytes += len(value) if isinstance(value, bytes) else 0
                if deadlines is not None:
                    page.append(deadlines.get(member) or 0)
                if size_bytes > PART_BYTES or len(page) > PART_ITEMS:
                    yield page
                    page, size_bytes = [], 0
        if page:
            yield page

    def begin_with(self, bucket_count: int) -> None:
        """Take the number of buckets of the table that an empty one is to equal.

        Raises ValueError for a number that no table has.
        """
        if self._count or not 1 <= bucket_count <= 1 << 24:
            raise ValueError(f"{bucket_count!r} is no number of buckets")
        self._buckets = [{} for _ in range(bucket_count)]
        self._reshaped()

    def restore(self, member: bytes, value: Any) -> None:  # noqa: ANN401 - any but None
        """Put a member behind all others, without a change of the buckets."""
        self._buckets[self._number(member)][member] = value
        self._count += 1

    @property
    def change_cost(self) -> int:
        """The cost of changing one member."""
        return CHANGE_COST if self._owned is None else SHARED_COST

    def allocations(self) -> list[Sized]:
        """Return the buckets, so that they can be freed one by one."""
        return [*self._buckets]

    def _number(self, member: bytes) -> int:
        return 0 if len(self._buckets) == 1 else self._number_of(_hash(member))

    def _number_of(self, bits: int) -> int:
        number = bits & (2 * self._round - 1)
        return number if number < len(self._buckets) else number & (self._round - 1)

    def _bucket_to_change(self, member: bytes) -> dict[bytes, Any]:
        only = self._only
        return self._own(self._number(member)) if only is None else only

    def _count_new(self) -> None:
        count = self._count = self._count + 1
        if count > BUCKET_MEMBERS_MAX and count > BUCKET_MEMBERS_MAX * len(self._buckets):
            self._split()

    def _reshaped(self) -> None:
        """Set what follows from the number of buckets, and of those that forks share."""
        count = len(self._buckets)
        self._round = _power_below(count)
        if self._owned is not None and len(self._owned) == count:
            self._owned = None
        self._only = self._buckets[0] if count == 1 and self._owned is None else None

    def _own(self, number: int) -> dict[bytes, Any]:
        """Return a bucket that no fork shares."""
        owned = self._owned
        if owned is not None and number not in owned:
            self._buckets[number] = self._buckets[number].copy()
            COPIES.cost += len(self._buckets[number]) // COPIED_PER_STEP
            owned.add(number)
            self._reshaped()
        return self._buckets[number]

    def _split(self) -> None:
        """Add a bucket, and move to it what belongs there: about half of one other."""
        added = len(self._buckets)
        old = self._own(added - self._round)
        mask = 2 * self._round - 1
        digest: Any = xxh3_64_intdigest  # a call of `_hash` for each would take twice as long
        moved = [member for member in [*old] if digest(member) & mask == added]
        self._buckets.append({member: old.pop(member) for member in moved})
        if self._owned is not None:
            self._owned.add(added)
        self._reshaped()

    def _merge(self) -> None:
        """Give up the last bucket: its members go behind those of the bucket they came from."""
        last = len(self._buckets) - 1
        self._own(last - _power_below(last)).update(self._buckets[last])
        self._buckets.pop()
        if self._owned is not None:
            self._owned.discard(last)
        self._reshaped()


def _member_at(bucket: dict[bytes, Any], place: int) -> bytes:
    """Count from the nearer end: each member on the way has to be fetched from memory."""
    if 2 * place < len(bucket):
        return next(islice(bucket, place, None))
    return next(islice(reversed(bucket), len(bucket) - 1 - place, None))


def _power_below(count: int) -> int:
    """Return the largest power of two that is not above `count`."""
    return 1 << count.bit_length() - 1
