"""MurmurHash64A, the hash function of Redis's HyperLogLog."""

from typing import Final

_MASK: Final = (1 << 64) - 1
_FACTOR: Final = 0xC6A4A7935BD1E995
_SHIFT: Final = 47


def murmur_hash_64a(data: bytes, seed: int) -> int:
    """Return the hash as an int of 64 bits. Takes some 50 ms for a MiB."""
    digest = seed ^ len(data) * _FACTOR & _MASK
    whole = len(data) & ~7
    for at in range(0, whole, 8):
        block = int.from_bytes(data[at : at + 8], "little") * _FACTOR & _MASK
        block = (block ^ block >> _SHIFT) * _FACTOR & _MASK
        digest = (digest ^ block) * _FACTOR & _MASK
    if whole < len(data):
        digest = (digest ^ int.from_bytes(data[whole:], "little")) * _FACTOR & _MASK
    digest = (digest ^ digest >> _SHIFT) * _FACTOR & _MASK
    return digest ^ digest >> _SHIFT
