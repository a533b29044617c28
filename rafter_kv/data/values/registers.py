"""HyperLogLog: estimates how many different elements were added, in 12 KiB at most.

The value is a string in the format of Redis: `HYLL`, the encoding, three bytes that are 0, eight of
an estimate that Redis keeps there, and the registers. They are *sparse* (see `sparse_registers`)
until that takes more than SPARSE_BYTES_MAX, and *dense* from then on: 6 bits each, the lowest
first.

The cached estimate is never written, since reads must not change the value. One imported from Redis
is used until the next element is added.
"""

import math
from functools import lru_cache
from typing import Final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from librt.vecs import vec
from mypy_extensions import i64, u8

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST
from rafter_kv.data.values.murmur import murmur_word
from rafter_kv.data.values.sparse_registers import (
    ALL_ZERO,
    REGISTERS,
    VALUE_MAX,
    SparseRegisters,
    nonzero,
)

SPARSE_BYTES_MAX: Final = 3000
"""The default of Redis' `hll-sparse-max-bytes`. Part of the state machine."""
_CACHED_MAX: Final = 256
"""Values whose estimates a process remembers. They take 3 MiB if they are dense."""
_HEADER_BYTES: Final = 16
_DENSE_BYTES: Final = _HEADER_BYTES + REGISTERS * 6 // 8
_MAGIC: Final = b"HYLL"
_DENSE: Final = 0
_SPARSE: Final = 1
_STALE: Final = 0x80
"""This bit of the last header byte marks the cached estimate as stale."""
EMPTY: Final = b"HYLL\x01\0\0\0" + bytes(7) + bytes([_STALE]) + ALL_ZERO

_SEED: Final = 0xADC83B19
_INDEX_BITS: Final = 14
_COUNT_MAX: Final = 64 - _INDEX_BITS
_EXACT_COUNT_MAX: Final = 52 - _INDEX_BITS
"""With registers up to this, a double holds their sum exactly, in whatever order it is added."""
_SCALE: Final = 1 << _EXACT_COUNT_MAX
_WORDS: Final = REGISTERS // 8
_ONES: Final = 0x0101010101010101
"""The lowest bit of each byte of a word."""
_ALPHA: Final = 0.721347520444481703680
_TOO_MANY: Final = 1 << 63
"""A cardinality too large for a reply."""


def is_valid(value: bytes) -> bool:
    """Return whether a string passes Redis's checks for a HyperLogLog."""
    if len(value) < _HEADER_BYTES or not value.startswith(_MAGIC):
        return False
    return value[4] == _SPARSE or (value[4] == _DENSE and len(value) == _DENSE_BYTES)


def is_dense(value: bytes) -> bool:
    """Return whether a valid HyperLogLog has the dense encoding."""
    return value[4] == _DENSE


