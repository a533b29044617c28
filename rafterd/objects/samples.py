"""The digest of 0.5.0, a bounded sample of a state. It applies while a member runs that release."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from itertools import chain, islice
from typing import Any, Final

from xxhash import xxh3_64

from rafterd.objects.copies import ATOMS
from rafterd.objects.records import field_names, is_record
from rafterd.objects.shapes import Added

VALUES_MAX: Final = 5000
"""How many values of one attribute are hashed."""
SET_ITEMS_MAX: Final = 1000
"""A larger set counts only by its size, since it has no order to choose a sample by."""
_BYTES_PER_VALUE: Final = 2048


def _rotated(items: Collection[Any], seed: int) -> Iterator[Any]:
    """Return all items, beginning at a position that the seed chooses."""
    first = seed % len(items) if items else 0
    return chain(islice(items, first, None), islice(items, first))


class Sample:
    """Hashes one value, without the `added` fields, which other replicas may lack.

    Equal numbers and times hash alike, whatever their types and zones.
    """

    def __init__(self, seed: int, added: Added) -> None:
        self._seed = seed
        self._added = added
        self._left = VALUES_MAX

    def digest(self, value: object) -> bytes:
        """Return the hash of the sample."""
        found, pending = xxh3_64(), [iter([value])]
        while pending and self._left > 0:
            for each in pending[-1]:
                self._left -= 1
                data, items = self._parts(each)
                found.update(b"%d:" % len(data))
                found.update(data)
                if items is not None:
                    pending.append(items)
                if items is not None or self._left <= 0:
                    break
            else:
                pending.pop()
        return bytes(found.digest())

    def _parts(self, value: Any) -> tuple[bytes, Iterator[Any] | None]:
        cls = type(value)
        if isinstance(value, Enum):
            return self._parts(value.value)
        if isinstance(value, str | bytes | bytearray | memoryview):
            self._left -= len(value) // _BYTES_PER_VALUE
            data = value.encode(errors="surrogatepass") if isinstance(value, str) else value
            return bytes(data), None
        if isinstance(value, dict):
            return b"{%d" % len(value), chain.from_iterable(_rotated(value.items(), self._seed))
        if isinstance(value, list | tuple):
            return b"[%d" % len(value), _rotated(value, self._seed)
        if isinstance(value, set | frozenset):
            members = value if len(value) <= SET_ITEMS_MAX else ()
            self._left -= len(members)
            hashes = sorted(Sample(self._seed, self._added).digest(each) for each in members)
            return b"<%d" % len(value) + b"".join(hashes), None
        if is_record(cls):
            names = sorted(name for name in field_names(cls) if (cls, name) not in self._added)
            return b"(", (getattr(value, name, None) for name in names)
        return _text(value).encode() if cls in ATOMS else b"?", None


def _text(value: Any) -> str:
    if isinstance(value, int):
        return hex(value)
    is_number = isinstance(value, float) or (isinstance(value, Decimal) and value.is_finite())
    if is_number and math.isfinite(value) and value == int(value):
        return hex(int(value))
    if isinstance(value, datetime) and value.tzinfo is not None:
        return str(value - datetime(1970, 1, 1, tzinfo=UTC))
    return str(value)
