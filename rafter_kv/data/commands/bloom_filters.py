"""The commands of Bloom filters, with the replies of RedisBloom."""

from __future__ import annotations

from typing import Final

from rafter_core.features import BLOOM_LEVEL
from rafter_core.long_bytes import STRING_CHUNK_BYTES, Assembly
from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import BYTES_PER_STEP, COMPARED_PER_STEP, COPIES
from rafter_kv.data.algorithms.doubles import parse_double
from rafter_kv.data.bloom_shape import SCALING, Shape, new_shape, parse_header
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import parse_integer, require_integer
from rafter_kv.data.commands.bloom_growth import FilterGrowth
from rafter_kv.data.commands.declare import GROW, GROW_FAST, READ, READ_FAST, data_commands
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.bloom_filter import BloomFilter
from rafter_kv.data.values.collection import Value
from rafter_kv.results import (
    EITHER,
    MAP,
    OK,
    SYNTAX_ERROR,
    WRONG_TYPE,
    Arguments,
    CommandError,
    PagedArray,
    Result,
)

_RATE_MAX: Final = 0.25
_CAPACITY_MAX: Final = 1 << 30
_EXPANSION_MAX: Final = 32768
_OPTION_WORDS_MAX: Final = 64
_DUMPED_BYTES_MAX: Final = 16 << 20

_NOT_FOUND: Final = "-ERR not found"
_EXISTS: Final = "-ERR item exists"
_BAD_CHUNK: Final = (
    "-ERR the chunk does not lie within a layer of the filter; "
    "pass each chunk with the iterator that BF.SCANDUMP returned with it"
)
_FIELDS: Final = (b"CAPACITY", b"SIZE", b"FILTERS", b"ITEMS", b"EXPANSION")

_PER_ITEM: Final = "O(K) for each item, where K is the number of hash functions and layers."
_PER_CHUNK: Final = "O(N) where N is the length of the chunk."

command: Final = data_commands(group="bf", level=BLOOM_LEVEL)


class _Options:
    """The sizes of a new filter, and the other options of BF.INSERT."""

    def __init__(self) -> None:
        self.rate = 0.01
        self.capacity = 100
        self.expansion = 2
        self.is_scaling = True
        self.may_create = True
        self.first_item = 2

    def shape(self) -> Shape:
        is_scaling = self.is_scaling and self.expansion > 0
        return new_shape(self.rate, self.capacity, self.expansion, is_scaling)


_DEFAULTS: Final = _Options()


def _rate(text: bytes) -> float:
    rate = parse_double(text)
    if rate is None or not 0 < rate < 1:
        raise CommandError("-ERR error rate must be a number between 0 and 1, exclusive")
    return min(rate, _RATE_MAX)


def _number(text: bytes, name: str, lowest: int, highest: int) -> int:
    number = parse_integer(text)
    if number is None or not lowest <= number <= highest:
        raise CommandError(f"-ERR {name} must be an integer in the range [{lowest}, {highest}]")
    return number


def _reserved_shape(arguments: Arguments) -> Shape:
    if len(arguments) > 7:
        raise CommandError(SYNTAX_ERROR)
    options, expands = _Options(), False
    options.rate = _rate(arguments[2])
    options.capacity = _number(arguments[3], "capacity", 1, _CAPACITY_MAX)
    words = iter(arguments[4:])
    for word in words:
        if word.upper() == b"NONSCALING":
            options.is_scaling = False
        elif word.upper() == b"EXPANSION":
            options.expansion = _number(next(words, b""), "expansion", 0, _EXPANSION_MAX)
            expands = options.expansion > 0
        else:
            raise CommandError(SYNTAX_ERROR)
    if expands and not options.is_scaling:
        raise CommandError("-ERR nonscaling filters cannot expand")
    return options.shape()


