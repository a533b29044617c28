"""Bloom filters as RedisBloom stores them: four numbers, then eight fields for each layer."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from functools import lru_cache
from typing import Any, Final

from rafter_core.long_bytes import ChunkReader
from rafter_kv.data.bloom_shape import (
    LAYERS_MAX,
    OLD_FORMAT,
    TOO_MANY_LAYERS,
    Layer,
    Shape,
    damaged,
    parse_header,
)
from rafter_kv.data.rdb.modules import (
    BLOOM_TYPE,
    Tag,
    UnreadEncodingError,
    module_fields,
    module_id,
    read_module_id,
)
from rafter_kv.data.rdb.primitives import StoredString, write_length
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.values import BloomData
from rafter_kv.results import CommandError

_ENCODING: Final = 4
_ID: Final = module_id(BLOOM_TYPE, _ENCODING)
_HEAD: Final[list[type]] = [int] * 4
_LAYER: Final[list[type]] = [int, float, int, float, int, int, StoredString, int]
_FIELDS_MAX: Final = len(_HEAD) + LAYERS_MAX * len(_LAYER)
_DOUBLE: Final = struct.Struct("<Bd")

_shape_of: Final = lru_cache(1)(parse_header)


def spans_of(part: BloomData) -> Iterator[tuple[Layer, int, int]]:
    """Yield the layers that a part has bytes of, with the range of those in the filter."""
    begin, end = part.offset, part.offset + len(part.bits)
    for layer in _shape_of(part.header).layers:
        if layer.begin < end and begin < layer.end:
            yield layer, max(begin, layer.begin), min(end, layer.end)


def _unsigned(*numbers: int) -> bytes:
    return b"".join([write_length(Tag.UNSIGNED) + write_length(number) for number in numbers])


def write_filter(part: BloomData) -> list[bytes]:
    """Return the chunks of a part. Those of all parts together are a value of the type MODULE."""
    shape, chunks = _shape_of(part.header), []
    if not part.offset:
        chunks += [_ID, _unsigned(shape.count(), len(shape.layers), shape.flags, shape.expansion)]
    for layer, begin, end in spans_of(part):
        if begin == layer.begin:
            chunks += [_unsigned(layer.capacity), _DOUBLE.pack(Tag.DOUBLE, layer.rate)]
            chunks += [_unsigned(layer.hashes), _DOUBLE.pack(Tag.DOUBLE, layer.per_item)]
            chunks += [_unsigned(layer.bits, 0), write_length(Tag.STRING)]
            chunks.append(write_length(layer.end - layer.begin))
        chunks.append(part.bits[begin - part.offset : end - part.offset])
        if end == layer.end:
            chunks.append(_unsigned(layer.count))
        if end == shape.size_bytes:
            chunks.append(write_length(Tag.END))
    return chunks


def read_layers(source: Source) -> tuple[Shape, list[StoredString]]:
    """Read a filter without copying or decompressing its bits.

    Raises RdbError. After UnreadEncodingError, `skip_module_data` passes over the rest.
    """
    _, encoding = read_module_id(source)
    try:
        found = _layers(encoding, module_fields(source, _FIELDS_MAX + 1))
    except CommandError as error:
        raise UnreadEncodingError(error.line.removeprefix("-ERR ")) from None
    source.take_byte()
    return found


def _layers(encoding: int, fields: list[Any]) -> tuple[Shape, list[StoredString]]:
    if encoding < _ENCODING:
        raise CommandError(OLD_FORMAT)
    if encoding > _ENCODING:
        raise CommandError(f"-ERR the Bloom filter has the unknown encoding {encoding}")
    if len(fields) > _FIELDS_MAX:
        raise CommandError(TOO_MANY_LAYERS)
    layers = len(fields) // len(_LAYER)
    if [*map(type, fields)] != _HEAD + layers * _LAYER or fields[1] != layers:
        raise damaged("it does not have the fields of its layers")
    shape, strings = Shape(fields[2], fields[3]), []
    for at in range(len(_HEAD), len(fields), len(_LAYER)):
        capacity, rate, hashes, per_item, bits, power, string, count = fields[at : at + len(_LAYER)]
        layer = Layer(shape.size_bytes, bits, count, rate, per_item, hashes, capacity)
        shape.append_loaded(layer, string.size_bytes, power)
        strings.append(string)
    shape.check_loaded(fields[0])
    return shape, strings


def read_filter(_kind: int, source: Source, part_bytes: int) -> Iterator[BloomData]:
    """Yield the parts of a filter. Raises as `read_layers` does."""
    shape, strings = read_layers(source)
    header = shape.header()
    reader = ChunkReader(chunk for string in strings for chunk in string.chunks())
    for offset in range(0, shape.size_bytes, part_bytes):
        yield BloomData(header, offset, b"".join(reader.take(part_bytes)))
