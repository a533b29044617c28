"""Members by name, in buckets that split one by one as they fill up: linear hashing.

No operation slows down as the table grows. A single dict of a million would stop the event loop for
a tenth of a second when it grows. Up to BUCKET_MEMBERS_MAX members there is one bucket, which is a
dict while it is in use. Beyond, each is a compact `MemberBucket`.

Members are ordered by bucket, then by insertion. Buckets depend only on the writes, and snapshots
record their number, so all replicas have the same order.

A command on many members can avoid a search in the columns for each: see `Table.gather` to add
them, `Table.filter` to remove them, and `Lookup` to read them. The results are the same.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sized
from itertools import chain
from typing import Any, Final, final

from rafter_core.slices import STEPS_PER_SLICE, STEPS_PER_TURN, Incremental
from rafter_kv.costs import (
    CHANGE_COST,
    CHANGES_PER_PAGE,
    COPIED_PER_STEP,
    COPIES,
    SHARED_COST,
    pages_of,
)
from rafter_kv.data.values import crowded_bucket, packed_array
from rafter_kv.data.values.bucket import (
    IN_PLACE_BYTES_MAX,
    NO_DIGEST,
    PLACE_BITS,
    USES_MAX,
    Bucket,
    DictBucket,
    PackedBucket,
    Stored,
    digest_of,
    low_bits,
    reversed_bits,
    tag_of,
)
from rafter_kv.data.values.collection import (
    PACKED_MEMBERS_MAX,
    PART_BYTES,
    PART_ITEMS,
)
from rafter_kv.data.values.columns import LONG_PART, encode_exactly
from rafter_kv.data.values.crowded_bucket import CrowdedBucket
from rafter_kv.data.values.member_bucket import (
    BUCKET_PART,
    BucketBuilder,
    BucketIndex,
    MemberBucket,
    columns_of,
    load_bucket,
)
from rafter_kv.data.values.relocation import Move, Relocation, relocated

BUCKET_MEMBERS_MAX: Final = 1024
"""Members in a bucket, on average, before the next bucket splits."""
_BUCKET_MEMBERS_MIN: Final = 128
WHOLE_MAX: Final = 128
"""A table up to this size is scanned in one step regardless of COUNT, as in Redis."""
_TRIES: Final = 64
_RESERVED_MAX: Final = 512
"""The most buckets that are created at once."""
GATHERED_MAX: Final = 20_000
"""The most members of a temporary dict or set: growing to this size takes under a millisecond."""
_PASS_SHARE: Final = 8
"""For more than 1/N of the members, a pass over all is cheaper than a search for each."""
_INDEXED_MAX: Final = 128
"""The most buckets of which a `Lookup` keeps copies."""
_BUCKET_BYTES: Final = 500
TABLE_PART: Final = "table"


class Table:
    """Members, each with an immutable value. The values have one type, and are never None.

    Even a read may replace a bucket with another form. It leaves the old one unchanged, so that
    iterators, forks and other threads are not disturbed.
    """

    __slots__ = ("_buckets", "_count", "_crowded", "_long", "_owned", "_round", "is_gathering")

    def __init__(self, first: Bucket | None = None) -> None:
        self._buckets: list[Bucket] = [DictBucket({}) if first is None else first]
        self._count = self._buckets[0].count
        # The members of crowded buckets.
        self._crowded = 0
        # The largest power of two that is not above the number of buckets.
        self._round = 1
        # Buckets that no fork shares; None for all.
        self._owned: set[int] | None = None
        self._long: list[bytes] | None = None
        self.is_gathering = False
        """Whether it is between `gather` and `settle`."""

    def __len__(self) -> int:
        return self._count

    @property
    def bucket_count(self) -> int:
        """The number of buckets. With the ordered members, it determines the table."""
        return len(self._buckets)

    @property
    def has_columns(self) -> bool:
        """Whether the members are neither in a dict nor in one array."""
        return not isinstance(self._buckets[0], (DictBucket, PackedBucket))

    @property
    def array(self) -> PackedBucket | None:
        """The only bucket, if that is one array."""
        bucket = self._buckets[0]
        return bucket if isinstance(bucket, PackedBucket) else None

    @property
    def overhead_bytes(self) -> int:
        """The memory that it needs besides the columns of its members."""
        return _BUCKET_BYTES * len(self._buckets) + crowded_bucket.MEMBER_BYTES * self._crowded

    def get(self, member: bytes) -> Stored:
        """Return the value of a member, None if it is not there."""
        digest = self._digest(member)
        number = self._number_for(digest)
        return self._bucket(number).get(member, digest)

    def expect(self, count: int) -> None:
        """Prepare for some calls that each search for a member."""
        if count > USES_MAX and self.array is not None:
            self._replace(0)

    def stored(self, member: bytes) -> bytes:
        """Return an equal string: the table's own object, if it has one in a column."""
        digest = self._digest(member)
        bucket = self._bucket(self._number_for(digest))
        index = bucket.find(member, digest) if isinstance(bucket, MemberBucket) else -1
        return member if index < 0 else bucket.member_at(index)

    def put(self, member: bytes, value: Stored) -> bool:
        """Set the value of a member; return whether the member is new."""
        return self.exchange(member, value) is None

    def exchange(self, member: bytes, value: Stored) -> Stored:
        """Set the value of a member and return the one that it had, None if the member is new."""
        digest = self._digest(member)
        number = self._number_for(digest)
        bucket = self._own(number)
        if isinstance(bucket, PackedBucket) and not bucket.has_room(member, value):
            bucket = self._replace(number)
        old = bucket.exchange(member, digest, value)
        if old is None:
            self._count += 1
            self._crowded += isinstance(bucket, CrowdedBucket)
            if self._count > BUCKET_MEMBERS_MAX * len(self._buckets) and not self.is_gathering:
                self._split()
        return old

    def add(self, member: bytes, value: Stored) -> None:
        """Like `put`, for a new member of a table that was never packed or forked: no search."""
        self.restore(member, value)
        if self._count > BUCKET_MEMBERS_MAX * len(self._buckets) and not self.is_gathering:
            self._split()

    def gather(self, count: int) -> None:
        """Prepare for up to `count` more members: a small table will collect them in one dict.

        Call `settle` as soon as it `is_overfull`, and at the end, before anything depends on the
        order. This saves the splits on the way, and gives the same table: the number of buckets
        follows from the number of members, and a split keeps their order.

        Columns stay as they are. If few of the members turned out to be new, a dict would be left,
        and the keyspace compacts only the tables that needed that before the command.
        """
        will_split = self._count + count > BUCKET_MEMBERS_MAX
        if will_split and not self.has_columns and self._is_many(count):
            self._buckets, self._owned = [DictBucket(dict(self.items()))], None
            self.is_gathering = True

    def reserve(self, count_min: int) -> None:
        """Like `gather`, for an empty table that will have at least `count_min` members."""
        if count_min > GATHERED_MAX:
            self.begin_with(min(_buckets_for(count_min), _RESERVED_MAX))
        else:
            self.is_gathering = True

    @property
    def is_overfull(self) -> bool:
        """Whether it has gathered as many members as one dict should have."""
        return self.is_gathering and self._count > GATHERED_MAX

    def settle(self) -> Incremental[None]:
        """Divide the members that were gathered, if any, into their buckets."""
        was_gathering, self.is_gathering = self.is_gathering, False
        if not was_gathering or self._count <= BUCKET_MEMBERS_MAX:
            return
        members, values = self._buckets[0].keys(), self._buckets[0].values()
        self._count = self._crowded = 0
        self.begin_with(_buckets_for(len(members)))
        builders = [BucketBuilder() for _ in self._buckets]
        for at, member in enumerate(members):
            digest = digest_of(member)
            builders[self._number_for(digest)].add(tag_of(digest), member, values[at])
            if at % STEPS_PER_TURN == STEPS_PER_TURN - 1:
                yield STEPS_PER_TURN // 4
        members, values = [], []  # so that each builder frees its share
        while builders:
            builder = builders.pop()
            if builder.is_crowded:
                for member, value in builder.items():
                    self.restore(member, value)
                    yield CHANGE_COST
            else:
                self._buckets[len(builders)] = builder.bucket()
                self._count += len(builder)
                yield len(builder) // 4

    def pop(self, member: bytes) -> Stored:
        """Remove a member and return its value, None if it was not there."""
        if self._owned is not None and self.get(member) is None:
            return None  # without copying its bucket
        digest = self._digest(member)
        bucket = self._own(self._number_for(digest))
        value = bucket.pop(member, digest)
        if value is not None:
            self._count -= 1
            self._crowded -= isinstance(bucket, CrowdedBucket)
            if self._is_sparse():
                self._merge()
        return value

    def _is_sparse(self) -> bool:
        return len(self._buckets) > 1 and self._count < _BUCKET_MEMBERS_MIN * len(self._buckets)

    def _is_many(self, count: int) -> bool:
        return count > CHANGES_PER_PAGE and _PASS_SHARE * count > self._count

    def filters_faster(self, count: int) -> bool:
        """Return whether `filter` may be used, and removes so many members faster than `pop`."""
        return self._is_many(count) and self.has_columns and not self._crowded

    def filter(self, mark: Callable[[MemberBucket], bytes]) -> Incremental[int]:
        """Remove members with the effect of `pop`; return the length of all their strings.

        `mark` returns a byte for each member of a bucket: 0 to keep it. See `filters_faster`.
        """
        removed_bytes = 0
        for number in range(len(self._buckets)):
            bucket = self._buckets[number]
            assert isinstance(bucket, MemberBucket), "see `filters_faster`"
            kept, size_bytes = bucket.without(mark(bucket))
            self._buckets[number] = kept
            self._count -= bucket.count - kept.count
            removed_bytes += size_bytes
            yield bucket.count // 4  # without a search
        self._owned = None
        while self._is_sparse():
            cost = CHANGE_COST * (1 + self._buckets[-1].count)
            self._merge()
            yield min(cost, STEPS_PER_TURN)
        return removed_bytes

    def members(self) -> Iterator[bytes]:
        """Iterate over the members in their order. The table must not change meanwhile."""
        if len(self._buckets) == 1:
            return iter(self._buckets[0].keys())
        return chain.from_iterable(map(_keys, self._buckets))

    def values(self) -> Iterator[Any]:
        """Iterate over the values in the order of their members, as `items` does."""
        if len(self._buckets) == 1:
            return iter(self._buckets[0].values())
        return chain.from_iterable(map(_values, self._buckets))

    def items(self) -> Iterator[tuple[bytes, Any]]:
        """Iterate over members and values in their order. The table must not change meanwhile."""
        bucket = self._buckets[0]
        if isinstance(bucket, DictBucket):
            return iter(bucket.entries.items())
        if isinstance(bucket, PackedBucket) and bucket.has_values:
            items = iter(packed_array.decode(bucket.data))
            next(items)
            return zip(items, items, strict=True)
        return zip(self.members(), self.values(), strict=True)

    def has_longer(self, length: int) -> bool:
        """Return whether a member or a value exceeds a length of 20 to 255. Takes linear time."""
        bucket = self._buckets[0]
        if isinstance(bucket, PackedBucket):
            return packed_array.has_longer(bucket.data, bucket.begin, length)
        for bucket in self._buckets:
            values = bucket.values()
            strings = bucket.keys()
            if values and isinstance(values[0], bytes):
                strings += values
            for string in strings:
                if len(string) > length:
                    return True
        return False

    def pick(self, below: Callable[[int], int]) -> bytes:
        """Return a uniformly random member. `below(n)` returns an int from 0 to n - 1.

        The table must not be empty.
        """
        number, place = self._choose(below)
        return self._buckets[number].member_at(place)

    def _choose(self, below: Callable[[int], int]) -> tuple[int, int]:
        """Like `pick`, but return the member's bucket number and position."""
        buckets = self._buckets
        number, place = 0, 0
        if len(buckets) == 1:
            place = below(self._count)
        else:
            # A bucket rarely has more than this: each member is then as likely as any other.
            limit = 4 * BUCKET_MEMBERS_MAX
            for _ in range(_TRIES):
                number, place = below(len(buckets)), below(limit)
                if place < buckets[number].count:
                    break
            else:
                number, place = 0, below(self._count)
                while place >= buckets[number].count:
                    place -= buckets[number].count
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
            members += self._buckets[number].keys()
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
        is_listed = len(self._buckets) == 1 and 32 * left > self._count
        listed = self._buckets[0].listed() if is_listed and left > 1 else None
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
        if not 0 <= position < 1 << PLACE_BITS:
            raise ValueError(f"scan position {position} is out of range")
        found: list[bytes] = []
        count = max(count, WHOLE_MAX if self._count <= WHOLE_MAX else 1)
        while position < 1 << PLACE_BITS and len(found) < count:
            number = self._number_of(reversed_bits(position))
            is_split = number >= self._round or number < self.bucket_count - self._round
            depth = self._round.bit_length() - (0 if is_split else 1)
            width = PLACE_BITS - depth
            bucket = self._bucket(number)
            begin = (position >> width) << width
            if begin == position and len(found) + bucket.count <= count:
                found += bucket.keys()
                position = begin + (1 << width)
                continue
            if 2 * len(found) >= count:
                break  # splitting a bucket would cost more than all so far
            if isinstance(bucket, PackedBucket):
                bucket.use(4)
            last = -1
            for place, member in bucket.placed(position, depth, count - len(found)):
                # Members with the same scan position are returned together.
                if len(found) >= count and place != last:
                    return place, found
                found.append(member)
                last = place
            position = begin + (1 << width)
        return position & ((1 << PLACE_BITS) - 1), found

    def fork(self) -> Table:
        """Return a table with the same members, to be changed instead of this one."""
        other = Table(self._buckets[0])
        other._buckets = self._buckets.copy()
        other._count, other._crowded = self._count, self._crowded
        other._round = self._round
        other._owned = set()
        return other

    def fits_array(self, payload_bytes: int, members_max: int) -> bool:
        """Return whether one array should hold it. Columns must shrink to half of the limits."""
        shift = 1 if self.has_columns else 0
        return (
            len(self._buckets) == 1
            and self._count <= members_max >> shift
            and payload_bytes <= packed_array.PACKED_BYTES_MAX >> shift
        )

    def take_array(self, data: bytes, has_values: bool, members_max: int) -> PackedBucket | None:
        """Make an empty table use a result of `as_array` in place, unless that is too large.

        Older versions packed larger tables, also with several buckets.
        """
        bucket = PackedBucket(data, has_values)
        is_single = data[bucket.begin - 1] in (0x01, 0xFF)
        if not is_single or bucket.count > members_max or len(data) > IN_PLACE_BYTES_MAX:
            return None
        self._buckets[0], self._count = bucket, bucket.count
        return bucket

    def as_array(self, head: int) -> bytes:
        """Return the only part of `image_parts` as an array. The table is not empty."""
        bucket = self._buckets[0]
        if isinstance(bucket, PackedBucket) and bucket.data[bucket.begin - 1] == head & 0xFF:
            return bucket.data
        values = bucket.values()
        if values[0] is True:
            return encode_exactly([head, *bucket.keys()])
        items: list[Any] = [head] * (1 + 2 * len(values))
        items[1::2], items[2::2] = bucket.keys(), values
        return encode_exactly(items)

    def compact(self, payload_bytes: int, form: int) -> None:
        """Store an idle table in one array of a form, or else in columns. It holds no objects."""
        bucket = self._buckets[0]
        if self._count and self.fits_array(payload_bytes, PACKED_MEMBERS_MAX):
            data = packed_array.as_dense(self.as_array(1), form)
            if isinstance(bucket, PackedBucket) and bucket.data is data:
                bucket.rest(0)
            else:
                has_values = packed_array.count_of(data) > self._count + 1
                self._buckets[0], self._crowded = PackedBucket(data, has_values), 0
        elif self._count and not self.has_columns:
            self._buckets[0] = columns_of(bucket.keys(), bucket.values())

    def image_parts(
        self, head: int, member_bytes: int, deadlines: Table | None = None
    ) -> Iterator[list[Any]]:
        """Yield snapshot data in pages: `head`, then each member, its value and its deadline.

        The value True, of sets, is left out. `member_bytes` is added to the size of each member.
        """
        page: list[Any] = [head]
        ends: Any = deadlines
        if deadlines is not None and deadlines.array is not None:
            ends = dict(deadlines.items())  # lookups would make the table replace its array
        size_bytes = 0
        for member, value in self.items():
            page.append(member)
            size_bytes += len(member) + member_bytes
            if value is not True:
                page.append(value)
                size_bytes += len(value) if isinstance(value, bytes) else 0
            if deadlines is not None:
                page.append(int(ends.get(member) or 0))
            if size_bytes > PART_BYTES or len(page) > PART_ITEMS:
                yield page
                page, size_bytes = [], 0
        if page:
            yield page

    def packed_parts(self, payload_bytes: int) -> Iterator[list[Any]] | None:
        """Return the parts of the buckets as stored; each begins with a `str`.

        Returns None unless there are several, all in columns: the format has no other.
        """
        buckets = [bucket for bucket in self._buckets.copy() if isinstance(bucket, MemberBucket)]
        if not 1 < len(buckets) == len(self._buckets):
            return None
        parts = chain.from_iterable(map(_parts, buckets))
        return chain([[TABLE_PART, payload_bytes]], parts)

    def take_packed_part(self, part: list[Any]) -> int:
        """Load the next part; return `payload_bytes` for the first, else 0. Raises ValueError."""
        if part[0] == TABLE_PART and not self._count:
            _, payload_bytes = part
            self._buckets = []
            return int(payload_bytes)
        if part[0] == LONG_PART:
            self._long = self.take_long() + part[1:]
        elif part[0] == BUCKET_PART and (not self._buckets or self.has_columns):
            self._buckets.append(load_bucket(part, self.take_long()))
            self._count += self._buckets[-1].count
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
            self._buckets = [MemberBucket("", [], []) for _ in range(bucket_count)]
            self._reshaped()

    def restore(self, member: bytes, value: Stored) -> None:
        """Append a member without splitting buckets."""
        digest = self._digest(member)
        bucket = self._bucket(self._number_for(digest))
        bucket.append(member, digest, value)
        self._count += 1
        self._crowded += isinstance(bucket, CrowdedBucket)

    @property
    def change_cost(self) -> int:
        """The cost of changing one member."""
        if isinstance(self._buckets[0], DictBucket):
            return 1
        return CHANGE_COST if self._owned is None else SHARED_COST

    def relocating(self, move_member: Move | None) -> Relocation:
        """Move the columns in memory. Without `move_member`, long members stay."""
        number = 0
        while number < len(self._buckets):
            bucket = self._buckets[number]
            if isinstance(bucket, MemberBucket):
                yield from bucket.relocating(move_member)
            number += 1

    def relocated(self) -> Table:
        """Like `fork`, but the members of a small table are moved in memory."""
        if self.has_columns:
            return self.fork()
        return Table(DictBucket({relocated(member): value for member, value in self.items()}))

    def scanning(self) -> Iterator[bytes]:
        """Iterate over the members while the table may change. Some may be gone by their turn."""
        position = -1
        while position:
            position, members = self.scan(max(0, position), BUCKET_MEMBERS_MAX)
            yield from members

    def relocate_member(self, member: bytes) -> bytes:
        """Move a long member in memory, and return its new object."""
        digest, moved = self._digest(member), relocated(member)
        bucket = self._buckets[self._number_for(digest)]
        if isinstance(bucket, MemberBucket) and (index := bucket.find(member, digest)) >= 0:
            bucket.members.share(index, moved)
        return moved

    def allocations(self) -> list[Sized]:
        """Return the buckets, so that they can be freed one by one."""
        return [*self._buckets]

    def _digest(self, member: bytes) -> int:
        return NO_DIGEST if len(self._buckets) == 1 else digest_of(member)

    def _number_for(self, digest: int) -> int:
        return 0 if digest == NO_DIGEST else self._number_of(low_bits(digest))

    def _number_of(self, bits: int) -> int:
        number = bits & (2 * self._round - 1)
        return number if number < len(self._buckets) else number & (self._round - 1)

    def _reshaped(self) -> None:
        """Update the fields that derive from the buckets."""
        self._round = _power_below(self.bucket_count)
        if self._owned is not None and len(self._owned) == self.bucket_count:
            self._owned = None

    def _count_crowded(self) -> None:
        self._crowded = sum(
            [each.count for each in self._buckets if isinstance(each, CrowdedBucket)]
        )

    def _bucket(self, number: int) -> Bucket:
        bucket = self._buckets[number]
        return self._replace(number) if bucket.is_outgrown else bucket

    def _replace(self, number: int) -> Bucket:
        """Replace a bucket with the form that suits heavier use."""
        old = self._buckets[number]
        if isinstance(old, PackedBucket):
            new: Bucket = old.decoded()
        else:
            new = CrowdedBucket(old.keys(), old.values())
        self._buckets[number] = new
        self._count_crowded()
        return new

    def _own(self, number: int) -> Bucket:
        """Return a bucket that no fork shares."""
        bucket, owned = self._bucket(number), self._owned
        if owned is not None and number not in owned:
            bucket = self._buckets[number] = bucket.copy()
            COPIES.cost += bucket.count // COPIED_PER_STEP
            owned.add(number)
            self._reshaped()
        return bucket

    def _split(self) -> None:
        """Add a bucket, and move about half of an existing bucket into it."""
        added = self.bucket_count
        number = added - self._round
        members, values = self._buckets[number].keys(), self._buckets[number].values()
        staying, moving = BucketBuilder(), BucketBuilder()
        for at, member in enumerate(members):
            digest = digest_of(member)
            half = moving if low_bits(digest) & self._round else staying
            half.add(tag_of(digest), member, values[at])
        is_crowded = isinstance(self._buckets[number], CrowdedBucket)
        halves: list[Bucket] = [
            self._own(number) if is_crowded and len(half) == len(members) else half.bucket()
            for half in (staying, moving)
        ]
        self._buckets[number] = halves[0]
        self._buckets.append(halves[1])
        if self._owned is not None:
            self._owned.update((number, added))
        self._reshaped()
        if self._crowded:
            self._count_crowded()

    def _merge(self) -> None:
        """Remove the last bucket, appending its members to the bucket that it was split from."""
        last, has_grown = len(self._buckets) - 1, False
        if last == 1:
            self._buckets, self._owned = [DictBucket(dict(self.items()))], None
        else:
            target, source = self._own(last - _power_below(last)), self._buckets.pop()
            if source.count > 4 * BUCKET_MEMBERS_MAX and isinstance(target, MemberBucket):
                target, has_grown = self._replace(last - _power_below(last)), True
            for member, value in zip(source.keys(), source.values(), strict=True):
                target.append(member, NO_DIGEST, value)
        if self._owned is not None:
            self._owned.discard(last)
        self._reshaped()
        if self._crowded or has_grown:
            self._count_crowded()


