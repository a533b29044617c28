"""The buckets of a `Table`: their interface, and the two forms that only small tables have.

A table (the members of a hash, a set or a sorted set) is divided into *buckets* of about a thousand
members, so that no step has to touch more than that. This module defines how a member is assigned
to a bucket, and in which order a scan visits the members.

Terms
-----
- The *digest* of a member is taken from its xxh3 hash. Its `low_bits` select the bucket, and its
  `tag_of` finds the member within a `MemberBucket`.
- The *depth* of a bucket is the number of low bits that all its members share. A bucket that splits
  is divided by the next bit, and both halves are one deeper.
- The *place* of a member is its 32 low bits in reverse order. A scan goes through the places in
  ascending order, and its cursor is the next place. The reversal turns the shared low bits into a
  shared prefix, so each bucket is one range of places, and a split cuts that range in two. A cursor
  therefore keeps its meaning however the table grows or shrinks, as in `dictScan` of Redis.
- The *sector* of a member is the eight bits of its place that follow the prefix of its bucket. A
  bucket that is being scanned remembers the sector of each member. A page of a scan then hashes and
  sorts only the members of a few sectors, instead of the whole bucket.
- The *form* of a bucket is the way it is stored:

  ===============  ===========================================  ==================================
  form             stores                                       is used
  ===============  ===========================================  ==================================
  `PackedBucket`   one msgpack array, searched in place         alone, while small and idle
  `DictBucket`     a dict                                       alone, while in use
  `MemberBucket`   columns                                      otherwise
  `CrowdedBucket`  dicts and sorted lists                       if hashes were made to collide
  ===============  ===========================================  ==================================

Invariants
----------
- A bucket keeps its members in the order of their insertion. Replacing a value moves nothing.
- Digests and that order are replicated state: they decide replies, cursors and what SPOP removes.
  The form is not. It depends on reads and on time, so all forms must give the same results.
- A bucket never changes its own form. It sets `is_outgrown`, and the table replaces it. The old
  bucket stays as it was, for the snapshots and long replies that still read it.
- No value is None, which stands for a missing member. The members of a set have the value True.

Example:
-------
A table has four buckets, each of depth 2. The low bits of a member end in `…1101 0110`::

    bucket  the lowest two bits, 10: number 2
    place   0110 1011 …; bucket 2 has all places that begin with 01
    sector  1010 11…, the eight bits after 01

A scan has stopped at the cursor `0110 0000 …`, shortly before this member. Now bucket 2 splits by
the third bit into the buckets 2 (places `010…`) and 6 (places `011…`). The scan continues in bucket
6 and finds the member there. It does not visit bucket 2 again, whose places it has passed.

"""

from __future__ import annotations

from collections.abc import Sized
from itertools import islice
from typing import Any, Final, TypeAlias

from librt.strings import BytesWriter, read_i64_be
from xxhash import xxh3_64_digest

from rafter_kv.data.values import packed_array
from rafter_kv.data.values.packed_array import PACKED_BYTES_MAX, decode, item_for, spliced

Stored: TypeAlias = Any
"""The value of a member, or None for a missing one. Only the owner of a table knows its type."""

PLACE_BITS: Final = 32
IN_PLACE_BYTES_MAX: Final = PACKED_BYTES_MAX + (8 << 10)
"""The longest array of a `PackedBucket`. It leaves room for the headers of the items."""
USES_MAX: Final = 16
"""After this many searches in one array, decoding it pays off."""
NO_DIGEST: Final = -1
"""Stands for a digest that was not computed, since a table with one bucket needs none."""
_hash: Final = xxh3_64_digest
_REVERSED: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
"""Each byte with its bits in reverse order."""
_KNOWN_SECTORS_MAX: Final = 2048
_known_sectors: Final[dict[tuple[int, int, int], bytes]] = {}
"""The sectors of recently scanned arrays, at most 1.5 MB, by their hash, count and depth.

Clients cannot make two arrays collide: Python's hash has 64 bits and a secret key."""


def digest_of(member: bytes) -> int:
    """Return the highest 15 and the lowest 32 bits of a member's hash, which fit a native int."""
    data: bytes = _hash(member)
    bits = read_i64_be(data, 0)
    return (((bits >> 49) & 0x7FFF) << PLACE_BITS) | (bits & 0xFFFFFFFF)


def low_bits(digest: int) -> int:
    """Return the 32 bits of a digest that select a bucket."""
    return digest & 0xFFFFFFFF


def tag_of(digest: int) -> int:
    """Return the other 15 bits of a digest as the code of a character, for `str.find` to search.

    All codes are above 255, so a string of tags always has two bytes for each.
    """
    return 0x100 + (digest >> PLACE_BITS)


