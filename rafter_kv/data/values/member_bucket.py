"""The usual bucket of a `Table` that is not small: up to some thousand members, in columns."""

from __future__ import annotations

from collections.abc import Iterator, Sized
from typing import Any, Final, final

from librt.strings import StringWriter
from librt.vecs import vec
from mypy_extensions import i32, i64

from rafter_kv.data.values.bucket import NO_DIGEST, Bucket, Stored, digest_of, sector_of, tag_of
from rafter_kv.data.values.columns import (
    REPEATED_BYTES_MAX,
    SHORT_BYTES_MAX,
    Strings,
    array_of_doubles,
    dump_array,
    load_array,
    load_strings,
    unmarked_doubles,
)
from rafter_kv.data.values.relocation import Move, Relocation, relocated

BUCKET_PART: Final = "bucket"
_ENCODING: Final = "utf-16-le"
_MEMBERS_MAX: Final = 4096
_EQUAL_TAGS_MAX: Final = 12
"""A bucket exceeds these only if the hashes of its members were made to collide."""
_CHAINS: Final = 2048


def _known(digest: int, member: bytes) -> int:
    return digest_of(member) if digest == NO_DIGEST else digest


def _column_of(values: list[Any]) -> Any:  # noqa: ANN401 - see `MemberBucket`
    if not values or values[0] is True:
        return None
    if isinstance(values[0], bytes):
        return Strings(values)
    return array_of_doubles(values) if isinstance(values[0], float) else values


def _short_bytes_max(value: Stored) -> int:
    """Members with a score are also in an `EntryOrder`."""
    return REPEATED_BYTES_MAX if isinstance(value, float) else SHORT_BYTES_MAX


@final
class MemberBucket(Bucket):
    """Members with their tags and values, which must all have one type.

    The values are `Strings`, an array of floats, a list of other objects, or None if all are True.
    """

    __slots__ = ("_values", "members", "tags")

    def __init__(self, tags: str, members: list[bytes], values: list[Any]) -> None:
        super().__init__(len(tags))
        self.is_outgrown = len(tags) > _MEMBERS_MAX
        self.tags = tags
        self.members = Strings(members, _short_bytes_max(values[0] if values else None))
        self._values: Any = _column_of(values)

    def find(self, member: bytes, digest: int) -> int:
        """Return the index of a member, or -1."""
        tag, others = chr(tag_of(_known(digest, member))), 0
        index = self.tags.find(tag)
        while index >= 0 and self.members.get(index) != member:
            index = self.tags.find(tag, index + 1)
            others += 1
        if others > _EQUAL_TAGS_MAX:
            self.is_outgrown = True
        return index

    def get(self, member: bytes, digest: int) -> Stored:
        index = self.find(member, digest)
        return None if index < 0 else self._value_at(index)

    def exchange(self, member: bytes, digest: int, value: Stored) -> Stored:
        digest = _known(digest, member)
        index = self.find(member, digest)
        if index < 0:
            self.append(member, digest, value)
            return None
        old, values = self._value_at(index), self._values
        if isinstance(values, Strings):
            values.replace(index, value)
        elif values is not None:
            values[index] = value
        return old

    def member_at(self, index: int) -> bytes:
        return self.members.get(index)

    def listed(self) -> list[bytes] | None:
        return None

    def _value_at(self, index: int) -> Stored:
        """Return one value."""
        values = self._values
        if isinstance(values, Strings):
            return values.get(index)
        return True if values is None else values[index]

    def keys(self) -> list[bytes]:
        return self.members.between(0, len(self.tags))

    def values(self) -> list[Any]:
        values = self._values
        if isinstance(values, Strings):
            return values.between(0, len(self.tags))
        return [True] * len(self.tags) if values is None else [*values]

    def append(self, member: bytes, digest: int, value: Stored) -> None:
        values, count, digest = self._values, self.count, _known(digest, member)
        if not count:
            self._values = _column_of([value])
            self.members.short_bytes_max = _short_bytes_max(value)
        elif isinstance(values, Strings):
            values.insert(count, value)
        elif values is not None:
            values.append(value)
        self.members.insert(count, member)
        tags, self.tags = self.tags, ""  # a string with only one reference grows in place
        tags += chr(tag_of(digest))
        self.tags = tags
        self.count += 1
        if self._sectors:
            self._sectors += bytes([sector_of(digest, self._depth)])
        if count >= _MEMBERS_MAX:
            self.is_outgrown = True

    def pop(self, member: bytes, digest: int) -> Stored:
        index = self.find(member, digest)
        if index < 0:
            return None
        old = self._value_at(index)
        self.count -= 1
        self.tags = self.tags[:index] + self.tags[index + 1 :]
        if self._sectors:
            self._sectors = self._sectors[:index] + self._sectors[index + 1 :]
        self.members.delete(index, index + 1)
        values = self._values
        if isinstance(values, Strings):
            values.delete(index, index + 1)
        elif values is not None:
            del values[index]
        return old

    def without(self, marks: bytes) -> tuple[MemberBucket, int]:
        """Return a copy without the members whose byte in `marks` is not 0, and their bytes.

        Those include the values, if these are strings. Not for lists of objects.
        """
        tags, kept, values = self.tags, StringWriter(), self._values
        for index in range(i64(len(marks))):
            if not marks[index]:
                kept.append(ord(tags[index]))
        other = MemberBucket(kept.getvalue(), [], [])
        other.members = self.members.copy()
        removed_bytes = other.members.remove_marked(marks)
        if isinstance(values, Strings):
            other._values = strings = values.copy()
            removed_bytes += strings.remove_marked(marks)
        elif values is not None:
            other._values = unmarked_doubles(values, marks)
        return other, removed_bytes

    def copy(self) -> MemberBucket:
        other, values = MemberBucket(self.tags, [], []), self._values
        other.members = self.members.copy()
        other._sectors, other._depth = self._sectors, self._depth
        if values is not None:
            other._values = values.copy() if isinstance(values, Strings) else values[:]
        return other

    def relocating(self, move_member: Move | None) -> Relocation:
        """See `Table.relocating`."""
        yield from self.members.relocating(move_member)
        if isinstance(self._values, Strings):
            yield from self._values.relocating(relocated)

    def allocations(self) -> list[Sized]:
        return [self.members] if self._values is None else [self.members, self._values]

    def packed_parts(self) -> Iterator[list[Any]]:
        """Yield its long strings, and then a part for `load_bucket`. Not for lists of objects."""
        values = self._values
        yield from self.members.long_parts()
        dump: Any = None
        if isinstance(values, Strings):
            yield from values.long_parts()
            dump = values.dump()
        elif values is not None:
            dump = dump_array(values)
        yield [BUCKET_PART, self.tags.encode(_ENCODING), self.members.dump(), dump]


