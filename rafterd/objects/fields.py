"""One declared attribute of a replicated class: its copies, snapshots and digests."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final, get_args, get_origin

from rafterd.objects.shapes import CODING_ERRORS, Shape, canonical, encode

PART_BYTES: Final = 128 << 10
PART_ITEMS_MAX: Final = 1024


class Field:
    """Dicts are never sorted: their order is state, which a restored replica must have too."""

    def __init__(self, annotation: Any, where: str) -> None:
        self.shape = Shape(annotation, where)
        self._where = where
        origin, items = get_origin(annotation), get_args(annotation)
        self._container = origin if origin in (dict, list, set) else None
        self._is_flat = bool(self._container and items) and all(
            Shape(each, where).is_immutable for each in items
        )
        self._is_cheap = self._is_flat or self.shape.is_immutable

    def save(self, value: Any) -> Any:
        """Return what later changes of the value do not affect, for `load`."""
        if self.shape.is_immutable:
            return value
        return value.copy() if self._is_flat else encode(value)

    def load(self, saved: Any) -> Any:
        """Return the value that `save` got."""
        return saved if self._is_cheap else self.shape.decode(saved)

    def restored(self, value: Any) -> Any:
        """Return a value as a replica has it after a snapshot. Raises TypeError."""
        try:
            return self.shape.decode(encode(value))
        except CODING_ERRORS as error:
            raise self._mismatch(error) from None

    def capture(self, value: Any) -> Iterable[bytes]:
        """Return the encoded parts of a value, which another thread may read later.

        Each part is decoded once, since a snapshot that cannot be restored must not replace the
        log. Raises TypeError, now or then.
        """
        if self._container is not None and type(value) is not self._container:
            raise self._mismatch(f"it is a {type(value).__name__}")
        return self._parts(self.save(value)) if self._is_cheap else [*self._parts(value)]

    def add_part(self, value: Any, packed: bytes) -> Any:
        """Return `value`, which is None at first, with the next part of `capture`."""
        part = self.shape.decode(packed)
        if value is None:
            return part
        if isinstance(value, list):
            value += part
        else:
            value |= part
        return value

    def digest(self, value: Any) -> bytes:
        """Return bytes that are equal on replicas with equal values."""
        value = self.restored(value)
        return canonical(value).encode() if self.shape.has_sets else encode(value)

    def _parts(self, value: Any) -> Iterator[bytes]:
        if self._container is None or not value:
            yield self._checked(value)
            return
        items, count = iter(value.items() if self._container is dict else value), 16
        while part := self._container(islice(items, count)):
            packed = self._checked(part)
            count = max(1, min(2 * count, count * PART_BYTES // len(packed), PART_ITEMS_MAX))
            yield packed

    def _checked(self, value: Any) -> bytes:
        try:
            packed = encode(value)
            decoded = self.shape.decode(packed)
        except CODING_ERRORS as error:
            raise self._mismatch(error) from None
        # NaN, and instances without __eq__, differ from their copies.
        if decoded != value and canonical(decoded) != canonical(value):
            raise self._mismatch("a snapshot would change it, such as a tuple to a list")
        return packed

    def _mismatch(self, reason: object) -> TypeError:
        return TypeError(f"{self._where} does not match its annotation: {reason}")
