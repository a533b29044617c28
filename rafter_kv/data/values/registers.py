"""HyperLogLog: estimates how many different elements were added, in 12 KiB at most.

The value is a string in the format of Redis: `HYLL`, the encoding, three bytes that are 0, eight of
an estimate that Redis keeps there, and the registers. They are *sparse* (see `sparse_registers`)
until that takes more than SPARSE_BYTES_MAX, and *dense* from then on: 6 bits each, the lowest
first.

The cached estimate is never written, since reads must not change the value. One imported from Redis
is used until the next element is added.
"""

import binascii
import math
from functools import lru_cache
from typing import Final

from mypy_extensions import i64

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.values.kernels import KERNELS
from rafter_kv.data.values.murmur import murmur_word
from rafter_kv.data.values.sparse_registers import (
    ALL_ZERO,
    REGISTERS,
    VALUE_MAX,
    SparseRegisters,
    expand,
    nonzero,
    power_sum,
)

SPARSE_BYTES_MAX: Final = 3000
"""The default of Redis' `hll-sparse-max-bytes`. Part of the state machine."""
_CACHED_MAX: Final = 256
"""Values whose estimates a process remembers. They take 3 MiB if they are dense."""
_SHORT_BYTES_MAX: Final = 1024
_HEADER_BYTES: Final = 16
_DENSE_BYTES: Final = _HEADER_BYTES + REGISTERS * 6 // 8
_MAGIC: Final = b"HYLL"
_DENSE: Final = 0
_SPARSE: Final = 1
_STALE: Final = 0x80
"""This bit of the last header byte marks the cached estimate as stale."""
EMPTY: Final = b"HYLL\x01\0\0\0" + bytes(7) + bytes([_STALE]) + ALL_ZERO

_SPARSE_VALUES: Final = bytes(range(VALUE_MAX + 1))

_SEED: Final = 0xADC83B19
_INDEX_BITS: Final = 14
_COUNT_MAX: Final = 64 - _INDEX_BITS
_EXACT_COUNT_MAX: Final = 52 - _INDEX_BITS
"""With registers up to this, a double holds their sum exactly, in whatever order it is added."""
_SCALE: Final = 1 << _EXACT_COUNT_MAX
_TOP_BITS: Final = 0o40404040
"""The top bit of each of four packed registers."""
_ALPHA: Final = 0.721347520444481703680
_TOO_MANY: Final = 1 << 63
"""A cardinality too large for a reply."""

_DIGITS: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_FROM_DIGITS: Final = bytes(max(_DIGITS.find(byte), 0) for byte in range(256))
_TO_DIGITS: Final = _DIGITS * 4
_HIGH_BITS: Final = int.from_bytes(b"\x80" * REGISTERS, "little")


def is_valid(value: bytes) -> bool:
    """Return whether a string passes Redis's checks for a HyperLogLog."""
    if len(value) < _HEADER_BYTES or not value.startswith(_MAGIC):
        return False
    return value[4] == _SPARSE or (value[4] == _DENSE and len(value) == _DENSE_BYTES)


def is_dense(value: bytes) -> bool:
    """Return whether a valid HyperLogLog has the dense encoding."""
    return value[4] == _DENSE


def registers_of(value: bytes) -> bytes:
    """Return the registers of a valid HyperLogLog, one byte each. Raises CorruptError."""
    if not is_dense(value):
        return expand(value[_HEADER_BYTES:])
    kernels = KERNELS.for_work(len(value))
    if kernels is not None:
        unpacked: bytes = kernels.unpack_registers(value, _HEADER_BYTES)
        return unpacked
    # Base 64 cuts bytes into 6 bits as well, but the highest first.
    packed = bytearray(value[_HEADER_BYTES:])
    packed.reverse()  # several times faster than a slice with a negative step
    registers = bytearray(binascii.b2a_base64(packed, newline=False).translate(_FROM_DIGITS))
    registers.reverse()
    return bytes(registers)


