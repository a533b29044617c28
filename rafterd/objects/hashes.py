"""Hashes whole states. Replicas with different releases compare these hashes.

Equal values hash alike in every process, whatever their types. A field that has its default does
not count, so that a program may add one.
"""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from enum import Enum
from itertools import chain
from typing import Any, Final

import msgspec
from xxhash import xxh3_64, xxh3_64_intdigest

from rafterd.objects.copies import ATOMS, STEP_ITEMS, Steps
from rafterd.objects.fields import Field
from rafterd.objects.records import field_names, is_record
from rafterd.objects.shapes import CODING_ERRORS, Added, encode

DEPTH_MAX: Final = 10_000
_EMPTY: Final = object()
"""Stands for the default of a field with a factory, which is not called."""
_COLLECTIONS: Final = (list, set, tuple, frozenset)
_CONTAINERS: Final = (dict, *_COLLECTIONS)


class Hasher:
    """Hashes a sequence of values without their `added` fields, which other replicas may lack."""

    def __init__(self, added: Added) -> None:
        self._added = added
        self._found = xxh3_64()

    def digest(self) -> int:
        return int(self._found.intdigest())

    def add(self, values: Iterable[Any]) -> Steps[None]:
        """Continue the sequence. Raises ValueError for a value that contains itself."""
        update, pending, count = self._found.update, [iter(values)], 0
        while pending:
            for each in pending[-1]:
                count += 1
                if not count % STEP_ITEMS:
                    yield
                if type(each) in ATOMS:
                    update(_atom(each))
                elif isinstance(each, set | frozenset):
                    update(b"\xc1<%d>" % (yield from self.sum_of(each)))
                elif isinstance(parts := _parts(each, self._added), bytes):
                    update(parts)
                else:
                    update(b"\xc1(")
                    pending.append(parts)
                    if len(pending) > DEPTH_MAX:
                        raise ValueError("a value contains itself")
                    break
            else:
                pending.pop()
                update(b"\xc1)" if pending else b"")

    def sum_of(self, members: Iterable[Any]) -> Steps[int]:
        """Return a hash of some values that does not depend on their order."""
        total = 0
        for count, each in enumerate(members, 1):
            if type(each) in ATOMS:
                total += xxh3_64_intdigest(_atom(each))
            else:
                member = Hasher(self._added)
                yield from member.add([each])
                total += member.digest()
            if not count % STEP_ITEMS:
                yield
        return total


def _parts(value: Any, added: Added) -> bytes | Iterator[Any]:
    """Return the items of a value, or its encoding if it has none."""
    cls: Any = type(value)
    if isinstance(value, Enum):
        return _atom(value.value) if type(value.value) in ATOMS else encode(value.name)
    if isinstance(value, dict):
        return chain.from_iterable(value.items())
    if isinstance(value, _COLLECTIONS):
        return iter(value)
    if is_record(cls):
        found: list[Any] = []
        for name, default in _defaults(cls, added):
            if not _is_default(each := getattr(value, name, None), default):
                found += name, each
        return iter(found)
    if hasattr(cls, "model_fields_set"):
        return _parts({name: getattr(value, name) for name in value.model_fields_set}, added)
    return _atom(value)


def _atom(value: Any) -> bytes:
    cls = type(value)
    if cls is float or (cls is Decimal and value.is_finite()):
        if -(2**63) < value < 2**63 and value == int(value):
            value = int(value)
        elif value != value:  # the bits of NaN depend on the processor
            value = "nan"
    try:
        return encode(value)
    except CODING_ERRORS:
        return hex(value).encode() if cls is int else b"\xc1?"


@functools.lru_cache(maxsize=4096)
def _defaults(cls: Any, added: Added) -> list[tuple[str, object]]:
    """Return the fields of a record class that count, with their defaults."""
    found: dict[str, object] = dict.fromkeys(field_names(cls), msgspec.NODEFAULT)
    fields: Iterable[Any] = getattr(cls, "__attrs_attrs__", ())
    if dataclasses.is_dataclass(cls):
        fields = dataclasses.fields(cls)
    elif issubclass(cls, msgspec.Struct):
        fields = msgspec.structs.fields(cls)
    for each in fields:
        factory = getattr(each, "default_factory", None) or getattr(each.default, "factory", None)
        found[each.name] = _EMPTY if callable(factory) else each.default
    return [(name, found[name]) for name in sorted(found) if (cls, name) not in added]


def _is_default(value: object, default: object) -> bool:
    if default is _EMPTY:
        return isinstance(value, _CONTAINERS) and not value
    try:
        return value is default or value == default
    except ArithmeticError:  # a signaling NaN
        return False


def freeze(state: object, fields: Mapping[str, Field], added: Added) -> Steps[Steps[int]]:
    """Encode a state, which is far quicker than copying it. Return the work that hashes it.

    The state may change during that work.
    """
    frozen: list[tuple[Field, bytes | int]] = []
    for name, field in fields.items():
        value = getattr(state, name)
        try:
            parts: list[tuple[Field, bytes | int]] = []
            for _, packed in field.encoded(value):
                parts.append((field, packed))
                if not len(parts) % 8:
                    yield
        except CODING_ERRORS:
            hasher = Hasher(added)
            yield from hasher.add([value])
            parts = [(field, hasher.digest())]
        frozen += [*parts, (field, 0)]
    return _hash_parts(frozen, added)


def _hash_parts(frozen: list[tuple[Field, bytes | int]], added: Added) -> Steps[int]:
    """Hash encoded parts, wherever they were divided. A number ends an attribute."""
    hasher, members = Hasher(added), 0
    for field, packed in frozen:
        if isinstance(packed, int):
            yield from hasher.add([(packed, hex(members))])
            continue
        try:
            part = field.shape.read(packed)
        except Exception:  # noqa: BLE001 - a record's own code may raise anything
            members += yield from hasher.sum_of(packed)  # it may have sets, in any order
            continue
        if isinstance(part, set):
            members += yield from hasher.sum_of(part)
        elif isinstance(part, dict):
            yield from hasher.add(chain.from_iterable(part.items()))
        else:
            yield from hasher.add(part if isinstance(part, list) else [part])
        yield
    return hasher.digest()