@final
class Lookup:
    """Reads up to `count` members of a table that does not change meanwhile.

    If they are many, it makes an index of each bucket, but not before a part of them have been
    asked for: the caller may stop early.
    """

    __slots__ = ("_indexes", "_plain_left", "_table")

    def __init__(self, table: Table, count: int) -> None:
        table.expect(count)
        is_worth = table.has_columns and table._is_many(count)
        size = table.bucket_count if is_worth and table.bucket_count <= _INDEXED_MAX else 0
        self._table = table
        self._indexes: list[BucketIndex | None] = [None] * size
        self._plain_left = USES_MAX * size if size else -1

    def get(self, member: bytes) -> Stored:
        """Return the value of a member, None if it is not there."""
        table = self._table
        if self._plain_left:
            self._plain_left -= 1
            return table.get(member)
        digest = digest_of(member)
        number = table._number_for(digest)
        index = self._indexes[number]
        if index is None:
            bucket = table._bucket(number)
            if not isinstance(bucket, MemberBucket):
                return bucket.get(member, digest)
            index = self._indexes[number] = BucketIndex(bucket)
        value = index.get(member, digest)
        return table.get(member) if value is False else value


def _buckets_for(count: int) -> int:
    """Return the number of buckets of a table that has grown to some members."""
    return (count - 1) // BUCKET_MEMBERS_MAX + 1


def _keys(bucket: Bucket) -> list[bytes]:
    return bucket.keys()


def _values(bucket: Bucket) -> list[Any]:
    return bucket.values()


def _parts(bucket: MemberBucket) -> Iterator[list[Any]]:
    return bucket.packed_parts()


def _power_below(count: int) -> int:
    """Return the largest power of two that is not above `count`."""
    return 1 << (count.bit_length() - 1)
