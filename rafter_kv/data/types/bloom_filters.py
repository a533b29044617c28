"""The record of Bloom filters."""

from collections.abc import Iterator
from itertools import chain
from typing import Final

from rafter_core.features import BLOOM_LEVEL
from rafter_core.long_bytes import ChunkReader
from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.data.bloom_shape import parse_header
from rafter_kv.data.rdb.bloom_filters import read_filter, spans_of, write_filter
from rafter_kv.data.rdb.modules import BLOOM_TYPE
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import BloomData
from rafter_kv.data.types.data_type import CHUNK_BYTES, Command, DataType
from rafter_kv.data.values.bloom_filter import BLOOM_KIND, BloomFilter

_LOADED_BYTES: Final = 16 << 10
"""Of one BF.LOADCHUNK. Chunks without a set bit are not sent."""


def _whole(value: BloomFilter) -> BloomData:
    return BloomData(value.shape.header(), 0, value.bits.read(0, value.shape.size_bytes))


def _build(parts: Iterator[BloomData]) -> Incremental[BloomFilter]:
    value = BloomFilter()
    for part in parts:
        value.take_part([part.header, part.offset, part.bits])
        yield 1 + len(part.bits) // BYTES_PER_STEP
    return value


def _rebuild(key: bytes, parts: Iterator[BloomData]) -> Iterator[Command]:
    for part in parts:
        if not part.offset:
            yield [b"BF.LOADCHUNK", key, 1, part.header]
        for _, first, last in spans_of(part):
            for begin in range(first, last, _LOADED_BYTES):
                end = min(begin + _LOADED_BYTES, last)
                chunk = part.bits[begin - part.offset : end - part.offset]
                if chunk != bytes(len(chunk)):
                    yield [b"BF.LOADCHUNK", key, 1 + end, chunk]


def _content(parts: Iterator[BloomData], _at_ms: int) -> Iterator[object]:
    first = next(parts)
    yield first.header
    reader = ChunkReader(part.bits for part in chain([first], parts))
    yield from enumerate(iter(lambda: b"".join(reader.take(CHUNK_BYTES)), b""))


BLOOM: Final[DataType[BloomFilter, BloomData]] = DataType(
    name=BLOOM_TYPE, plural="Bloom filters", classes={BLOOM_KIND: BloomFilter}, level=BLOOM_LEVEL,
    group="bf", category="bloom", event_class="d",
    events=b"bloom.add bloom.loadchunk bloom.reserve",
    digest=lambda value: value.image_parts(),
    plain=BloomData,
    whole=_whole,
    parts=lambda value: (BloomData(*part) for part in value.image_parts()),
    build=_build,
    rdb_types=(ValueType.MODULE,),
    dump=lambda part: (ValueType.MODULE, write_filter(part)),
    load=read_filter,
    rebuild=_rebuild, length_command=b"BF.CARD",
    length=lambda part: 0 if part.offset else parse_header(part.header).count(),
    strings=lambda _: (),
    content=_content,
    may_be_empty=True,
)  # fmt: skip
