"""Keys to slots, slots to groups, and the cursor that carries a SCAN over all groups.

The slot of a key is Redis Cluster's (CRC16 of the key or of its hash tag), so cluster clients
compute the same one. Groups 1 to G are bootstrapped with one range of slots each; group 0 has no
data.
"""

from binascii import crc_hqx
from collections.abc import Callable
from typing import Final, NamedTuple

SLOT_COUNT: Final = 16384

POSITION_BITS: Final = 34
"""A position inside one group: 10 bits of bucket, 24 bits of hash. `KeySpace.scan` returns it."""

CURSOR_BITS: Final = 53
"""Cursors stay below 2**53: clients in JavaScript keep them in a double."""

GROUPS_MAX: Final = 1 << (CURSOR_BITS - POSITION_BITS)
_BRACE: Final = 123
_CLOSING_BRACE: Final = 125
_SCANNED_BYTES_MAX: Final = 64
_crc: Final = crc_hqx
_POSITION_MASK: Final = (1 << POSITION_BITS) - 1


class SlotRange(NamedTuple):
    """The slots `first` to `last`, both included, and the group that owns them."""

    group: int
    first: int
    last: int


class CursorError(ValueError):
    """A client sent a cursor that no SCAN has returned."""


def slot_of(key: bytes) -> int:
    """Return the slot of a key: of the text in its first non-empty {braces}, else of all of it.

    >>> slot_of(b"foo"), slot_of(b"{user1000}.following") == slot_of(b"user1000")
    (12182, True)
    """
    tag = key
    if _BRACE in key:
        opening = _find(key, _BRACE, 0)
        closing = _find(key, _CLOSING_BRACE, opening + 1)
        if closing > opening + 1:
            tag = key[opening + 1 : closing]
    checksum: int = _crc(tag, 0)
    return checksum & (SLOT_COUNT - 1)


def slot_of_pattern(pattern: bytes) -> int | None:
    """Return the slot of all keys that match a pattern; None if they can differ.

    It does if a hash tag comes before the first star.

    >>> slot_of_pattern(b"{user1000}:*") == slot_of(b"user1000"), slot_of_pattern(b"user:*")
    (True, None)
    """
    prefix = pattern.partition(b"*")[0]
    opening = prefix.find(b"{")
    if opening < 0 or prefix.find(b"}", opening + 1) <= opening + 1:
        return None
    return slot_of(prefix)


def slot_ranges(groups: int) -> list[SlotRange]:
    """Assign slots to groups 1 to `groups`, in contiguous ranges of nearly equal size.

    Raises ValueError unless 1 <= groups <= SLOT_COUNT. The result is a function of the number
    alone: every node, at every start, deals them the same way.
    """
    if not 1 <= groups <= SLOT_COUNT:
        raise ValueError(f"the number of groups must be 1 to {SLOT_COUNT}, not {groups}")
    return [_slot_range(group, groups) for group in range(1, groups + 1)]


def _slot_range(group: int, groups: int) -> SlotRange:
    end = group * SLOT_COUNT // groups
    return SlotRange(group, (group - 1) * SLOT_COUNT // groups, end - 1)


def group_by_slot(groups: int) -> list[int]:
    """Return the table from slot to group that belongs to `slot_ranges(groups)`."""
    table: list[int] = []
    for group, first, last in slot_ranges(groups):
        table += [group] * (last - first + 1)
    return table


def owned_slots(group: int, groups: int) -> Callable[[int], bool] | None:
    """Return a predicate for the slots of one of `groups` groups; None if it owns all."""
    if groups == 1:
        return None
    _, first, last = _slot_range(group, groups)
    return lambda slot: first <= slot <= last


def encode_cursor(ordinal: int, position: int) -> int:
    """Join the number of a pass (see `front_end.scan_walks`) and a position into one cursor."""
    if not 0 <= ordinal < GROUPS_MAX:
        raise ValueError(f"a cursor has space for {GROUPS_MAX} groups, not for ordinal {ordinal}")
    if not 0 <= position <= _POSITION_MASK:
        raise ValueError(f"position {position} does not fit in {POSITION_BITS} bits")
    return (ordinal << POSITION_BITS) | position


def decode_cursor(cursor: bytes, groups: int) -> tuple[int, int]:
    """Split a client's cursor into (number of the pass, position).

    Raises CursorError unless it is the plain decimal form of a cursor for this many groups; the
    reply is then `-ERR invalid cursor`.
    """
    if not cursor.isdigit() or len(cursor) > len(str(1 << CURSOR_BITS)):
        raise CursorError("not a decimal number")
    ordinal, position = divmod(int(cursor), 1 << POSITION_BITS)
    if ordinal >= groups:
        raise CursorError(f"group {ordinal} of {groups}")
    return ordinal, position


def _find(key: bytes, byte: int, begin: int) -> int:
    """Return `key.find(byte, begin)`. Calling that costs as much as a compiled scan of a key."""
    end = min(len(key), begin + _SCANNED_BYTES_MAX)
    for at in range(begin, end):
        if key[at] == byte:
            return at
    return key.find(byte, end)
