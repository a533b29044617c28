"""A bucket of a large `Table`: about a thousand members in insertion order, stored in columns."""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sized
from typing import Any, Final

from rafter_kv.values.columns import Strings, dump_array, load_array, load_strings

BUCKET_PART: Final = "bucket"
_ENCODING: Final = "utf-16-le"


def tag_of(digest: bytes) -> str:
    """Return 15 bits of a member's xxh3 digest as a character, so that `str.find` can search."""
    return chr(0x100 + (digest[0] << 7 | digest[1] >> 1))


def _column_of(values: list[Any]) -> Any:  # noqa: ANN401 - see `MemberBucket`
    if not values or values[0] is True:
        return None
    if isinstance(values[0], bytes):
        return Strings(values)
    return array("d", values) if isinstance(values[0], float) else values


class MemberBucket:
    """Members with their tags and values, which must all have one type.

    The values are `Strings`, an array of floats, a list of other objects, or None if all are True.
    """

    __slots__ = ("_values", "members", "tags")

    def __init__(self, tags: str, members: list[bytes], values: list[Any]) -> None:
        self.tags = tags
        self.members = Strings(members)
        self._values: Any = _column_of(values)

    def __len__(self) -> int:
        return len(self.tags)

    def find(self, tag: str, member: bytes) -> int:
        """Return the index of a member, or -1."""
        index = self.tags.find(tag)
        while index >= 0 and self.members.get(index) != member:
            index = self.tags.find(tag, index + 1)
        return index

    def value_at(self, index: int) -> Any:  # noqa: ANN401 - what was put
        """Return one value."""
        values = self._values
        if isinstance(values, Strings):
            return values.get(index)
        return True if values is None else values[index]

    def keys(self) -> list[bytes]:
        """Return all members."""
        return self.members.between(0, len(self.tags))

    def values(self) -> list[Any]:
        """Return all values."""
        values = self._values
        if isinstance(values, Strings):
            return values.between(0, len(self.tags))
        return [True] * len(self.tags) if values is None else [*values]

    def append(self, tag: str, member: bytes, value: Any) -> None:  # noqa: ANN401
        """Add a new member."""
        values, count = self._values, len(self.tags)
        self.tags += tag
        self.members.insert(count, member)
        if not count:
            self._values = _column_of([value])
        elif isinstance(values, Strings):
            values.insert(count, value)
        elif values is not None:
            values.append(value)

    def replace(self, index: int, value: Any) -> None:  # noqa: ANN401
        """Replace one value."""
        values = self._values
        if isinstance(values, Strings):
            values.replace(index, value)
        elif values is not None:
            values[index] = value

    def delete(self, index: int) -> None:
        """Remove one member."""
        self.tags = self.tags[:index] + self.tags[index + 1 :]
        self.members.delete(index, index + 1)
        values = self._values
        if isinstance(values, Strings):
            values.delete(index, index + 1)
        elif values is not None:
            del values[index]

    def copy(self) -> MemberBucket:
        """Return an independent copy."""
        other, values = MemberBucket(self.tags, [], []), self._values
        other.members = self.members.copy()
        if values is not None:
            other._values = values.copy() if isinstance(values, Strings) else values[:]
        return other

    def allocations(self) -> list[Sized]:
        """Return the parts to free incrementally."""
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


def load_bucket(part: list[Any], long: list[bytes]) -> MemberBucket:
    """Return the bucket of `packed_parts`. Raises ValueError or TypeError."""
    _, tags, members, values = part
    bucket = MemberBucket(str(tags, _ENCODING), [], [])
    bucket.members = load_strings(members, long)
    if values is not None:
        is_strings = isinstance(values, list)
        bucket._values = load_strings(values, long) if is_strings else load_array("d", values)
    if any(len(column) != len(bucket) for column in bucket.allocations()):
        raise ValueError("the columns of a bucket differ in length")
    return bucket