def reversed_bits(bits: int) -> int:
    """Turn `low_bits` into a place, or a place into `low_bits`."""
    high = (_REVERSED[bits & 255] << 24) | (_REVERSED[(bits >> 8) & 255] << 16)
    return high | (_REVERSED[(bits >> 16) & 255] << 8) | _REVERSED[bits >> 24]


def place_of(member: bytes) -> int:
    """Return the position of a member in a scan."""
    return reversed_bits(low_bits(digest_of(member)))


def sector_of(digest: int, depth: int) -> int:
    """Return the eight bits of a place that follow the `depth` bits of its bucket."""
    return _REVERSED[(low_bits(digest) >> depth) & 255]


def _sectors_of(members: list[bytes], depth: int) -> bytes:
    sectors = BytesWriter()
    for member in members:
        sectors.append(sector_of(digest_of(member), depth))
    return sectors.getvalue()


class Bucket:
    """Members with values, in insertion order. The form makes no difference to any result.

    A `digest` is that of the member, or NO_DIGEST if the caller does not have it.
    """

    __slots__ = ("_depth", "_sectors", "count", "is_outgrown")

    def __init__(self, count: int) -> None:
        self.count = count
        self.is_outgrown = False
        """Whether the table should replace it with another form."""
        # `sector_of` each member, so that a scan hashes only a few. Empty until one needs it.
        self._sectors = b""
        self._depth = 0

    def __len__(self) -> int:
        return self.count

    def get(self, member: bytes, digest: int) -> Stored:
        """Return the value of a member, or None."""
        raise NotImplementedError

    def exchange(self, member: bytes, digest: int, value: Stored) -> Stored:
        """Set the value of a member; return the previous one, or None."""
        raise NotImplementedError

    def append(self, member: bytes, digest: int, value: Stored) -> None:
        """Add a member that is not in the bucket."""
        self.exchange(member, digest, value)

    def pop(self, member: bytes, digest: int) -> Stored:
        """Remove a member; return its value, or None."""
        raise NotImplementedError

    def keys(self) -> list[bytes]:
        """Return all members."""
        raise NotImplementedError

    def values(self) -> list[Any]:
        """Return all values."""
        raise NotImplementedError

    def member_at(self, index: int) -> bytes:
        """Return one member."""
        raise NotImplementedError

    def copy(self) -> Bucket:
        """Return a copy. This one must not change while the copy is in use."""
        raise NotImplementedError

    def allocations(self) -> list[Sized]:
        """Return the parts to free incrementally."""
        return []

    def listed(self) -> list[bytes] | None:
        """Return `keys`, or None if calling `member_at` for a few members is cheaper."""
        return self.keys()

    def placed(self, first: int, depth: int, count: int) -> list[tuple[int, bytes]]:
        """Return sorted (place, member) from the place `first` on, in a bucket of `depth` bits.

        The list has more than `count` entries unless it reaches the end of the bucket, and it
        never ends among members with the same place. So the caller can cut a page from it, and take
        the next entry's place as the cursor.
        """
        members = self._listed_for(count)
        if not self._sectors or self._depth != depth:
            self._sectors, self._depth = self._find_sectors(depth), depth
        sectors = self._sectors
        found: list[Any] = []
        for sector in range((first >> (PLACE_BITS - 8 - depth)) & 255, 256):
            if sector not in sectors:
                continue
            begin, index = len(found), sectors.find(sector)
            while index >= 0:
                member = self.member_at(index) if members is None else members[index]
                place = place_of(member)
                if place >= first:
                    found.append((place, member))
                index = sectors.find(sector, index + 1)
            if len(found) > begin >= count:
                break
        found.sort()
        return found

    def _listed_for(self, count: int) -> list[bytes] | None:  # noqa: ARG002 - overridden
        return self.listed()

    def _find_sectors(self, depth: int) -> bytes:
        return _sectors_of(self.keys(), depth)

    def _resized(self, growth: int) -> None:
        self.count += growth
        self._sectors = b""


class DictBucket(Bucket):
    """The fastest form and the largest: that of a small table in use."""

    __slots__ = ("entries",)

    def __init__(self, entries: dict[bytes, Any]) -> None:
        super().__init__(len(entries))
        self.entries = entries

    def get(self, member: bytes, digest: int) -> Stored:  # noqa: ARG002
        return self.entries.get(member)

    def exchange(self, member: bytes, digest: int, value: Stored) -> Stored:  # noqa: ARG002
        old = self.entries.get(member)
        self.entries[member] = value
        if old is None:
            self._resized(1)
        return old

    def pop(self, member: bytes, digest: int) -> Stored:  # noqa: ARG002
        old = self.entries.pop(member, None)
        if old is not None:
            self._resized(-1)
        return old

    def keys(self) -> list[bytes]:
        return list(self.entries)

    def values(self) -> list[Any]:
        return list(self.entries.values())

    def member_at(self, index: int) -> bytes:
        """Iterate from the nearer end, since each skipped member costs a memory access."""
        if 2 * index < self.count:
            return next(islice(self.entries, index, None))
        return next(islice(reversed(self.entries), self.count - 1 - index, None))

    def copy(self) -> DictBucket:
        return DictBucket(self.entries.copy())

    def allocations(self) -> list[Sized]:
        return [self.entries]


