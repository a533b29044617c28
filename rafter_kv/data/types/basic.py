"""The records of strings, lists, sets, hashes and sorted sets."""

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any, Final

from librt.strings import BytesWriter, write_f64_le

from rafter_core.features import COLLECTIONS_LEVEL
from rafter_core.long_bytes import views_of
from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.rdb import members as rdb
from rafter_kv.data.rdb.expiring_hashes import EXPIRING_HASHES, redis_fields, redis_head
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData
from rafter_kv.data.types.data_type import (
    CHUNK_BYTES,
    EXPIRING_HASH,
    STRING_KIND,
    Command,
    DataType,
    adding,
)
from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.expiring_hash import DEADLINE_MAX, ExpiringHash, as_expiring
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.long_string import BLOCK_BYTES, LongString
from rafter_kv.data.values.packed_array import OF_LIST, OF_SCORES, OF_TABLE
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet


def _table_items(value: Collection) -> Iterator[Any]:
    """Return the items of a table's snapshot data, without the number of buckets."""
    items = chain.from_iterable(value.image_parts())
    next(items)
    return items


# Strings ------------------------------------------------------------------------------------------


def _blocks(text: bytes | LongString) -> Iterator[bytes]:
    if isinstance(text, LongString):
        yield from text.blocks()
    else:
        for at in range(0, len(text) or 1, BLOCK_BYTES):
            yield text[at : at + BLOCK_BYTES]


def _build_string(parts: Iterator[bytes]) -> Incremental[bytes]:
    yield 0
    return b"".join(parts)  # one part is not copied


def _rebuild_string(key: bytes, parts: Iterator[bytes]) -> Iterator[Command]:
    for part in parts:
        for at in range(0, len(part) or 1, CHUNK_BYTES):
            yield [b"APPEND", key, part[at : at + CHUNK_BYTES]]


STRING: Final[DataType[bytes | LongString, bytes]] = DataType(
    name="string", plural="strings", classes={STRING_KIND: bytes}, level=0, may_be_empty=True,
    group="string", category="string", event_class="$",
    events=b"append incrby incrbyfloat pfadd set setbit setrange",
    digest=lambda text: views_of(text) if isinstance(text, bytes) else text.blocks(),  # in order
    plain=bytes,
    whole=lambda text: text if isinstance(text, bytes) else text.whole(),
    parts=_blocks,
    build=_build_string,
    rdb_types=(ValueType.STRING,),
    dump=lambda text: (ValueType.STRING, [write_length(len(text)), text]),
    load=rdb.read_text,
    rebuild=_rebuild_string, length_command=b"STRLEN", length=len,
    strings=lambda text: [text],
    content=lambda parts, _: [b"".join(parts)],
)  # fmt: skip


# Lists --------------------------------------------------------------------------------------------


def _build_list(parts: Iterator[ListData]) -> Incremental[ListValue]:
    value = ListValue()
    for part in parts:
        for element in part.elements:
            value.push(element, at_left=False)
        yield STEPS_PER_SLICE
    return value


def _rebuild_list(key: bytes, parts: Iterator[ListData]) -> Iterator[Command]:
    for part in parts:
        yield from adding(b"RPUSH", key, part.elements)


def _elements(part: ListData) -> list[bytes]:
    return part.elements


LIST: Final[DataType[ListValue, ListData]] = DataType(
    name="list", plural="lists", classes={2: ListValue}, level=COLLECTIONS_LEVEL,
    group="list", category="list", event_class="l", dense_form=OF_LIST,
    events=b"linsert lpop lpush lrem lset ltrim rpop rpush sortstore",
    digest=lambda value: enumerate(chain.from_iterable(value.image_parts())),
    plain=ListData,
    whole=lambda value: ListData(value.range(0, len(value))),
    parts=lambda value: map(ListData, pages_of(value.between(0, len(value)))),
    build=_build_list,
    rdb_types=(ValueType.LIST, ValueType.LIST_ZIPLIST, ValueType.QUICKLIST, ValueType.QUICKLIST_2),
    dump=lambda part: (ValueType.LIST, rdb.write_strings(len(part.elements), part.elements)),
    load=rdb.read_list,
    rebuild=_rebuild_list, length_command=b"LLEN", length=lambda part: len(part.elements),
    strings=_elements,
    content=lambda parts, _: enumerate(chain.from_iterable(map(_elements, parts))),
)  # fmt: skip


