"""MurmurHash64A, the hash function of Redis's HyperLogLog.

Compiled, `i64` wraps around; interpreted, it grows. The lowest 64 bits are the same, and no result
depends on others.
"""

from typing import Final

from mypy_extensions import i64

_FACTOR: Final = -4132994306676758123
"""0xC6A4A7935BD1E995 as a signed number."""


def _mixed(number: i64) -> i64:
    return number ^ number >> 47 & 0x1FFFF


def _word(data: bytes, begin: i64, end: i64) -> i64:
    word: i64 = 0
    while end > begin:
        end -= 1
        word = word << 8 | data[end]
    return word


def murmur_hash_64a(data: bytes, seed: int) -> int:
    """Return the hash as an int of 64 bits."""
    size: i64 = len(data)
    digest: i64 = i64(seed) ^ size * _FACTOR
    at: i64 = 0
    while at + 8 <= size:
        digest = (digest ^ _mixed(_word(data, at, at + 8) * _FACTOR) * _FACTOR) * _FACTOR
        digest = (digest >> 32 & 0xFFFFFFFF) << 32 | digest & 0xFFFFFFFF
        at += 8
    if at < size:
        digest = (digest ^ _word(data, at, size)) * _FACTOR
    digest = _mixed(_mixed(digest) * _FACTOR)
    return int(digest >> 32 & 0xFFFFFFFF) << 32 | int(digest & 0xFFFFFFFF)
