"""One declared attribute of a replicated class: how it is written to snapshots, and read."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from itertools import islice
from types import GenericAlias
from typing import Any, Final, get_args, get_origin

from rafterd.objects.copies import DICTS
from rafterd.objects.corrections import COUNTER, DEFAULT, ZONE, Comparer, Correction, corrected
from rafterd.objects.misfits import text_of
from rafterd.objects.ordered import Ordered
from rafterd.objects.shapes import CODING_ERRORS, Shape, canonical, encode

PART_BYTES: Final = 128 << 10
PART_ITEMS_MAX: Final = 512


class Field:
    """An attribute with its annotation. Dicts are never sorted, since their order is state.

    An `Ordered` is stored as the list of its items.
    """

    def __init__(self, annotation: Any, where: str) -> None:
        self._is_ordered = get_origin(annotation) is Ordered
        if self._is_ordered:
            annotation = GenericAlias(list, get_args(annotation))
        self.shape = Shape(annotation, where)
        if self.shape.has_models:
            raise TypeError(
                f"{where} has a pydantic model, which a snapshot cannot restore exactly: keep its "
                "data in a dataclass. Arguments and results may be models"
            )
        self.where = where
        origin, items = get_origin(annotation), get_args(annotation)
        self._container = origin if origin in (dict, list, set) else None
        self.is_flat = bool(self._container and items) and all(
            Shape(each, where).is_immutable for each in items
        )
        """Whether it is declared as a container of immutable items."""

    def converted(self, value: Any, *, keeps_kinds: bool, is_lenient: bool = False) -> Any:
        """Return a copy of a value with the declared types. Raises TypeError.

        With `keeps_kinds`, time zones, counters and default dicts stay as they are. With
        `is_lenient`, no `__post_init__` refuses it.
        """
        if self._is_ordered:
            return value.copy()
        try:
            decoded = (self.shape.read if is_lenient else self.shape.decode)(encode(value))
        except CODING_ERRORS as error:
            raise self._mismatch(text_of(error)) from None
        if not keeps_kinds:
            return decoded
        return corrected(decoded, Comparer(ZONE, COUNTER, DEFAULT).find(value, decoded))

    def parts(
        self, value: Any, comparer: Comparer | None
    ) -> Iterator[tuple[bytes, Correction | None]]:
        """Yield the encoded parts of a value with their corrections. Raises TypeError.

        Each part is decoded once, since a snapshot that cannot be restored must not replace the
        log. Without a `comparer`, it only has to equal the original.
        """
        cls = list if self._is_ordered else type(value)
        is_dict = self._container is dict and cls in DICTS and comparer is not None
        if self._container not in (None, cls) and not is_dict:
            raise self._mismatch(f"it is a {cls.__name__}")
        try:
            if comparer and comparer.has_placed(value):
                yield self._checked(value, encode(value), comparer)
                return
            for at, (part, packed) in enumerate(self.encoded(value)):
                _, correction = self._checked(part, packed, comparer)
                if not at and comparer is not None and part is not value:
                    correction = comparer.placed(value, correction)
                yield packed, correction
        except CODING_ERRORS as error:
            raise self._mismatch(text_of(error)) from None

    def encoded(self, value: Any) -> Iterator[tuple[Any, bytes]]:
        """Divide a value, and yield each part with its encoding. Raises CODING_ERRORS."""
        if self._is_ordered and not value:
            value = []
        cls: Any = list if self._is_ordered else type(value)
        if self._container is not (dict if cls in DICTS else cls) or not value:
            yield value, encode(value)
            return
        items, count = iter(value.items() if cls in DICTS else value), 16
        while part := (dict if cls in DICTS else cls)(islice(items, count)):
            if cls is not self._container:
                part = cls(value.default_factory, part) if cls is defaultdict else cls(part)
            packed = encode(part)
            count = max(1, min(2 * count, count * PART_BYTES // len(packed), PART_ITEMS_MAX))
            yield part, packed

    def add_part(
        self, value: Any, packed: bytes, correction: Correction | None, shared: dict[int, Any]
    ) -> Any:
        """Return `value`, which is None at first, with the next of its `parts`."""
        part = corrected(self.shape.read(packed), correction, shared)
        if value is None:
            return Ordered(part) if self._is_ordered else part
        if isinstance(value, list | Ordered):
            value.extend(part)
        else:
            (dict if isinstance(value, dict) else set).update(value, part)
        return value

    def _checked(
        self, value: Any, packed: bytes, comparer: Comparer | None
    ) -> tuple[bytes, Correction | None]:
        is_lenient = comparer is not None and comparer.is_lenient
        decoded = (self.shape.read if is_lenient else self.shape.decode)(packed)
        if comparer is not None:
            return packed, comparer.find(value, decoded)
        # NaN, and instances without __eq__, differ from their copies.
        if decoded != value and canonical(decoded) != canonical(value):
            raise ValueError("a snapshot would change it, such as a tuple to a list")
        return packed, None

    def _mismatch(self, reason: object) -> TypeError:
        return TypeError(f"{self.where} cannot be stored as it is annotated: {reason}")

    # The rules of 0.4.0 -----------------------------------------------------------------------

    def save(self, value: Any) -> Any:
        """Return what later changes of the value do not affect, for `load`."""
        if self.shape.is_immutable:
            return value
        return value.copy() if self.is_flat else encode(value)

    def load(self, saved: Any) -> Any:
        """Return the value that `save` got, with the declared types."""
        return saved if self.is_flat or self.shape.is_immutable else self.shape.decode(saved)