# Sets ---------------------------------------------------------------------------------------------


def _build_set(parts: Iterator[SetData]) -> Incremental[SetValue]:
    value = SetValue()
    for part in parts:
        for member in part.members:
            value.add(member)
        yield STEPS_PER_SLICE
    return value


def _rebuild_set(key: bytes, parts: Iterator[SetData]) -> Iterator[Command]:
    for part in parts:
        yield from adding(b"SADD", key, part.members)


def _members(part: SetData) -> list[bytes]:
    return part.members


SET: Final[DataType[SetValue, SetData]] = DataType(
    name="set", plural="sets", classes={3: SetValue}, level=COLLECTIONS_LEVEL,
    group="set", category="set", event_class="s", dense_form=OF_TABLE,
    events=b"sadd sdiffstore sinterstore spop srem sunionstore",
    digest=_table_items,
    plain=SetData,
    whole=lambda value: SetData(list(value.table.members())),
    parts=lambda value: map(SetData, pages_of(value.table.members())),
    build=_build_set,
    rdb_types=(ValueType.SET, ValueType.SET_INTSET, ValueType.SET_LISTPACK),
    dump=lambda part: (ValueType.SET, rdb.write_strings(len(part.members), part.members)),
    load=rdb.read_set,
    rebuild=_rebuild_set, length_command=b"SCARD", length=lambda part: len(part.members),
    strings=_members,
    content=lambda parts, _: chain.from_iterable(map(_members, parts)),
)  # fmt: skip


# Hashes -------------------------------------------------------------------------------------------


def _digest_hash(value: HashValue) -> Iterator[object]:
    items = _table_items(value)
    for field in items:
        text = next(items)
        deadline_ms = next(items) if isinstance(value, ExpiringHash) else 0
        yield (field, text, deadline_ms) if deadline_ms else (field, text)


def _plain_hash(value: HashValue, pairs: Iterable[tuple[bytes, bytes]]) -> HashData:
    fields = dict(pairs)
    if not isinstance(value, ExpiringHash):
        return HashData(fields)
    deadlines = {field: value.deadline_ms(field) for field in fields}
    return HashData(fields, {field: ms for field, ms in deadlines.items() if ms})


def in_range(deadline_ms: int) -> int:
    """Return the nearest deadline that a field can have."""
    return min(max(1, deadline_ms), DEADLINE_MAX)


def _build_hash(parts: Iterator[HashData]) -> Incremental[HashValue]:
    value = HashValue()
    for part in parts:
        for field, text in part.fields.items():
            value.put(field, text)
        for field, deadline_ms in part.deadlines.items():
            value = expiring = as_expiring(value)
            expiring.set_deadline(field, in_range(deadline_ms))
        yield STEPS_PER_SLICE
    return value


def _fields_and_values(part: HashData) -> list[bytes]:
    return [text for pair in part.fields.items() for text in pair]


def _dump_hash(part: HashData) -> tuple[int, list[bytes]]:
    if not part.deadlines:
        return ValueType.HASH, rdb.write_strings(len(part.fields), _fields_and_values(part))
    earliest_ms = min(part.deadlines.values())
    head = redis_head(len(part.fields), earliest_ms)
    return ValueType.EXPIRING_HASH, [head, redis_fields(part, earliest_ms)]


def _rebuild_hash(key: bytes, parts: Iterator[HashData]) -> Iterator[Command]:
    for part in parts:
        yield from adding(b"HSET", key, _fields_and_values(part), 2)
        for field, deadline_ms in part.deadlines.items():
            yield [b"HPEXPIREAT", key, deadline_ms, b"FIELDS", 1, field]


