"""Measures a RESTORE payload without decompressing its strings or unpacking its elements."""

from typing import Final

from rafter_core.slices import Work
from rafter_kv.data.rdb.bloom_filters import read_layers
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.modules import BLOOM_TYPE, module_type_of
from rafter_kv.data.rdb.payload import INFLATED_BYTES_MAX
from rafter_kv.data.rdb.primitives import read_count, read_double_text, read_length, read_string
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.types.registry import BY_RDB_TYPE
from rafter_kv.data.types.streams import STREAM
from rafter_kv.results import CommandError

NODE_BYTES_MAX: Final = 1 << 20
"""A packed node is unpacked in one step. Compression may add this much to one of many elements."""

_TOO_DENSE: Final = (
    "-ERR the payload has a compressed node with too many elements; "
    "dump it with rdbcompression off, or add the members in several commands"
)
_UNCOUNTED: Final = (ValueType.HASH_ZIPMAP, ValueType.SET_INTSET)
_STREAMS: Final = STREAM.rdb_types
_QUICKLISTS: Final = (ValueType.QUICKLIST, ValueType.QUICKLIST_2)
_COUNT_OFFSETS: Final[dict[int, int]] = {
    kind: 8 if "ZIPLIST" in kind.name or kind == ValueType.QUICKLIST else 4
    for kind in ValueType
    if kind.name.endswith(("ZIPLIST", "LISTPACK")) or kind in _QUICKLISTS or kind in _STREAMS
}
"""Where a node has its number of elements: all ones for 65,535 or more."""
_MEMBER_LAYOUTS: Final[dict[int, str]] = {
    ValueType.STRING: "s",
    ValueType.LIST: "s",
    ValueType.SET: "s",
    ValueType.HASH: "ss",
    ValueType.SORTED_SET: "st",
    ValueType.SORTED_SET_2: "s8",
    ValueType.VALKEY_EXPIRING_HASH: "ss8",
    ValueType.EXPIRING_HASH: "lss",
}
"""For the kinds without nodes: s is a string, l a length, t a double as text, 8 as many bytes."""

_COMPRESSED: Final = 0xC3
_LZF_GROWTH_MAX: Final = 88
_HEAD_BYTES: Final = 10
_ITEM_BYTES_MAX: Final = 200
"""The most memory that a string or number of a member takes, besides twice its text."""
_VALUE_OVERHEAD_BYTES: Final = 2000
_GROUP_GROWTH_MAX: Final = 320
"""The most memory that a byte of a stream's groups and consumers turns into."""
_NUMBER_GROWTH_MAX: Final = 5
"""In a JSON document, 1e15 becomes 1000000000000000.0."""
_ENTRY_ITEMS_MIN: Final = 5
_BYTES_PER_STEP: Final = 256


def is_filter(payload: bytes) -> bool:
    """Return whether a payload claims to be a Bloom filter."""
    return payload.startswith(b"\x07") and module_type_of(payload) == BLOOM_TYPE


