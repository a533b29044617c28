"""Idle small collections, stored as their snapshot bytes instead of objects.

A hash of a hundred short fields takes 2 KB like this, and 14 KB as a `HashValue`. The key space
packs what has not been used for a while. Unpacking takes constant time for the types that can use
the bytes in place.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Sized
from typing import Any, Final

from rafter_kv.data.types.data_type import EXPIRING_HASH, DataType
from rafter_kv.data.types.registry import BY_CLASS, BY_CODE, KINDS, NUMBERS
from rafter_kv.data.values.collection import (
    LISTPACK_MEMBER_BYTES_MAX,
    PACKED_MEMBERS_MAX,
    Collection,
    Value,
)
from rafter_kv.data.values.columns import encode_exactly
from rafter_kv.data.values.expiring_hash import first_packed_deadline
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.packed_array import (
    OF_LIST,
    OF_SCORES,
    OF_TABLE,
    array_of,
    as_dense,
    as_plain,
    decode,
    encode,
)
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet

MEMBERS_MAX: Final = PACKED_MEMBERS_MAX
_OBJECT_BYTES: Final = 130
_NEW_MEMBERS_MAX: Final = 24
_NUMBERS_BY_FORM: Final = {
    OF_LIST: NUMBERS[ListValue],
    OF_TABLE: NUMBERS[SetValue],
    OF_SCORES: NUMBERS[SortedSet],
}


class PackedCollection(Collection):
    """An immutable collection. `data` is its single snapshot chunk, as a `packed_array`."""

    __slots__ = ("data", "number")

    def __init__(self, number: int, data: bytes) -> None:
        super().__init__()
        self.number = number
        """The type code in `KINDS`."""
        self.data = data

    def __len__(self) -> int:
        return len(self.unpack())

    @property
    def size_bytes(self) -> int:
        return _OBJECT_BYTES + len(self.data)

    def first_deadline_ms(self) -> int:
        return first_packed_deadline(self.data) if self.number == EXPIRING_HASH else 0

    def unpack(self) -> Collection:
        """Return the collection that was packed."""
        value = KINDS[self.number]()
        if not value.take_array(self.data):
            value.take_part(decode(self.data))
        return value

    def image_parts(self) -> Iterator[list[Any]]:
        yield decode(self.data)

    def allocations(self) -> list[Sized]:
        return [self.data]


def type_of(value: Value) -> DataType[Any, Any]:
    """Return the record of a stored value's type."""
    return BY_CODE[value.number] if isinstance(value, PackedCollection) else BY_CLASS[type(value)]


def pack(value: Collection, may_be_dense: bool = False) -> PackedCollection | None:
    """Return a small collection packed, None for a large one."""
    number = NUMBERS.get(type(value))
    if number is None or not value.is_packable:
        return None
    array = value.as_array()
    if array is not None:
        form = BY_CODE[number].dense_form if may_be_dense and number != EXPIRING_HASH else 0
        return PackedCollection(number, as_dense(array, form) if form else as_plain(array))
    parts = value.image_parts()
    data = encode_exactly(next(parts))
    return None if next(parts, None) is not None else PackedCollection(number, data)


def are_few(words: Sequence[bytes], first: int, step: int = 1) -> bool:
    """Return whether a new collection of `words[first::step]` is best packed at once.

    One of a single member is not: usually the next command empties or extends it, as in a queue.
    """
    end = len(words)
    if not step < end - first <= step * _NEW_MEMBERS_MAX:
        return False
    while first < end:
        if len(words[first]) > LISTPACK_MEMBER_BYTES_MAX:
            return False
        first += step
    return True


def pack_items(items: list[Any], form: int) -> PackedCollection:
    """Pack a list, set or sorted set, perhaps densely, given the only one of its `image_parts`."""
    return PackedCollection(_NUMBERS_BY_FORM[form], array_of(items, form))


EMPTY_HASH: Final = PackedCollection(NUMBERS[HashValue], encode(next(HashValue().image_parts())))


def with_fields(data: bytes, pairs: list[bytes]) -> tuple[PackedCollection, int]:
    """Set a few short fields in a tiny packed hash; also return how many of them are new."""
    items = decode(data)
    length = len(items)
    for begin in range(0, len(pairs), 2):
        field = pairs[begin]
        for at in range(1, len(items), 2):
            name: bytes = items[at]
            if name == field:
                items[at + 1] = pairs[begin + 1]
                break
        else:
            items.append(field)
            items.append(pairs[begin + 1])
    return PackedCollection(EMPTY_HASH.number, encode(items)), (len(items) - length) // 2