def _insert_options(arguments: Arguments) -> _Options:
    options, at = _Options(), 2
    while at < min(len(arguments) - 1, _OPTION_WORDS_MAX):
        word, following = arguments[at].upper(), arguments[at + 1]
        at += 2 if word in (b"CAPACITY", b"ERROR", b"EXPANSION") else 1
        if word == b"ITEMS":
            options.first_item = at
            return options
        if word == b"CAPACITY":
            options.capacity = _number(following, "capacity", 1, _CAPACITY_MAX)
        elif word == b"ERROR":
            options.rate = _rate(following)
        elif word == b"EXPANSION":
            options.expansion = _number(following, "expansion", 0, _EXPANSION_MAX)
        elif word == b"NOCREATE":
            options.may_create = False
        elif word == b"NONSCALING":
            options.is_scaling = False
        else:
            break
    raise CommandError(SYNTAX_ERROR)


def _inserted_shape(arguments: Arguments) -> Shape | None:
    options = _insert_options(arguments)
    return options.shape() if options.may_create and options.first_item > 3 else None


def _loaded_shape(arguments: Arguments) -> Shape | None:
    return parse_header(arguments[3]) if arguments[2] == b"1" else None


def _filter(value: Value | None) -> BloomFilter | None:
    if value is None or isinstance(value, BloomFilter):
        return value
    raise CommandError(WRONG_TYPE)


def _existing(value: Value | None) -> BloomFilter:
    found = _filter(value)
    if found is None:
        raise CommandError(_NOT_FOUND)
    return found


def _create(keyspace: KeySpace, key: bytes, shape: Shape, event: bytes, now_ms: int) -> Result:
    if _filter(keyspace.take(key, now_ms)) is not None:
        return _EXISTS
    keyspace.changed(key, BloomFilter(shape), event)
    return OK


def _answers(
    value: BloomFilter | None, arguments: Arguments, first: int, adds: bool
) -> Incremental[Result]:
    """Add or look up items. An error becomes the last element of the reply."""
    reply, cost = PagedArray(), 0
    for at in range(first, len(arguments)):
        item, before = arguments[at], COPIES.cost
        try:
            reply.append(value is not None and (value.add(item) if adds else value.has(item)))
        except CommandError as error:
            reply.append(error.line)
            break
        cost += 1 + COPIES.cost - before + len(item) // COMPARED_PER_STEP
        if cost >= STEPS_PER_SLICE:
            yield cost
            cost = 0
    return reply.result()


@command(b"BF.RESERVE", -4, GROW_FAST, "8.0.0", "Creates an empty Bloom filter.",
         growth=FilterGrowth(False, _reserved_shape))  # fmt: skip
