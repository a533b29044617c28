"""MurmurHash64A, the hash of HyperLogLogs and Bloom filters in Redis."""

from typing import Final

from librt.strings import read_i64_le
from mypy_extensions import i64

FACTOR: Final = -4132994306676758123
"""0xC6A4A7935BD1E995 as a signed number."""


def _mixed(number: i64) -> i64:
    return number ^ ((number >> 47) & 0x1FFFF)


def _word(data: bytes, begin: i64, end: i64) -> i64:
    word: i64 = 0
    while end > begin:
        end -= 1
        word = (word << 8) | data[end]
    return word


def murmur_word(data: bytes, seed: i64) -> i64:
    """Return the hash in the lowest 64 bits of a number, which compiled code need not allocate.

    Compiled, `i64` wraps around; interpreted, it grows. The lowest 64 bits are the same, and no
    result depends on others.
    """
    size: i64 = len(data)
    digest: i64 = seed ^ (size * FACTOR)
    at: i64 = 0
    while at + 8 <= size:
        digest = (digest ^ (_mixed(read_i64_le(data, at) * FACTOR) * FACTOR)) * FACTOR
        digest = (((digest >> 32) & 0xFFFFFFFF) << 32) | (digest & 0xFFFFFFFF)
        at += 8
    if at < size:
        digest = (digest ^ _word(data, at, size)) * FACTOR
    digest = _mixed(_mixed(digest) * FACTOR)
    return (((digest >> 32) & 0xFFFFFFFF) << 32) | (digest & 0xFFFFFFFF)