class Registers:
    """The union of some HyperLogLogs: for each register, the largest of their values.

    A word holds eight registers, one in each byte. Since they are below 64, a sum or difference can
    carry into bit 6 of each byte without reaching the next. That compares all eight at once.
    """

    __slots__ = ("words",)

    def __init__(self) -> None:
        self.words = vec[i64]([0] * _WORDS)

    def add(self, value: bytes) -> None:
        """Include a valid HyperLogLog. Raises CorruptError."""
        words = self.words
        if not is_dense(value):
            for each in nonzero(value[_HEADER_BYTES:]):
                at, shift = each >> 11, 8 * ((each >> 8) & 7)
                words[at] = _larger(words[at], (each & 255) << shift)
            return
        for at in range(i64(_WORDS)):
            # The word that ends with these six bytes. Halves, quarters and eighths move apart.
            word = read_i64_le(value, _HEADER_BYTES - 2 + 6 * at) >> 16
            word = (word & 0xFFFFFF) | ((word & 0xFFFFFF000000) << 8)
            word = (word & 0x00000FFF00000FFF) | ((word & 0x00FFF00000FFF000) << 4)
            word = (word & 0x003F003F003F003F) | ((word & 0x0FC00FC00FC00FC0) << 2)
            words[at] = _larger(words[at], word)

    def dense(self, header: bytes) -> bytes:
        """Return them as a dense value, whose header is otherwise this one."""
        packed = BytesWriter()
        packed.write(header)
        packed[4] = _DENSE
        for each in self.words:
            word = (each & 0x003F003F003F003F) | ((each >> 2) & 0x0FC00FC00FC00FC0)
            word = (word & 0x00000FFF00000FFF) | ((word >> 4) & 0x00FFF00000FFF000)
            write_i64_le(packed, (word & 0xFFFFFF) | ((word >> 8) & 0xFFFFFF000000))
            packed.truncate(len(packed) - 2)
        return packed.getvalue()

    def unpacked(self) -> bytes:
        """Return a byte for each register."""
        registers = BytesWriter()
        for word in self.words:
            write_i64_le(registers, word)
        return registers.getvalue()

    def estimate(self) -> int:
        """Estimate the number of elements, with the algorithm of Redis: Ertl, arXiv:1702.01284."""
        scale: i64 = _SCALE
        total: i64 = 0
        raised_count: i64 = 0
        excess: i64 = 0
        for word in self.words:
            if word:
                excess |= word + (63 - _EXACT_COUNT_MAX) * _ONES
                are_raised = ((word + 63 * _ONES) >> 6) & _ONES
                raised_count += ((are_raised * _ONES) >> 56) & 15  # the product adds up the bytes
                total += _powers(word) + _powers(word >> 32)
            else:
                total += 8 * scale
        zeros = REGISTERS - int(raised_count)
        if (excess >> 6) & _ONES:
            return _estimate(_rounded_power_sum(self.unpacked()), zeros)
        return _estimate((int(total) - zeros * _SCALE) / _SCALE, zeros)


def _larger(some: i64, others: i64) -> i64:
    """Return the larger register of each pair in two words."""
    kept = ((some - others + 63 * _ONES) >> 6) & _ONES  # 1 where that of `some` is larger
    return others ^ ((some ^ others) & (63 * kept))


def _powers(word: i64) -> i64:
    """Return the sum of `_SCALE >> register` for the lower four registers of a word."""
    scale: i64 = _SCALE
    return (
        (scale >> (word & 63))
        + (scale >> ((word >> 8) & 63))
        + (scale >> ((word >> 16) & 63))
        + (scale >> ((word >> 24) & 63))
    )


def registers_of(value: bytes) -> Registers:
    """Return the registers of a valid HyperLogLog. Raises CorruptError."""
    registers = Registers()
    registers.add(value)
    return registers


def _stale_header(value: bytes) -> bytes:
    return value[: _HEADER_BYTES - 1] + bytes([value[_HEADER_BYTES - 1] | _STALE])


def place_of(element: bytes) -> tuple[int, int]:
    """Return an element's register index and rank."""
    digest = murmur_word(element, _SEED)
    rest: int = (digest >> _INDEX_BITS) | (1 << _COUNT_MAX)  # only its lowest 1 counts
    return digest & (REGISTERS - 1), (rest & -rest).bit_length()


def raised(value: bytes, places: list[tuple[int, int]]) -> bytes:
    """Return a HyperLogLog whose registers are at least the given ranks.

    Returns the same value if no register has grown. Raises CorruptError.
    """
    header = _stale_header(value)
    if not is_dense(value):
        sparse = SparseRegisters(value[_HEADER_BYTES:])
        grown = 0
        for at, (index, count) in enumerate(places):
            result = -1
            if count <= VALUE_MAX:
                result = sparse.raise_to(index, count, SPARSE_BYTES_MAX - _HEADER_BYTES)
            if result < 0:
                dense = registers_of(header + sparse.runs).dense(header)
                return _raised_dense(dense, places[at:])
            grown += result
        return header + sparse.runs if grown else value
    return _raised_dense(value, places)


