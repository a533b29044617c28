"""Members by name, in buckets that split one by one as they fill up: linear hashing.

No operation slows down as the table grows. A single dict of a million would stop the event loop for
a tenth of a second when it grows. Up to BUCKET_MEMBERS_MAX members there is one dict; beyond, each
bucket is a compact `MemberBucket`.

Members are ordered by bucket, then by insertion. Buckets depend only on the writes, and snapshots
record their number, so all replicas have the same order.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sized
from itertools import chain, islice
from struct import unpack
from typing import Any, Final

from xxhash import xxh3_64_digest

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.costs import CHANGE_COST, COPIED_PER_STEP, COPIES, SHARED_COST, pages_of
from rafter_kv.values.collection import PART_BYTES, PART_ITEMS
from rafter_kv.values.columns import LONG_PART
from rafter_kv.values.member_bucket import BUCKET_PART, MemberBucket, load_bucket, tag_of

BUCKET_MEMBERS_MAX: Final = 1024
"""Members in a bucket, on average, before the next bucket splits."""
_BUCKET_MEMBERS_MIN: Final = 128
_POSITION_BITS: Final = 32
WHOLE_MAX: Final = 128
"""A table up to this size is scanned in one step regardless of COUNT, as in Redis."""
_REVERSED_BITS: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
_TRIES: Final = 64
TABLE_PART: Final = "table"
_NO_BUCKETS: Final[list[MemberBucket]] = []
_digest: Final[Callable[[bytes], bytes]] = xxh3_64_digest


def _low_bits(digest: bytes) -> int:
    return digest[4] << 24 | digest[5] << 16 | digest[6] << 8 | digest[7]


def _placed(members: list[bytes], first: int) -> list[Any]:
    """Return (place, member) for the members from the place `first` on, in their order.

    A place is the hash with its bits in reverse: a bucket is a range of places, however many.
    """
    digests = b"".join(map(xxh3_64_digest, members)).translate(_REVERSED_BITS)
    pairs: list[Any] = [*zip(unpack(f"<{2 * len(members)}I", digests)[1::2], members, strict=True)]
    pairs.sort()
    return pairs[bisect_left(pairs, (first,)) :]


class Table:
    """Members, each with an immutable value. The values have one type, and are never None."""

    __slots__ = ("_buckets", "_count", "_long", "_only", "_owned", "_round")

    def __init__(self) -> None:
        # Either the only bucket, or at least two.
        self._only: dict[bytes, Any] | None = {}
        self._buckets = _NO_BUCKETS
        self._count = 0
        # The largest power of two that is not above the number of buckets.
        self._round = 1
        # Buckets that no fork shares; None for all.
        self._owned: set[int] | None = None
        self._long: list[bytes] | None = None

    def __len__(self) -> int:
        return self._count

    @property
    def bucket_count(self) -> int:
        """The number of buckets. With the ordered members, it determines the table."""
        return len(self._buckets) or 1

    @property
    def is_packed(self) -> bool:
        """Whether the members are stored in columns."""
        return self._only is None

    def get(self, member: bytes) -> Any:  # noqa: ANN401 - what was put
        """Return the value of a member, None if it is not there."""
        only = self._only
        if only is not None:
            return only.get(member)
        digest = _digest(member)
        bucket = self._buckets[self._number_of(_low_bits(digest))]
        index = bucket.find(tag_of(digest), member)
        return None if index < 0 else bucket.value_at(index)

    def put(self, member: bytes, value: Any) -> bool:  # noqa: ANN401 - any but None
        """Set the value of a member; return whether the member is new."""
        return self.exchange(member, value) is None

    def exchange(self, member: bytes, value: Any) -> Any:  # noqa: ANN401 - any but None
        """Set the value of a member and return the one that it had, None if the member is new."""
        only, old = self._own_only(), None
        if only is not None:
            old = only.get(member)
            only[member] = value
        else:
            digest = _digest(member)
            bucket, tag = self._own(self._number_of(_low_bits(digest))), tag_of(digest)
            index = bucket.find(tag, member)
            if index < 0:
                bucket.append(tag, member, value)
            else:
                old = bucket.value_at(index)
                bucket.replace(index, value)
        if old is None:
            self._count += 1
            if self._count > BUCKET_MEMBERS_MAX * self.bucket_count:
                self._split()
        return old

    def pop(self, member: bytes) -> Any:  # noqa: ANN401 - what was put
        """Remove a member and return its value, None if it was not there."""
        value = self.get(member)
        if value is None:
            return None
        self._count -= 1
        only = self._own_only()
        if only is not None:
            return only.pop(member)
        digest = _digest(member)
        bucket = self._own(self._number_of(_low_bits(digest)))
        bucket.delete(bucket.find(tag_of(digest), member))
        if self._count < _BUCKET_MEMBERS_MIN * len(self._buckets):
            self._merge()
        return value

    def members(self) -> Iterator[bytes]:
        """Iterate over the members in their order. The table must not change meanwhile."""
        only = self._only
        return chain.from_iterable(map(_keys, self._buckets)) if only is None else iter(only)

    def values(self) -> Iterator[Any]:
        """Iterate over the values in the order of their members, as `items` does."""
        if self._only is None:
            return chain.from_iterable(map(_values, self._buckets))
        return iter(self._only.values())

    def items(self) -> Iterator[tuple[bytes, Any]]:
        """Iterate over members and values in their order. The table must not change meanwhile."""
        if self._only is None:
            return zip(self.members(), self.values(), strict=True)
        return iter(self._only.items())

    def pick(self, below: Callable[[int], int]) -> bytes:
        """Return a uniformly random member. `below(n)` returns an int from 0 to n - 1.

        The table must not be empty.
        """
        number, place = self._choose(below)
        only = self._only
        return self._buckets[number].members.get(place) if only is None else _member_at(only, place)

    def _choose(self, below: Callable[[int], int]) -> tuple[int, int]:
        """Like `pick`, but return the member's bucket number and position."""
        buckets = self._buckets
        number, place = 0, 0
        if not buckets:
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
        for number in range(self.bucket_count):
            members += self._members_in(number)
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
        listed = [*self._only] if self._only is not None and left > 1 else None
        while left:
            page: list[bytes] = []
            for _ in range(min(left, STEPS_PER_SLICE)):
                member = self.pick(below) if listed is None else listed[below(self._count)]
                if count < 0 or chosen.put(member, True):
                    page.append(member)
            left -= len(page)
            yield page
        yield from chosen.discard()

    def discard(self) -> Iterator[list[bytes]]:
        """Free a scratch table, and yield an empty page for each bucket."""
        while len(self._buckets) > 1:
            self._buckets.pop()
            yield []

    def scan(self, position: int, count: int) -> tuple[int, list[bytes]]:
        """Scan about `count` members from `position` on; return the next position (0: the end).

        Positions below 2**32 mean the same however the table changes: a member that exists from the
        first step to the last is returned exactly once. Raises ValueError for another position.
        """
        if not 0 <= position < 1 << _POSITION_BITS:
            raise ValueError(f"scan position {position} is out of range")
        found: list[bytes] = []
        count = max(count, WHOLE_MAX if self._count <= WHOLE_MAX else 1)
        while position < 1 << _POSITION_BITS and len(found) < count:
            bits = int(f"{position:032b}"[::-1], 2)
            number = self._number_of(bits)
            is_split = number >= self._round or number < self.bucket_count - self._round
            width = _POSITION_BITS - (self._round.bit_length() - (0 if is_split else 1))
            bucket = self._members_in(number)
            begin = position >> width << width
            if begin == position and len(found) + len(bucket) <= count:
                found += bucket
                position = begin + (1 << width)
                continue
            if 2 * len(found) >= count:
                break  # splitting a bucket would cost more than all so far
            placed = _placed(bucket, position)
            for at, (place, member) in enumerate(placed):
                # Members with the same scan position are returned together.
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
        other._only = self._only
        return other

    def image_parts(
        self, head: int, member_bytes: int, deadlines: Table | None = None
    ) -> Iterator[list[Any]]:
        """Yield snapshot data in pages: `head`, then each member, its value and its deadline.

        The value True, of sets, is left out. `member_bytes` is added to the size of each member.
        """
        page: list[Any] = [head]
        size_bytes = 0
        for member, value in self.items():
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

    def packed_parts(self, payload_bytes: int) -> Iterator[list[Any]]:
        """Yield the parts of a table that `is_packed`; each begins with a `str`."""
        yield [TABLE_PART, payload_bytes]
        for bucket in self._buckets:
            yield from bucket.packed_parts()

    def take_packed_part(self, part: list[Any]) -> int:
        """Load the next part; return `payload_bytes` for the first, else 0. Raises ValueError."""
        if part[0] == TABLE_PART and not self._count:
            _, payload_bytes = part
            self._only, self._buckets = None, []
            return int(payload_bytes)
        if part[0] == LONG_PART:
            self._long = self.take_long() + part[1:]
        elif part[0] == BUCKET_PART and self._only is None:
            self._buckets.append(load_bucket(part, self.take_long()))
            self._count += len(self._buckets[-1])
            self._reshaped()
        else:
            raise ValueError(f"a table has no part {part[0]!r} here")
        return 0

    def take_long(self) -> list[bytes]:
        """Return and forget the long strings that were loaded for the next column."""
        long, self._long = self._long, None
        return long or []

    def begin_with(self, bucket_count: int) -> None:
        """Set the bucket count of an empty table that is being restored.

        Raises ValueError for a number that no table has.
        """
        if self._count or not 1 <= bucket_count <= 1 << 24:
            raise ValueError(f"{bucket_count!r} is no number of buckets")
        if bucket_count > 1:
            self._only, self._buckets = (
                None,
                [MemberBucket("", [], []) for _ in range(bucket_count)],
            )
            self._reshaped()

    def restore(self, member: bytes, value: Any) -> None:  # noqa: ANN401 - any but None
        """Append a member without splitting buckets."""
        if self._only is not None:
            self._only[member] = value
        else:
            digest = _digest(member)
            self._buckets[self._number_of(_low_bits(digest))].append(tag_of(digest), member, value)
        self._count += 1

    @property
    def change_cost(self) -> int:
        """The cost of changing one member."""
        return CHANGE_COST if self._owned is None else SHARED_COST

    def allocations(self) -> list[Sized]:
        """Return the buckets, so that they can be freed one by one."""
        return [*self._buckets] if self._only is None else [self._only]

    def _members_in(self, number: int) -> list[bytes]:
        return self._buckets[number].keys() if self._only is None else [*self._only]

    def _number_of(self, bits: int) -> int:
        number = bits & (2 * self._round - 1)
        return number if number < len(self._buckets) else number & (self._round - 1)

    def _reshaped(self) -> None:
        """Update the fields that derive from the counts of all and of shared buckets."""
        self._round = _power_below(self.bucket_count)
        if self._owned is not None and len(self._owned) == self.bucket_count:
            self._owned = None

    def _own_only(self) -> dict[bytes, Any] | None:
        """Return the only bucket, which no fork shares then; None if there are several."""
        if self._owned is not None and self._only is not None:
            self._only, self._owned = self._only.copy(), None
            COPIES.cost += self._count // COPIED_PER_STEP
        return self._only

    def _own(self, number: int) -> MemberBucket:
        """Return a bucket that no fork shares."""
        owned = self._owned
        if owned is not None and number not in owned:
            self._buckets[number] = self._buckets[number].copy()
            COPIES.cost += len(self._buckets[number]) // COPIED_PER_STEP
            owned.add(number)
            self._reshaped()
        return self._buckets[number]

    def _split(self) -> None:
        """Add a bucket, and move about half of an existing bucket into it."""
        added, only = self.bucket_count, self._only
        number = added - self._round
        members = self._members_in(number)
        values = self._buckets[number].values() if only is None else [*only.values()]
        digests = [_digest(member) for member in members]
        halves = []
        for bit in (0, self._round):
            chosen = [at for at, each in enumerate(digests) if _low_bits(each) & self._round == bit]
            tags = "".join([tag_of(digests[at]) for at in chosen])
            names = [members[at] for at in chosen]
            halves.append(MemberBucket(tags, names, [values[at] for at in chosen]))
        if only is None:
            self._buckets[number] = halves[0]
            self._buckets.append(halves[1])
        else:
            self._only, self._buckets = None, halves
        if self._owned is not None:
            self._owned.update((number, added))
        self._reshaped()

    def _merge(self) -> None:
        """Remove the last bucket, appending its members to the bucket that it was split from."""
        last = len(self._buckets) - 1
        if last == 1:
            self._only, self._buckets, self._owned = dict(self.items()), _NO_BUCKETS, None
        else:
            target = self._own(last - _power_below(last))
            source = self._buckets.pop()
            for at, member in enumerate(source.keys()):
                target.append(source.tags[at], member, source.value_at(at))
        if self._owned is not None:
            self._owned.discard(last)
        self._reshaped()


def _keys(bucket: MemberBucket) -> list[bytes]:
    return bucket.keys()


def _values(bucket: MemberBucket) -> list[Any]:
    return bucket.values()


def _member_at(bucket: dict[bytes, Any], place: int) -> bytes:
    """Iterate from the nearer end, since each skipped member costs a memory access."""
    if 2 * place < len(bucket):
        return next(islice(bucket, place, None))
    return next(islice(reversed(bucket), len(bucket) - 1 - place, None))


def _power_below(count: int) -> int:
    """Return the largest power of two that is not above `count`."""
    return 1 << count.bit_length() - 1
