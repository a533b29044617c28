"""Strings as arrays of bits. Bit 0 is the highest of the first byte."""

from collections.abc import Callable, Iterator
from typing import Any, Final, TypeAlias
from zlib import adler32

from rafter_core.features import BIT_OPERATORS_LEVEL
from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import GROW, PER_BYTE, READ, READ_FAST, data_commands
from rafter_kv.data.commands.limit_errors import with_string_limit
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.commands.long_replies import part_of
from rafter_kv.data.growth_rules import Lengthens, Part, Stores
from rafter_kv.data.state.databases import entry_level
from rafter_kv.data.state.keyspace import KeySpace, Text
from rafter_kv.data.state.string_limit import (
    BAD_BIT_OFFSET,
    STRING_BYTES_MAX,
    existing_limit,
    write_limit,
)
from rafter_kv.data.values.kernels import KERNELS
from rafter_kv.data.values.long_string import BLOCK_BYTES
from rafter_kv.results import (
    NOT_AN_INTEGER,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    Result,
)

_STEP_BYTES: Final = 8192
"""Bytes converted to one integer at a time; more would not be faster."""
_KERNEL_BYTES_MIN: Final = 4 << 10
"""For less, calling numpy costs more than it saves."""
_SPAN_BYTES: Final = 128 << 10
"""BITCOUNT and BITOP read about this much between two yields."""
_ZEROS: Final = bytes(_STEP_BYTES)
_ZERO_BLOCK: Final = bytes(BLOCK_BYTES)
_BIT_COUNTS: Final = bytes([byte.bit_count() for byte in range(256)])
_adler32: Final = adler32
_SUMMED_BYTES: Final = 4096
"""The low half of Adler-32 is the byte sum modulo 65,521, which this many bit counts cannot
reach. Up to 5 KiB, zlib also keeps the interpreter lock."""
_ALL_ONES: Final = int.from_bytes(b"\xff" * _STEP_BYTES, "big")
_NEWER_OPERATORS: Final = (b"DIFF", b"DIFF1", b"ANDOR", b"ONE")

_Span: TypeAlias = bytes | memoryview

command: Final = data_commands(group="bitmap")


def parse_bit_offset(text: bytes, bytes_max: int, width: int = 0) -> int:
    """Return an offset in bits; with a width, `#n` is the offset of the n-th field of that width.

    Raises CommandError if it is invalid or beyond a string of `bytes_max`.
    """
    is_counted = width > 0 and len(text) > 0 and text[0] == ord("#")
    offset = parse_integer(text[1:] if is_counted else text)
    if offset is not None and is_counted:
        offset *= width
    if offset is None or not 0 <= offset < 8 * bytes_max:
        raise CommandError(BAD_BIT_OFFSET)
    return offset


def _length_with_bit(arguments: Arguments) -> int:
    return (parse_integer(arguments[2]) or 0) // 8 + 1


@command(b"SETBIT", 4, GROW, "2.2.0", "Sets or clears a bit and returns its previous value.",
         growth=Lengthens(_length_with_bit))  # fmt: skip