def _dense(header: bytes, registers: bytes) -> bytes:
    if KERNELS.module is None:
        packed = binascii.a2b_base64(registers[::-1].translate(_TO_DIGITS))[::-1]
    else:
        packed = KERNELS.module.pack_registers(registers)
    return header[:4] + bytes([_DENSE]) + header[5:] + packed


def place_of(element: bytes) -> tuple[int, int]:
    """Return an element's register index and rank."""
    digest = murmur_word(element, _SEED)
    rest: int = (digest >> _INDEX_BITS) | (1 << _COUNT_MAX)  # only its lowest 1 counts
    return digest & (REGISTERS - 1), (rest & -rest).bit_length()


def raised(value: bytes, places: list[tuple[int, int]]) -> bytes:
    """Return a HyperLogLog whose registers are at least the given ranks.

    Returns the same value if no register has grown. Raises CorruptError.
    """
    header = value[: _HEADER_BYTES - 1] + bytes([value[_HEADER_BYTES - 1] | _STALE])
    if not is_dense(value):
        sparse = SparseRegisters(value[_HEADER_BYTES:])
        grown = 0
        for at, (index, count) in enumerate(places):
            result = -1
            if count <= VALUE_MAX:
                result = sparse.raise_to(index, count, SPARSE_BYTES_MAX - _HEADER_BYTES)
            if result < 0:
                dense = _dense(header, expand(sparse.runs))
                return _raised_dense(header, dense, places[at:])
            grown += result
        return header + sparse.runs if grown else value
    return _raised_dense(header, value, places)


def _register(value: bytes, index: int) -> int:
    at, shift = _HEADER_BYTES + ((6 * index) >> 3), (6 * index) & 7
    return ((value[at] | (value[at + 1] << 8 if shift > 2 else 0)) >> shift) & 63


def _raised_dense(header: bytes, value: bytes, places: list[tuple[int, int]]) -> bytes:
    if len(places) == 1 and _register(value, places[0][0]) >= places[0][1]:
        return value  # without a copy
    packed = bytearray(value)
    grown = False
    for index, count in places:
        at, shift = _HEADER_BYTES + ((6 * index) >> 3), (6 * index) & 7
        pair = packed[at] | (packed[at + 1] << 8 if shift > 2 else 0)
        if (pair >> shift) & 63 >= count:
            continue
        grown = True
        pair = (pair & ~(63 << shift)) | (count << shift)
        packed[at] = pair & 0xFF
        if shift > 2:
            packed[at + 1] = pair >> 8
    if not grown:
        return value
    packed[:_HEADER_BYTES] = header[:4] + bytes([_DENSE]) + header[5:]
    return bytes(packed)


def sparse_union(values: list[bytes]) -> dict[int, int] | None:
    """Return the merged registers above 0 by index; None unless the values are short.

    Raises CorruptError.
    """
    if sum([len(value) for value in values]) > _SHORT_BYTES_MAX:
        return None
    union: dict[int, int] = {}
    for value in values:
        for index, count in nonzero(value[_HEADER_BYTES:]):
            union[index] = max(count, union.get(index, 0))
    return union


def sparse_estimate(union: dict[int, int]) -> int:
    """Like `estimate`, for a `sparse_union`."""
    total = sum([_SCALE >> count for count in union.values()])
    return _estimate(total / _SCALE, REGISTERS - len(union))


def sparse_merged(value: bytes, union: dict[int, int]) -> bytes | None:
    """Like `merged`, for a `sparse_union`. Returns None if the result is dense."""
    sparse = SparseRegisters(value[_HEADER_BYTES:])
    for index in sorted(union):
        if sparse.raise_to(index, union[index], SPARSE_BYTES_MAX - _HEADER_BYTES) < 0:
            return None
    return value[: _HEADER_BYTES - 1] + bytes([value[_HEADER_BYTES - 1] | _STALE]) + sparse.runs