def reserve(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BF.RESERVE key error_rate capacity [EXPANSION expansion] [NONSCALING]."""
    return _create(keyspace, arguments[1], _reserved_shape(arguments), b"bloom.reserve", now_ms)


@command(b"BF.ADD", 3, GROW_FAST, "8.0.0", "Adds an item to a Bloom filter.", _PER_ITEM,
         growth=FilterGrowth(True))  # fmt: skip
def add(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BF.ADD key item."""
    key = arguments[1]
    value = _filter(keyspace.take(key, now_ms))
    if value is None:
        value = BloomFilter(_DEFAULTS.shape())
    is_new = value.add(arguments[2])
    if is_new:
        keyspace.changed(key, value, b"bloom.add")
    return is_new


@command(b"BF.MADD", -3, GROW, "8.0.0", "Adds items to a Bloom filter.", _PER_ITEM,
         growth=FilterGrowth(True))  # fmt: skip
@command(b"BF.INSERT", -4, GROW, "8.0.0",
         "Adds items to a Bloom filter, which it can create with given sizes.", _PER_ITEM,
         growth=FilterGrowth(True, _inserted_shape))  # fmt: skip
@incremental
def insert(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """BF.MADD key item [item ...], and BF.INSERT key [option ...] ITEMS item [item ...]."""
    options = _DEFAULTS if arguments[0] == b"BF.MADD" else _insert_options(arguments)
    stored = keyspace.take(arguments[1], now_ms)
    is_new = stored is None and options.may_create
    value = BloomFilter(options.shape()) if is_new else _existing(stored)
    count = len(value)
    reply = yield from _answers(value, arguments, options.first_item, True)
    if len(value) > count:
        keyspace.changed(arguments[1], value, b"bloom.add")
    return reply


@command(b"BF.EXISTS", 3, READ_FAST, "8.0.0", "Checks whether a Bloom filter may have an item.",
         _PER_ITEM, traits=Trait.PLAIN_READ)  # fmt: skip
def exists(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BF.EXISTS key item. As in Redis, a key of another type has no items."""
    value = keyspace.read(arguments[1], now_ms)
    return isinstance(value, BloomFilter) and value.has(arguments[2])


@command(b"BF.MEXISTS", -3, READ_FAST, "8.0.0", "Checks which items a Bloom filter may have.",
         _PER_ITEM, traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def mexists(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """BF.MEXISTS key item [item ...]."""
    value = keyspace.read(arguments[1], now_ms)
    return _answers(value if isinstance(value, BloomFilter) else None, arguments, 2, False)


@command(b"BF.CARD", 2, READ_FAST, "8.0.0", "Returns the number of items in a Bloom filter.",
         traits=Trait.PLAIN_READ)  # fmt: skip
def card(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BF.CARD key."""
    value = _filter(keyspace.read(arguments[1], now_ms))
    return 0 if value is None else len(value)


@command(b"BF.INFO", -2, READ_FAST, "8.0.0", "Returns the sizes of a Bloom filter.",
         traits=Trait.PLAIN_READ)  # fmt: skip
def info(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BF.INFO key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]."""
    value = _existing(keyspace.read(arguments[1], now_ms))
    shape = value.shape
    pairs: list[Result] = [
        "+Capacity", sum([layer.capacity for layer in shape.layers]),
        "+Size", value.size_bytes,
        "+Number of filters", len(shape.layers),
        "+Number of items inserted", len(value),
        "+Expansion rate", shape.expansion if shape.flags == SCALING else None,
    ]  # fmt: skip
    if len(arguments) == 2:
        return [MAP, *pairs]
    if len(arguments) > 3 or arguments[2].upper() not in _FIELDS:
        return "-ERR BF.INFO takes one of CAPACITY, SIZE, FILTERS, ITEMS and EXPANSION"
    at = 2 * _FIELDS.index(arguments[2].upper())
    return [EITHER, [pairs[at + 1]], [MAP, pairs[at], pairs[at + 1]]]


@command(b"BF.SCANDUMP", 3, READ, "8.0.0", "Returns the next chunk of a Bloom filter.", _PER_CHUNK)
@incremental
def scandump(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """BF.SCANDUMP key iterator. That is 0 for the header, and then 1 more than an offset."""
    value = _existing(keyspace.read(arguments[1], now_ms))
    begin = require_integer(arguments[2]) - 1
    if begin == -1:
        return [1, value.shape.header()]
    layer = value.shape.layer_at(begin)
    if layer is None:
        return [0, b""]
    end = min(layer.end, begin + _DUMPED_BYTES_MAX)
    chunk = Assembly(end - begin)
    for at in range(begin, end, STRING_CHUNK_BYTES):
        yield from chunk.adding(value.bits.read(at, min(at + STRING_CHUNK_BYTES, end)))
    return [1 + end, chunk.whole()]


@command(b"BF.LOADCHUNK", 4, GROW, "8.0.0", "Restores a chunk that BF.SCANDUMP has returned.",
         _PER_CHUNK, growth=FilterGrowth(False, _loaded_shape))  # fmt: skip
@incremental
def loadchunk(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """BF.LOADCHUNK key iterator data. The iterator marks the end of the chunk."""
    key, end, data = arguments[1], require_integer(arguments[2]) - 1, arguments[3]
    shape = _loaded_shape(arguments)
    if shape is not None:
        return _create(keyspace, key, shape, b"bloom.loadchunk", now_ms)
    value, begin = _existing(keyspace.take(key, now_ms)), end - len(data)
    layer = value.shape.layer_at(begin)
    if layer is None or end > layer.end:
        return _BAD_CHUNK
    for at in range(0, len(data), STRING_CHUNK_BYTES):
        chunk = data[at : at + STRING_CHUNK_BYTES]
        value.bits.write(begin + at, chunk)
        yield 1 + len(chunk) // BYTES_PER_STEP
    keyspace.changed(key, value, b"bloom.loadchunk")
    return OK