def setbit(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SETBIT key offset value. Copies no more than a block of a long string."""
    key = arguments[1]
    offset = parse_bit_offset(arguments[2], STRING_BYTES_MAX)
    if offset >= 8 * write_limit(keyspace):
        return with_string_limit(keyspace, BAD_BIT_OFFSET, offset // 8 + 1)
    if arguments[3] not in (b"0", b"1"):
        return "-ERR bit is not an integer or out of range"
    value = keyspace.take_text(key, now_ms)
    at, mask = offset >> 3, 0x80 >> (offset & 7)
    old = (part_of(value or b"", at, at + 1) or b"\0")[0]
    new = old | mask if arguments[3] == b"1" else old & ~mask
    if new != old or value is None or at >= len(value):
        keyspace.write_part(key, value, at, bytes([new]), b"setbit")
    return int(old & mask != 0)


@command(b"GETBIT", 3, READ_FAST, "2.2.0", "Returns a bit of a string.", traits=Trait.PLAIN_READ)
def getbit(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GETBIT key offset."""
    offset = parse_bit_offset(arguments[2], existing_limit(keyspace))
    value = keyspace.read_text(arguments[1], now_ms) or b""
    byte = part_of(value, offset >> 3, (offset >> 3) + 1)
    return (byte[0] >> (7 - (offset & 7))) & 1 if byte else 0


@command(b"BITCOUNT", -2, READ, "2.6.0", "Counts the set bits of a string.", PER_BYTE,
         traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def bitcount(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """BITCOUNT key [start end [BYTE | BIT]]."""
    value = keyspace.read_text(arguments[1], now_ms)
    if value is None:
        return 0
    if len(arguments) == 2:
        begin, end = 0, 8 * len(value)
    elif len(arguments) in (4, 5):
        first, last = parse_integer(arguments[2]), parse_integer(arguments[3])
        if first is None or last is None:
            return NOT_AN_INTEGER
        if first < 0 and last < 0 and first > last:
            return 0
        begin, end = _bits_between(len(value), first, last, _unit(arguments, 4))
    else:
        return SYNTAX_ERROR
    if begin >= end:
        return 0
    # The bits of whole bytes, less those outside the range.
    first, stop = begin >> 3, (end + 7) >> 3
    count = -_BIT_COUNTS[part_of(value, first, first + 1)[0] >> (8 - (begin & 7))]
    count -= _BIT_COUNTS[part_of(value, stop - 1, stop)[0] & ((1 << (8 * stop - end)) - 1)]
    for at in range(first, stop, _SPAN_BYTES):
        size_bytes = min(_SPAN_BYTES, stop - at)
        count += _count_bits(_without_zero_blocks(value, at, at + size_bytes))
        yield 1 + size_bytes // BYTES_PER_STEP
    return count


def _span(value: Text, begin: int, end: int) -> _Span:
    """Like `part_of`, but a long part of a plain string is not copied."""
    if isinstance(value, bytes) and len(value) > _STEP_BYTES:
        return memoryview(value)[begin:end]
    return part_of(value, begin, end)


def _without_zero_blocks(value: Text, begin: int, end: int) -> _Span:
    """Return a part of a string, less the blocks of zeros that are cheap to leave out."""
    if end - begin < BLOCK_BYTES:
        return part_of(value, begin, end)
    if isinstance(value, bytes) and not value.startswith(_ZERO_BLOCK, begin):
        return _span(value, begin, end)  # probably it has none
    blocks = [
        part_of(value, at, min(at + BLOCK_BYTES, end)) for at in range(begin, end, BLOCK_BYTES)
    ]
    return b"".join([block for block in blocks if block != _ZERO_BLOCK])


def _count_bits(block: _Span) -> int:
    kernels = KERNELS.for_work(len(block)) if len(block) >= _KERNEL_BYTES_MIN else None
    if kernels is not None:
        return int(kernels.count_bits(block))
    # Twice as fast as by way of an integer.
    counts, total = bytes(block).translate(_BIT_COUNTS), 0
    for at in range(0, len(block), _SUMMED_BYTES):
        total += _adler32(counts[at : at + _SUMMED_BYTES], 0) & 0xFFFF
    return total


@command(b"BITPOS", -3, READ, "2.8.7", "Finds the first set or clear bit of a string.", PER_BYTE,
         traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def bitpos(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """BITPOS key bit [start [end [BYTE | BIT]]].

    Without an end, the string is padded with zeros, so a clear bit is always found.
    """
    bit = parse_integer(arguments[2])
    if bit is None:
        return NOT_AN_INTEGER
    if bit not in (0, 1):
        return "-ERR The bit argument must be 1 or 0."
    value = keyspace.read_text(arguments[1], now_ms)
    if value is None:
        return -bit
    if len(arguments) > 6:
        return SYNTAX_ERROR
    first = parse_integer(arguments[3]) if len(arguments) > 3 else 0
    if first is None:
        return NOT_AN_INTEGER
    unit = _unit(arguments, 5)
    last = parse_integer(arguments[4]) if len(arguments) > 4 else -1
    if last is None:
        return NOT_AN_INTEGER
    begin, end = _bits_between(len(value), first, last, unit)
    if begin >= end:
        return -1
    for at, width, number in _numbers(value, begin, end):
        found = number if bit else number ^ ((1 << width) - 1)
        if found:
            return at + width - found.bit_length()
        yield _STEP_BYTES // BYTES_PER_STEP
    return end if not bit and len(arguments) < 5 else -1


def _bitop_level(arguments: Arguments) -> int:
    return BIT_OPERATORS_LEVEL if arguments[1].upper() in _NEWER_OPERATORS else 1


@command(b"BITOP", -4, GROW, "2.6.0", "Stores the result of a bitwise operation on strings.",
         PER_BYTE, positions=(2, -1, 1), access=Access.WRITE_FIRST,
         growth=Stores(Part.LARGEST), find_level=_bitop_level)  # fmt: skip
@incremental
def bitop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """BITOP operation destination key [key ...]. Short strings are zero-padded."""
    operation, destination, keys = arguments[1].upper(), arguments[2], arguments[3:]
    if operation in _NEWER_OPERATORS and entry_level(keyspace) >= BIT_OPERATORS_LEVEL:
        if operation != b"ONE" and len(keys) < 2:
            return f"-ERR BITOP {operation.decode()} must be called with at least two source keys."
    elif operation not in (b"AND", b"OR", b"XOR", b"NOT"):
        return SYNTAX_ERROR
    if operation == b"NOT" and len(keys) != 1:
        return "-ERR BITOP NOT must be called with a single source key."
    values = [keyspace.read_text(key, now_ms) or b"" for key in keys]
    length = max(map(len, values))
    if not length:
        keyspace.remove(destination)
        return 0
    parts: list[_Span] = []
    step_bytes = _STEP_BYTES * max(1, _SPAN_BYTES // _STEP_BYTES // len(values))
    for begin in range(0, length, step_bytes):
        chunks = [_span(value, begin, begin + step_bytes) for value in values]
        parts.append(_combined(operation, chunks))
        yield len(values) * len(parts[-1]) // BYTES_PER_STEP
    keyspace.put(destination, b"".join(parts), b"set")
    return length


def _combined(operation: bytes, parts: list[_Span]) -> _Span:
    """Combine the chunks of all strings at one offset. Any of them may be short."""
    length = max(map(len, parts))
    kernels = KERNELS.for_work(length) if length >= _KERNEL_BYTES_MIN else None
    if kernels is not None:
        return memoryview(_applied(operation, parts, length, kernels.array_of))
    if length > _STEP_BYTES:
        steps = [
            [part[at : at + _STEP_BYTES] for part in parts] for at in range(0, length, _STEP_BYTES)
        ]
        return b"".join([_combined(operation, chunks) for chunks in steps])
    total: int = _applied(operation, parts, length, _number)
    if total < 0:  # inverted
        total &= _ALL_ONES >> (8 * (_STEP_BYTES - length))
    return total.to_bytes(length, "big") if total else bytes(length)


def _applied(
    operation: bytes, parts: list[_Span], length: int, convert: Callable[[_Span], Any]
) -> Any:  # noqa: ANN401 - the type that `convert` returns
    """Apply an operation to padded chunks, which are converted to integers or read-only arrays."""
    total = convert(_padded(parts[0], length))
    if operation == b"NOT":
        return ~total
    # For ONE the bits that are set twice, else those of all strings but the first.
    others: Any = 0
    for part in parts[1:]:
        number = convert(_padded(part, length))
        if operation == b"AND":
            total = total & number
        elif operation == b"OR":
            total = total | number
        elif operation == b"XOR":
            total = total ^ number
        elif operation == b"ONE":
            others = others | (total & number)
            total = total | number
        else:
            others = others | number
    if operation == b"ANDOR":
        return total & others
    if operation == b"DIFF1":
        return others ^ (others & total)
    return total ^ (total & others) if operation in (b"DIFF", b"ONE") else total


def _padded(part: _Span, length: int) -> _Span:
    return part if len(part) == length else bytes(part).ljust(length, b"\0")


def _unit(arguments: Arguments, at: int) -> int:
    """Return the bits per index: 8, or 1 if the command has the BIT option."""
    if len(arguments) <= at or arguments[at].upper() == b"BYTE":
        return 8
    if arguments[at].upper() == b"BIT":
        return 1
    raise CommandError(SYNTAX_ERROR)


def _bits_between(length: int, first: int, last: int, unit: int) -> tuple[int, int]:
    """Return a half-open range of bits.

    `first` and `last` are in the range, counted in units of bits, from the end if negative.
    """
    total = 8 * length // unit
    first = max(first + total, 0) if first < 0 else first
    last = max(last + total, 0) if last < 0 else last
    return first * unit, (min(last, total - 1) + 1) * unit


def _numbers(value: Text, begin: int, end: int) -> Iterator[tuple[int, int, int]]:
    """Yield the bits from `begin` up to `end` as numbers: (first bit, how many, number)."""
    size_bytes = 8  # a search often ends at once
    while begin < end:
        first = begin >> 3
        part = part_of(value, first, min(first + size_bytes, (end + 7) >> 3))
        size_bytes = min(32 * size_bytes, _STEP_BYTES)
        above, below = begin & 7, max(0, 8 * (first + len(part)) - end)
        width = 8 * len(part) - above - below
        number = (_number(part) >> below) & ((1 << width) - 1) if above or below else _number(part)
        yield begin, width, number
        begin += width


def _number(span: _Span) -> int:
    part = bytes(span)
    # Most long bitmaps have few bits: to compare is quicker than to convert.
    return 0 if part == _ZEROS else int.from_bytes(part, "big")