def merged(value: bytes, registers: bytes, is_dense_wanted: bool) -> Incremental[bytes]:
    """Return a HyperLogLog with `registers`, none of which may be below its own."""
    header = value[: _HEADER_BYTES - 1] + bytes([value[_HEADER_BYTES - 1] | _STALE])
    if is_dense_wanted or registers.translate(None, _SPARSE_VALUES):
        return _dense(header, registers)
    sparse = SparseRegisters(value[_HEADER_BYTES:])
    for first in range(0, REGISTERS, STEPS_PER_SLICE):
        for index in range(first, first + STEPS_PER_SLICE):
            count = registers[index]
            if count and sparse.raise_to(index, count, SPARSE_BYTES_MAX - _HEADER_BYTES) < 0:
                return _dense(header, registers)
        yield STEPS_PER_SLICE // 4
    return header + sparse.runs


def larger(some: bytes, others: bytes) -> bytes:
    """Return the element-wise maximum of two register arrays."""
    if KERNELS.module is not None:
        union: bytes = KERNELS.module.larger(some, others)
        return union
    a, b = int.from_bytes(some, "little"), int.from_bytes(others, "little")
    # The high bit of a byte stays where the register of `a` is at least as large.
    kept = ((a | _HIGH_BITS) - b) & _HIGH_BITS
    mask = kept - (kept >> 7)
    return (b ^ ((a ^ b) & mask)).to_bytes(REGISTERS, "little")


def count_of(value: bytes) -> int:
    """Return the estimated cardinality of a valid HyperLogLog. Raises CorruptError."""
    if not value[_HEADER_BYTES - 1] & _STALE:
        return int.from_bytes(value[8:_HEADER_BYTES], "little")
    return _cached_estimate(value)


@lru_cache(_CACHED_MAX)
def _cached_estimate(value: bytes) -> int:
    """Stand in for the estimate that Redis keeps in the value. A string caches its own hash."""
    if not is_dense(value):
        powers, count = power_sum(value[_HEADER_BYTES:], _SCALE)
        return _estimate(powers / _SCALE, REGISTERS - count)
    # Three bytes hold four registers.
    total: i64 = 0
    zeros: i64 = 0
    seen: i64 = 0
    for at in range(i64(_HEADER_BYTES), i64(_DENSE_BYTES), 3):
        word = i64(value[at]) | (i64(value[at + 1]) << 8) | (i64(value[at + 2]) << 16)
        seen |= word
        total += (
            (_SCALE >> (word & 63))
            + (_SCALE >> ((word >> 6) & 63))
            + (_SCALE >> ((word >> 12) & 63))
            + (_SCALE >> (word >> 18))
        )
        # A top bit survives where a register is 0; the product adds up the four.
        zeros += (((((_TOP_BITS - word) & _TOP_BITS) >> 5) * (_TOP_BITS >> 5)) >> 18) & 7
    if not seen & _TOP_BITS:  # no register is above 31, so the sum is exact
        return _estimate(int(total - zeros * _SCALE) / _SCALE, zeros)
    return estimate(registers_of(value))


def _power_sum(registers: bytes) -> float:
    """Return the sum of 2**-register for those above 0, rounded as Redis rounds it."""
    scaled = 0
    for at in range(len(registers)):
        count = registers[at]
        if count > _EXACT_COUNT_MAX:
            break
        scaled += (_SCALE >> count) & (_SCALE - 1)
    else:
        return scaled / _SCALE
    total = REGISTERS * _tau(1 - registers.count(_COUNT_MAX + 1) / REGISTERS)
    for count in range(_COUNT_MAX, 0, -1):
        total = (total + registers.count(count)) * 0.5
    return total


def estimate(registers: bytes) -> int:
    """Estimate a number of elements, with the algorithm of Redis: Ertl, arXiv:1702.01284."""
    if KERNELS.module is not None:
        sums = KERNELS.module.power_sum(registers, _EXACT_COUNT_MAX)
        if sums is not None:
            return _estimate(sums[0], sums[1])
    return _estimate(_power_sum(registers), registers.count(0))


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
