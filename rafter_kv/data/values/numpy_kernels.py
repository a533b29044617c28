"""The inner loops of bitmaps in numpy. Only `kernels` may import this."""

import numpy as np
from numpy import bitwise_count  # fails before numpy 2
from numpy.typing import NDArray


def array_of(data: bytes | memoryview) -> NDArray[np.uint8]:
    """Return a read-only view of bytes."""
    return np.frombuffer(data, np.uint8)


def count_bits(data: bytes | memoryview) -> int:
    """Return the number of set bits in less than 512 MiB."""
    words = len(data) >> 3
    count = np.add.reduce(bitwise_count(np.frombuffer(data, np.uint64, words)), dtype=np.uint32)
    return int(count) + int.from_bytes(data[8 * words :]).bit_count()