def _register(value: bytes, index: i64) -> i64:
    # The word that ends with the register's last byte: no byte follows the last register.
    last = (6 * index + 5) >> 3
    return (read_i64_le(value, _HEADER_BYTES + last - 7) >> (56 + 6 * index - 8 * last)) & 63


def _raised_dense(value: bytes, places: list[tuple[int, int]]) -> bytes:
    higher = [place for place in places if _register(value, place[0]) < place[1]]
    if not higher:
        return value
    packed = BytesWriter()
    packed.write(value)
    packed.append(0)  # so that a pair of bytes begins at each register
    for index, count in higher:
        bit: i64 = 8 * _HEADER_BYTES + 6 * index
        at, shift = bit >> 3, bit & 7
        pair = i64(packed[at]) | (i64(packed[at + 1]) << 8)
        pair += max(0, i64(count) - ((pair >> shift) & 63)) << shift
        packed[at] = u8(pair & 255)
        packed[at + 1] = u8(pair >> 8)
    packed[_HEADER_BYTES - 1] |= _STALE
    packed.truncate(_DENSE_BYTES)
    return packed.getvalue()


def merged(value: bytes, registers: Registers, is_dense_wanted: bool) -> Incremental[bytes]:
    """Return a HyperLogLog with `registers`, none of which may be below its own.

    A sparse result must be able to hold them: none is above VALUE_MAX.
    """
    header = _stale_header(value)
    if is_dense_wanted:
        return registers.dense(header)
    sparse = SparseRegisters(value[_HEADER_BYTES:])
    for at in range(_WORDS):
        word = int(registers.words[at])
        index = 8 * at
        while word:
            if word & 255:
                if sparse.raise_to(index, word & 255, SPARSE_BYTES_MAX - _HEADER_BYTES) < 0:
                    return registers.dense(header)
                yield CHANGE_COST
            word, index = word >> 8, index + 1
    return header + sparse.runs


def count_of(value: bytes) -> int:
    """Return the estimated cardinality of a valid HyperLogLog. Raises CorruptError."""
    if not value[_HEADER_BYTES - 1] & _STALE:
        return int.from_bytes(value[8:_HEADER_BYTES], "little")
    return _cached_estimate(value)


@lru_cache(_CACHED_MAX)
def _cached_estimate(value: bytes) -> int:
    """Stand in for the estimate that Redis keeps in the value. A string caches its own hash."""
    return registers_of(value).estimate()


def _rounded_power_sum(registers: bytes) -> float:
    """Return the sum of 2**-register for those above 0, rounded as Redis rounds it."""
    total = REGISTERS * _tau(1 - registers.count(_COUNT_MAX + 1) / REGISTERS)
    for count in range(_COUNT_MAX, 0, -1):
        total = (total + registers.count(count)) * 0.5
    return total


def _estimate(powers: float, zeros: int) -> int:
    total = powers + REGISTERS * _sigma(zeros / REGISTERS)
    exact = _ALPHA * REGISTERS * REGISTERS / total if total else math.inf
    if exact >= _TOO_MANY:
        return -_TOO_MANY  # as in Redis: only a crafted string gets here
    whole = int(exact)
    return whole + (exact - whole >= 0.5)


def _sigma(share: float) -> float:
    if share == 1:
        return math.inf
    total, before, factor = share, -1.0, 1.0
    while total != before:
        share *= share
        before = total
        total += share * factor
        factor += factor
    return total


def _tau(share: float) -> float:
    if share in (0, 1):
        return 0.0
    total, before, factor = 1 - share, -1.0, 1.0
    while total != before:
        share = math.sqrt(share)
        before = total
        factor *= 0.5
        total -= math.pow(1 - share, 2) * factor
    return total / 3
