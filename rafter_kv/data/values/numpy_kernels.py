"""The inner loops of bitmaps and HyperLogLogs in numpy. Only `kernels` may import this."""

from typing import Any, Final

import numpy as np
from numpy import bitwise_count  # fails before numpy 2
from numpy.typing import NDArray

_WORD: Final = np.dtype("<u4")
_THREE_BYTES: Final = np.dtype("V3")


def array_of(data: bytes) -> NDArray[np.uint8]:
    """Return a read-only view of bytes."""
    return np.frombuffer(data, np.uint8)


def count_bits(data: bytes) -> int:
    """Return the number of set bits in less than 512 MiB."""
    words = len(data) >> 3
    count = np.add.reduce(bitwise_count(np.frombuffer(data, np.uint64, words)), dtype=np.uint32)
    return int(count) + int.from_bytes(data[8 * words :]).bit_count()


def unpack_registers(data: bytes, begin: int) -> bytes:
    """Return a byte for each 6 bits from an offset above 0 on, the lowest bits first."""
    # Overlapping words, each with four registers in its upper three bytes.
    words: NDArray[Any] = np.ndarray((len(data) - begin) // 3, _WORD, data, begin - 1, (3,)).copy()
    words = ((words >> 8) & 0xFFF) | ((words >> 4) & 0xFFF0000)
    words += (words & 0x0FC00FC0) * 3  # shifts these bits by two
    return bytes(words.astype(_WORD, copy=False).data)


def pack_registers(registers: bytes) -> bytes:
    """Reverse `unpack_registers`."""
    words: NDArray[Any] = np.frombuffer(registers, _WORD)
    words = (words & 0x003F003F) | ((words >> 2) & 0x0FC00FC0)
    words = ((words & 0xFFF) | ((words >> 4) & 0xFFF000)).astype(_WORD, copy=False)
    return np.ndarray(len(words), _THREE_BYTES, words.data, 0, (4,)).tobytes()


def larger(some: bytes, others: bytes) -> bytes:
    """Return the maximum of each pair of bytes."""
    return bytes(np.maximum(array_of(some), array_of(others)).data)


def power_sum(registers: bytes, count_max: int) -> tuple[float, int] | None:
    """Return the sum of 2**-register for those above 0, and the number of the others.

    Returns None if a register exceeds `count_max`.
    """
    counts = array_of(registers)
    if counts.max() > count_max:
        return None
    zeros = len(counts) - int(np.count_nonzero(counts))
    powers = ((127 - counts).astype(np.uint32) << 23).view(np.float32)  # only the exponent is set
    return float(powers.sum(dtype=np.float64)) - zeros, zeros