def _length_of(value: object) -> int:
    return len(value) if isinstance(value, bytes) else 0


class PackedBucket(Bucket):
    """The smallest form: the array `[head, member, value, …]` of `Table.image_parts`, in place.

    The head is the number of buckets, and takes one byte. Without `has_values` the array omits the
    values, which are all True. A change replaces `data`, so a copy of the bucket can share it.
    """

    __slots__ = ("data", "has_values", "uses")

    def __init__(self, data: bytes, has_values: bool) -> None:
        items = packed_array.count_of(data) - 1
        super().__init__(items >> 1 if has_values else items)
        self.data = data
        self.has_values = has_values
        self.uses = 0

    @property
    def begin(self) -> int:
        """The offset of the first member."""
        return packed_array.first_offset(self.data) + 1

    def use(self, count: int) -> None:
        """Count work that costs as much as `count` searches, towards decoding the array."""
        self.uses += count
        self.is_outgrown = self.uses > USES_MAX

    def has_room(self, member: bytes, value: Stored) -> bool:
        """Return whether the array is short enough for `exchange` to add this member."""
        return len(self.data) + len(member) + _length_of(value) < IN_PLACE_BYTES_MAX

    def _find(self, name: bytes) -> int:
        self.use(1)
        return packed_array.find(self.data, self.begin, name, self.has_values)

    def get(self, member: bytes, digest: int) -> Stored:  # noqa: ARG002
        if len(member) > IN_PLACE_BYTES_MAX:  # not `len(data)`: numbers are stored in binary
            return None
        name = item_for(self.data, member)
        at = self._find(name)
        if at < 0:
            return None
        return packed_array.value_at(self.data, at + len(name)) if self.has_values else True

    def exchange(self, member: bytes, digest: int, value: Stored) -> Stored:  # noqa: ARG002
        data = self.data
        name, item = item_for(data, member), item_for(data, value) if self.has_values else b""
        at = self._find(name)
        if at < 0:
            growth, length = 2 if self.has_values else 1, len(member) + _length_of(value)
            self.data = spliced(data, len(data), len(data), name + item, growth, length)
            self._resized(1)
            return None
        if not self.has_values:
            return True
        at += len(name)
        old, end = packed_array.value_at(data, at), packed_array.end_of(data, at)
        self.data = spliced(data, at, end, item, 0, _length_of(value) - _length_of(old))
        return old

    def pop(self, member: bytes, digest: int) -> Stored:  # noqa: ARG002
        if len(member) > IN_PLACE_BYTES_MAX:  # not `len(data)`: numbers are stored in binary
            return None
        data, name = self.data, item_for(self.data, member)
        at = self._find(name)
        if at < 0:
            return None
        self._resized(-1)
        after = at + len(name)
        if not self.has_values:
            self.data = spliced(data, at, after, b"", -1, -len(member))
            return True
        old, end = packed_array.value_at(data, after), packed_array.end_of(data, after)
        self.data = spliced(data, at, end, b"", -2, -len(member) - _length_of(old))
        return old

    def keys(self) -> list[bytes]:
        items: list[bytes] = decode(self.data)
        return items[1::2] if self.has_values else items[1:]

    def values(self) -> list[Any]:
        values: list[Any] = decode(self.data)[2::2] if self.has_values else [True] * self.count
        return values

    def member_at(self, index: int) -> bytes:
        at = packed_array.skip(self.data, self.begin, 2 * index if self.has_values else index)
        return packed_array.string_at(self.data, at)

    def _listed_for(self, count: int) -> list[bytes] | None:
        return self.keys() if count > USES_MAX else None

    def _find_sectors(self, depth: int) -> bytes:
        """Use a cache: an idle collection gets a new bucket for each page of a scan."""
        name = hash(self.data), self.count, depth
        sectors = _known_sectors.get(name)
        if sectors is None:
            if len(_known_sectors) >= _KNOWN_SECTORS_MAX:
                _known_sectors.clear()
            sectors = _known_sectors[name] = _sectors_of(self.keys(), depth)
        return sectors

    def copy(self) -> PackedBucket:
        return PackedBucket(self.data, self.has_values)

    def rest(self, extra_uses: int) -> None:
        """Begin to count uses anew, and allow `extra_uses` more than USES_MAX."""
        self.uses, self.is_outgrown = -extra_uses, False

    def decoded(self) -> DictBucket:
        """Return the same members as a dict."""
        items: list[Any] = decode(self.data)
        if not self.has_values:
            return DictBucket(dict.fromkeys(items[1:], True))
        return DictBucket({items[at]: items[at + 1] for at in range(1, len(items), 2)})
