"""The values that all packages share: log entries, the hard state, and how their size is measured.

All of them are immutable tuples. An entry is created once, by the leader that proposes it. The log,
the storage and the messages share this object: nothing in the core copies a payload.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from operator import itemgetter
from typing import Final, NamedTuple

from rafter_core.slices import as_list

NO_NODE: Final = 0
"""The id that no node has: "no leader", "no vote"."""

NUMBER_MAX: Final = (1 << 63) - 1
"""Terms, indexes and node ids stay below this, so that each fits a signed 64-bit field on disk."""

_SHORT_NUMBERS: Final = 1 << 61
_OVERHEAD_BYTES_MAX: Final = 32
new_tuple: Final = tuple.__new__
"""Converts a tuple to a NamedTuple, for hot paths. The NamedTuple constructor is interpreted,
and several times slower."""

_payload_of: Final = itemgetter(3)
_kind_of: Final = itemgetter(2)


class EntryKind(IntEnum):
    """What an entry's payload means. The first three numbers are etcd's; all are stored on disk.

    STRIPPED stands in a witness's log where the payload was withheld.
    """

    NORMAL = 0
    CONFIG_CHANGE = 1
    CONFIG_CHANGE_V2 = 2
    STRIPPED = 3


class Entry(NamedTuple):
    """One entry of the log, identified by (term, index). A NORMAL one may be empty: a no-op."""

    term: int
    index: int  # type: ignore[assignment]  # shadows tuple.index on purpose
    kind: EntryKind
    payload: bytes


class HardState(NamedTuple):
    """What must be durable before a message depends on it. Only `commit` may lag behind on disk."""

    term: int = 0
    vote: int = NO_NODE
    commit: int = 0


def is_number(number: int) -> bool:
    """Return whether a term, an index or a node ID is in range."""
    # Compiled code compares slowly with a number of more than 62 bits.
    return number >= 0 and (number < _SHORT_NUMBERS or number <= NUMBER_MAX)


def entry_bytes(entry: Entry) -> int:
    """Return the bytes that an entry counts towards the limits of messages and Readys.

    This is its size in etcd's encoding, so that a limit means the same in both. Empty entries have
    a size too, so their number is limited.
    """
    term, index, kind, payload = entry
    size = 2 + _number_bytes(term) + _number_bytes(index)
    if kind:
        size += 2
    if payload:
        length = len(payload)
        size += 1 + _number_bytes(length) + length
    return size


def entries_bytes(entries: Sequence[Entry]) -> int:
    """Return the sum of `entry_bytes`; fast when the payloads are of similar size."""
    if len(entries) < 4:
        size = 0
        for entry in as_list(entries):
            size += entry_bytes(entry)
        return size
    first, last = entries[0], entries[-1]
    lengths = list(map(len, map(_payload_of, entries)))
    length_bytes = _number_bytes(min(lengths))
    index_bytes = _number_bytes(first.index)
    if (
        first.term != last.term
        or index_bytes != _number_bytes(last.index)
        or not lengths[0]
        or 0 in lengths
        or length_bytes != _number_bytes(max(lengths))
    ):
        return sum(map(entry_bytes, entries))
    kinds = sum(map(bool, map(_kind_of, entries)))
    each = 3 + _number_bytes(first.term) + index_bytes + length_bytes
    return each * len(entries) + 2 * kinds + sum(lengths)


def payloads_bytes(entries: Sequence[Entry]) -> int:
    """Return the bytes of all payloads, as windows and `uncommitted_bytes` count them."""
    if len(entries) == 1:
        return len(as_list(entries)[0].payload)
    return sum(map(len, map(_payload_of, entries))) if entries else 0


def limit_bytes(entries: list[Entry], bytes_max: int) -> list[Entry]:
    """Return the longest prefix within `bytes_max`, but at least one entry if there is any.

    Returns the argument itself when all of it fits. A LogStorage should use this too.
    """
    if len(entries) < 2:
        return entries
    # The usual case needs no exact sum.
    if payloads_bytes(entries) + _OVERHEAD_BYTES_MAX * len(entries) <= bytes_max:
        return entries
    total = 0
    for position, entry in enumerate(entries):
        total += entry_bytes(entry)
        if total > bytes_max and position > 0:
            return entries[:position]
    return entries


def _number_bytes(number: int) -> int:
    """Return the number of digits in base 128: the bytes of a varint."""
    return (number.bit_length() + 6) // 7 or 1