def _hash_content(parts: Iterator[HashData], at_ms: int) -> Iterator[object]:
    for part in parts:
        for field, text in part.fields.items():
            deadline_ms = part.deadlines.get(field)
            if deadline_ms is None or deadline_ms > at_ms:
                yield field, text, deadline_ms


HASH: Final[DataType[HashValue, HashData]] = DataType(
    name="hash", plural="hashes", classes={1: HashValue, EXPIRING_HASH: ExpiringHash},
    level=COLLECTIONS_LEVEL, group="hash", category="hash", event_class="h", dense_form=OF_TABLE,
    events=b"hdel hexpire hexpired hincrby hincrbyfloat hpersist hset",
    digest=_digest_hash,
    plain=HashData,
    whole=lambda value: _plain_hash(value, value.table.items()),
    parts=lambda value: map(partial(_plain_hash, value), pages_of(value.table.items())),
    build=_build_hash,
    rdb_types=(ValueType.HASH, ValueType.HASH_ZIPMAP, ValueType.HASH_ZIPLIST,
               ValueType.HASH_LISTPACK, *EXPIRING_HASHES),
    dump=_dump_hash,
    load=rdb.read_hash,
    rebuild=_rebuild_hash, length_command=b"HLEN", length=lambda part: len(part.fields),
    strings=_fields_and_values,
    content=_hash_content,
)  # fmt: skip


# Sorted sets --------------------------------------------------------------------------------------


def _digest_sorted_set(value: SortedSet) -> Iterator[object]:
    items = _table_items(value)
    for member in items:
        yield member, next(items) + 0.0  # -0 depends on the encoding


def build_sorted_set(
    parts: Iterator[SortedSetData], is_converted: bool = False
) -> Incremental[SortedSet]:
    """See `DataType.build`. With `is_converted` the set is not compact."""
    value = SortedSet()
    for part in parts:
        for member, score in part.scores.items():
            value.table.put(member, score)
        yield STEPS_PER_SLICE
    value.is_compact = not is_converted
    yield from value.adopt(value.table)
    value.settle_zeros()
    return value


def _dump_sorted_set(part: SortedSetData) -> tuple[int, list[bytes]]:
    entries = BytesWriter()
    for member, score in part.scores.items():
        entries.write(write_length(len(member)))
        entries.write(member)
        write_f64_le(entries, score)
    return ValueType.SORTED_SET_2, [write_length(len(part.scores)), entries.getvalue()]


def _rebuild_sorted_set(key: bytes, parts: Iterator[SortedSetData]) -> Iterator[Command]:
    for part in parts:
        words: list[bytes | str] = []
        for member, score in part.scores.items():
            words += (repr(score), member)
        yield from adding(b"ZADD", key, words, 2)


def _sorted_set_content(parts: Iterator[SortedSetData], _at_ms: int) -> Iterator[object]:
    for part in parts:
        for member, score in part.scores.items():
            yield member, score + 0.0  # -0 depends on the encoding


SORTED_SET: Final[DataType[SortedSet, SortedSetData]] = DataType(
    name="zset", plural="sorted sets", classes={4: SortedSet}, level=COLLECTIONS_LEVEL,
    group="sorted-set", category="sortedset", event_class="z", dense_form=OF_SCORES,
    events=b"""georadiusstore geosearchstore zadd zdiffstore zincr zinterstore zpopmax zpopmin
        zrangestore zrem zremrangebylex zremrangebyrank zremrangebyscore zunionstore""",
    digest=_digest_sorted_set,
    plain=SortedSetData,
    whole=lambda value: SortedSetData(dict(value.table.items())),
    parts=lambda value: map(SortedSetData, map(dict, pages_of(value.table.items()))),
    build=build_sorted_set,
    rdb_types=(ValueType.SORTED_SET, ValueType.SORTED_SET_2, ValueType.SORTED_SET_ZIPLIST,
               ValueType.SORTED_SET_LISTPACK),
    dump=_dump_sorted_set,
    load=rdb.read_sorted_set,
    rebuild=_rebuild_sorted_set, length_command=b"ZCARD", length=lambda part: len(part.scores),
    strings=lambda part: part.scores,
    content=_sorted_set_content,
)  # fmt: skip