class Inflation:
    """What is known about the size of a payload's value, up to any damage."""

    def __init__(self, payload: bytes) -> None:
        self._payload = payload
        self._source = Source(payload, inflated_bytes_max=INFLATED_BYTES_MAX)
        self._last_compressed = -1 if is_filter(payload) else payload.rfind(_COMPRESSED)
        self.size_bytes = len(payload)
        """The size of the payload, with the strings seen so far decompressed."""
        self._overhead_bytes = _VALUE_OVERHEAD_BYTES

    @property
    def memory_bytes_max(self) -> int:
        """An upper bound of the value's memory, at any point of `measure` after its first step."""
        has_unseen = self._source.offset <= self._last_compressed
        unseen_bytes = len(self._payload) - self._source.offset if has_unseen else 0
        inflated = min(_LZF_GROWTH_MAX * unseen_bytes, INFLATED_BYTES_MAX)
        return 2 * (self.size_bytes + inflated) + self._overhead_bytes

    def measure(self) -> Work:
        """Read the payload. Raises CommandError for a node that would take too long to unpack."""
        source = self._source
        try:
            kind = source.take_byte()
            if kind in (ValueType.EXPIRING_HASH, ValueType.EXPIRING_HASH_LISTPACK):
                source.take(8)  # the earliest deadline
            layout = _MEMBER_LAYOUTS.get(kind)
            if layout is not None:
                count = 1 if kind == ValueType.STRING else read_count(source)
                self._overhead_bytes += _ITEM_BYTES_MAX * len(layout) * count
                while count and source.offset <= self._last_compressed:
                    self._skip_member(layout)
                    count -= 1
                    yield len(layout)
            elif kind in _COUNT_OFFSETS or kind in _UNCOUNTED:
                has_nodes = kind in _QUICKLISTS or kind in _STREAMS
                for _ in range(read_count(source) if has_nodes else 1):
                    self._skip_node(kind)
                if kind in _STREAMS:
                    self._overhead_bytes += _GROUP_GROWTH_MAX * (len(self._payload) - source.offset)
            elif kind == ValueType.MODULE:
                self._skip_module_value()
            elif kind in BY_RDB_TYPE:  # without a layout here, assume the worst
                self._overhead_bytes += _ITEM_BYTES_MAX * len(self._payload)
                return
        except RdbError:
            pass  # RESTORE reports it
        self._last_compressed = -1

    def _skip_module_value(self) -> None:
        if is_filter(self._payload):
            shape, _ = read_layers(self._source)
            self.size_bytes = max(self.size_bytes, shape.size_bytes)
            self._overhead_bytes += _ITEM_BYTES_MAX * len(shape.layers)
        else:
            self._skip_member("lls")  # an ID, a tag and the text of a document
            self._overhead_bytes += _NUMBER_GROWTH_MAX * self.size_bytes

    def _skip_member(self, layout: str) -> None:
        for part in layout:
            if part == "s":
                self._skip_string(0)
            elif part == "l":
                read_length(self._source)
            elif part == "t":
                read_double_text(self._source)
            else:
                self._source.take(8)

    def _skip_node(self, kind: int) -> None:
        is_plain = kind == ValueType.QUICKLIST_2 and read_length(self._source) == 1
        if kind in _STREAMS:
            self._skip_string(0)
        before_bytes, at = self.size_bytes, _COUNT_OFFSETS.get(kind, 0)
        length, head = self._skip_string(0 if is_plain else _HEAD_BYTES)
        count = 1 if is_plain else int.from_bytes(head[at : at + 2], "little") if at else 0xFFFF
        if count == 0xFFFF:
            if self.size_bytes - before_bytes > NODE_BYTES_MAX:
                raise CommandError(_TOO_DENSE)
            count = length // 2
        self._overhead_bytes += _ITEM_BYTES_MAX * count
        if kind in _STREAMS:  # each entry may repeat the field names of the first
            self._overhead_bytes += length * (count // _ENTRY_ITEMS_MIN)

    def _skip_string(self, head_bytes: int) -> tuple[int, bytes]:
        """Return the length of the next string, and at least its first bytes."""
        source = self._source
        begin = source.offset
        if begin > self._last_compressed or self._payload[begin] != _COMPRESSED:
            text = read_string(source)
            return len(text), text
        source.take_byte()
        compressed_bytes, length = read_length(source), read_length(source)
        source.inflate(length)
        data = source.take(compressed_bytes)
        if length > _LZF_GROWTH_MAX * compressed_bytes:
            raise RdbError("compressed data are too short")
        self.size_bytes += length - (source.offset - begin)
        return length, _decompressed_head(data, head_bytes)


def glance_at(payload: bytes) -> Inflation:
    """Measure all nodes of a payload, or as many members as its length pays for, in one step."""
    inflation, steps_left = Inflation(payload), 16 + len(payload) // _BYTES_PER_STEP
    for steps in inflation.measure():
        steps_left -= steps
        if steps_left < 0:
            break
    return inflation


def inflated_bytes(payload: bytes) -> int:
    """Return the size of a payload with the strings decompressed that `glance_at` sees.

    Raises CommandError for a node that would take too long to unpack.
    """
    may_inflate = is_filter(payload) or _COMPRESSED in payload
    return glance_at(payload).size_bytes if may_inflate else len(payload)


def _decompressed_head(data: bytes, size: int) -> bytes:
    """Return at least the first `size` bytes that LZF data stand for, if there are so many."""
    head, at = bytearray(), 0
    try:
        while len(head) < size and at < len(data):
            control = data[at]
            if control < 32:
                head += data[at + 1 : at + 2 + control]
                at += 2 + control
                continue
            length = control >> 5
            if length == 7:
                at += 1
                length += data[at]
            distance = (((control & 31) << 8) | data[at + 1]) + 1
            at += 2
            for _ in range(min(length + 2, size)):
                head.append(head[-distance])
    except IndexError:
        raise RdbError("compressed data are damaged") from None
    return bytes(head)
