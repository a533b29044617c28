"""The interface of the buckets of a `Table`, and the two forms that only small tables have."""

from __future__ import annotations

from collections.abc import Callable, Sized
from itertools import islice
from typing import Any, Final

from xxhash import xxh3_64_digest

from rafter_kv.data.values import packed_array
from rafter_kv.data.values.packed_array import PACKED_BYTES_MAX, decode, item_for, spliced

PLACE_BITS: Final = 32
IN_PLACE_BYTES_MAX: Final = PACKED_BYTES_MAX + (8 << 10)
"""The longest array of a `PackedBucket`. It leaves room for the headers of the items."""
USES_MAX: Final = 16
"""After this many searches in one array, decoding it pays off."""
NO_DIGEST: Final = b""
digest_of: Final[Callable[[bytes], bytes]] = xxh3_64_digest
_REVERSED: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
_KNOWN_SECTORS_MAX: Final = 2048
_known_sectors: Final[dict[tuple[int, int, int], bytes]] = {}
"""At most 1.5 MB. Python's hash of an array has 64 bits and a secret key."""


def low_bits(digest: bytes) -> int:
    """Return the 32 bits of a digest that select a bucket."""
    return (digest[4] << 24) | (digest[5] << 16) | (digest[6] << 8) | digest[7]


def reversed_bits(bits: int) -> int:
    """Turn `low_bits` into a *place* or back. A bucket is a range of places, however many."""
    high = (_REVERSED[bits & 255] << 24) | (_REVERSED[(bits >> 8) & 255] << 16)
    return high | (_REVERSED[(bits >> 16) & 255] << 8) | _REVERSED[bits >> 24]


def place_of(member: bytes) -> int:
    """Return the position of a member in a scan."""
    return reversed_bits(low_bits(digest_of(member)))


def sector_of(digest: bytes, depth: int) -> int:
    """Return the eight bits of a place that follow the `depth` bits of its bucket."""
    return _REVERSED[(low_bits(digest) >> depth) & 255]


def _sectors_of(members: list[bytes], depth: int) -> bytes:
    digests = [*map(digest_of, members)]
    if not depth:
        return b"".join(digests)[7::8].translate(_REVERSED)
    return bytes([sector_of(each, depth) for each in digests])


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

    def get(self, member: bytes, digest: bytes) -> Any:  # noqa: ANN401 - what was put
        """Return the value of a member, or None."""
        raise NotImplementedError

    def exchange(self, member: bytes, digest: bytes, value: Any) -> Any:  # noqa: ANN401
        """Set the value of a member; return the previous one, or None."""
        raise NotImplementedError

    def append(self, member: bytes, digest: bytes, value: Any) -> None:  # noqa: ANN401
        """Add a new member."""
        self.exchange(member, digest, value)

    def pop(self, member: bytes, digest: bytes) -> Any:  # noqa: ANN401 - what was put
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
        """Return `keys`, unless a few calls of `member_at` are cheaper."""
        return self.keys()

    def placed(self, first: int, depth: int, count: int) -> list[tuple[int, bytes]]:
        """Return sorted (place, member) from the place `first` on, in a bucket of `depth` bits.

        The list ends with the bucket, or beyond the place of its entry number `count`.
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

    def get(self, member: bytes, digest: bytes) -> Any:  # noqa: ANN401, ARG002
        return self.entries.get(member)

    def exchange(self, member: bytes, digest: bytes, value: Any) -> Any:  # noqa: ANN401, ARG002
        old = self.entries.get(member)
        self.entries[member] = value
        if old is None:
            self._resized(1)
        return old

    def pop(self, member: bytes, digest: bytes) -> Any:  # noqa: ANN401, ARG002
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

    The head takes one byte. Without `has_values` the array omits them, and all are True.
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
        """Count work that is worth some searches."""
        self.uses += count
        self.is_outgrown = self.uses > USES_MAX

    def has_room(self, member: bytes, value: Any) -> bool:  # noqa: ANN401
        """Return whether `exchange` may be called."""
        return len(self.data) + len(member) + _length_of(value) < IN_PLACE_BYTES_MAX

    def _find(self, name: bytes) -> int:
        self.use(1)
        return packed_array.find(self.data, self.begin, name, self.has_values)

    def get(self, member: bytes, digest: bytes) -> Any:  # noqa: ANN401, ARG002
        if len(member) > len(self.data):
            return None
        name = item_for(self.data, member)
        at = self._find(name)
        if at < 0:
            return None
        return packed_array.value_at(self.data, at + len(name)) if self.has_values else True

    def exchange(self, member: bytes, digest: bytes, value: Any) -> Any:  # noqa: ANN401, ARG002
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

    def pop(self, member: bytes, digest: bytes) -> Any:  # noqa: ANN401, ARG002
        if len(member) > len(self.data):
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
        """Forget its uses, and allow some more than USES_MAX."""
        self.uses, self.is_outgrown = -extra_uses, False

    def decoded(self) -> DictBucket:
        """Return the same members as a dict."""
        items: list[Any] = decode(self.data)
        if not self.has_values:
            return DictBucket(dict.fromkeys(items[1:], True))
        return DictBucket({items[at]: items[at + 1] for at in range(1, len(items), 2)})