@final
class BucketIndex:
    """Finds members of a bucket that does not change, without a search through all its tags.

    It chains the members by the low bits of their tags. A link is an index plus 1, or 0 at the end.
    """

    __slots__ = ("_bucket", "_firsts", "_members", "_nexts", "_strings")

    def __init__(self, bucket: MemberBucket) -> None:
        tags, values = bucket.tags, bucket._values
        firsts, nexts = vec[i32]([0] * _CHAINS), vec[i32]([0] * len(tags))
        for index in range(i64(len(tags))):
            chain = i64(ord(tags[index])) & (_CHAINS - 1)
            nexts[index] = firsts[chain]
            firsts[chain] = i32(index + 1)
        self._bucket, self._firsts, self._nexts = bucket, firsts, nexts
        self._members = bucket.members.view()
        self._strings = values.view() if isinstance(values, Strings) else None

    def get(self, member: bytes, digest: int) -> Stored:
        """Like `Bucket.get`, but return False if the member's chain is too long to walk."""
        tag = i64(tag_of(digest))
        index = i64(self._firsts[tag & (_CHAINS - 1)]) - 1
        for _ in range(_EQUAL_TAGS_MAX):
            if index < 0:
                return None
            if ord(self._bucket.tags[index]) == tag and self._members.get(index) == member:
                strings = self._strings
                return self._bucket._value_at(index) if strings is None else strings.get(index)
            index = i64(self._nexts[index]) - 1
        return False


def columns_of(members: list[bytes], values: list[Any]) -> MemberBucket:
    """Return a bucket of distinct members."""
    tags = StringWriter()
    for member in members:
        tags.append(tag_of(digest_of(member)))
    return MemberBucket(tags.getvalue(), members, values)


class BucketBuilder:
    """Collects distinct members whose tags are known."""

    __slots__ = ("_members", "_tags", "_values")

    def __init__(self) -> None:
        self._tags = StringWriter()
        self._members: list[bytes] = []
        self._values: list[Any] = []

    def __len__(self) -> int:
        return len(self._members)

    def add(self, tag: int, member: bytes, value: Stored) -> None:
        """Append a member."""
        self._tags.append(tag)
        self._members.append(member)
        self._values.append(value)

    @property
    def is_crowded(self) -> bool:
        """Whether it has more members than a `MemberBucket` should."""
        return len(self._members) > _MEMBERS_MAX

    def items(self) -> Iterator[tuple[bytes, Stored]]:
        """Iterate over the members and their values."""
        return zip(self._members, self._values, strict=True)

    def bucket(self) -> MemberBucket:
        """Return a bucket with the members so far."""
        return MemberBucket(self._tags.getvalue(), self._members, self._values)


def load_bucket(part: list[Any], long: list[bytes]) -> MemberBucket:
    """Return the bucket of `packed_parts`. Raises ValueError or TypeError."""
    _, tags, members, values = part
    bucket = MemberBucket(str(tags, _ENCODING), [], [])
    bucket.members = load_strings(members, long)
    if values is not None:
        is_strings = isinstance(values, list)
        bucket._values = load_strings(values, long) if is_strings else load_array("d", values)
        bucket.members.short_bytes_max = SHORT_BYTES_MAX if is_strings else REPEATED_BYTES_MAX
    if any(len(column) != len(bucket) for column in bucket.allocations()):
        raise ValueError("the columns of a bucket differ in length")
    return bucket
