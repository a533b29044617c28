"""Measures a RESTORE payload without unpacking its elements."""

from contextlib import suppress
from typing import Final

from rafter_kv.rdb.errors import RdbError
from rafter_kv.rdb.payload import INFLATED_BYTES_MAX
from rafter_kv.rdb.primitives import read_count, read_length, read_string
from rafter_kv.rdb.source import Source
from rafter_kv.rdb.types import ValueType
from rafter_kv.rdb.value_reader import STREAMS
from rafter_kv.results import CommandError

NODE_BYTES_MAX: Final = 1 << 20
"""A packed node is unpacked in one step. Compression may add this much to one of many elements."""

_TOO_DENSE: Final = (
    "-ERR the payload has a compressed node with too many elements; "
    "dump it with rdbcompression off, or add the members in several commands"
)
_UNCOUNTED: Final = (ValueType.HASH_ZIPMAP, ValueType.SET_INTSET)
_QUICKLISTS: Final = (ValueType.QUICKLIST, ValueType.QUICKLIST_2)
_COUNT_OFFSETS: Final[dict[int, int]] = {
    kind: 8 if "ZIPLIST" in kind.name or kind == ValueType.QUICKLIST else 4
    for kind in ValueType
    if kind.name.endswith(("ZIPLIST", "LISTPACK")) or kind in _QUICKLISTS or kind in STREAMS
}
"""Where a node has its number of elements: all ones for 65,535 or more."""


def inflated_bytes(payload: bytes) -> int:
    """Return the size of a payload with its packed nodes decompressed, up to any damage.

    Raises CommandError for a node that would take too long to unpack.
    """
    size_bytes = len(payload)
    source = Source(payload, inflated_bytes_max=INFLATED_BYTES_MAX)
    with suppress(RdbError):  # RESTORE reports it
        kind = source.take_byte()
        at = _COUNT_OFFSETS.get(kind, 0)
        if not at and kind not in _UNCOUNTED:
            return size_bytes
        if kind == ValueType.EXPIRING_HASH_LISTPACK:
            source.take(8)  # the earliest deadline
        for _ in range(read_count(source) if kind in _QUICKLISTS or kind in STREAMS else 1):
            is_plain = kind == ValueType.QUICKLIST_2 and read_length(source) == 1
            if kind in STREAMS:
                read_string(source)
            begin = source.offset
            node = read_string(source)
            added = len(node) - (source.offset - begin)
            has_many = not is_plain and (not at or node[at : at + 2] == b"\xff\xff")
            if has_many and added > NODE_BYTES_MAX:
                raise CommandError(_TOO_DENSE)
            size_bytes += added
    return size_bytes
