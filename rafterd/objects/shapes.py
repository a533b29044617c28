"""What a type annotation means for encoded values."""

from __future__ import annotations

import copy
import functools
import re
from collections.abc import Callable, Iterator
from itertools import islice, takewhile
from typing import (
    Annotated,
    Any,
    Final,
    TypeAlias,
    get_origin,
    get_type_hints,
)

import msgspec
import msgspec.inspect as kinds
from msgspec import Meta

from rafterd.objects.models import check_models, decode_model, encode_model
from rafterd.objects.records import field_names, is_frozen, is_record
from rafterd.objects.unchecked import UncheckedDecoder, default_of

CODING_ERRORS: Final = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)
"""What msgspec raises for a value that it cannot encode or decode."""
encode: Final = msgspec.msgpack.Encoder().encode
TIMESTAMP: Final = re.compile(rb"\xd6\xff|\xd7\xff|\xc7\x0c\xff")
"""How msgpack begins a datetime with a zone."""

_CONSTRAINTS: Final = (
    "gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern", "tz", "tag",
)  # fmt: skip
_RECORDS: Final = (kinds.StructType, kinds.DataclassType, kinds.NamedTupleType, kinds.TypedDictType)
_MUTABLE: Final = (
    kinds.AnyType, kinds.ListType, kinds.SetType, kinds.DictType, kinds.TypedDictType,
    kinds.ByteArrayType, kinds.MemoryViewType,
)  # fmt: skip

Added: TypeAlias = frozenset[tuple[type, str]]
"""Fields of record classes that an earlier program lacked."""
EARLIER_MAX: Final = 4096
"""How many earlier forms of a type are considered, those with the fewest added fields first."""

OBJECT_VALUE_BYTES_MAX: Final = 1 << 20
Value: TypeAlias = Annotated[bytes, Meta(max_length=OBJECT_VALUE_BYTES_MAX)]


_encode_with_models: Final = msgspec.msgpack.Encoder(enc_hook=encode_model).encode


def type_hints(owner: Any) -> dict[str, Any]:
    """Return the annotations of a class or function. Raises TypeError."""
    try:
        return get_type_hints(owner, include_extras=True)
    except NameError as error:
        raise TypeError(
            f"cannot resolve the annotations of {owner.__qualname__}: {error}. Define or import "
            "the type at module level"
        ) from None


class Row(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Stands for a tuple of plain values in the state of a ready type, and is stored as one.

    The garbage collector visits no dict of these. It would visit every item of a dict of tuples.
    """


class Shape:
    """The structure of a type. Raises TypeError if msgspec cannot encode it.

    `text` is stored in logs and snapshots, so its form must not change. It has no class names,
    which do not affect the encoding.
    """

    def __init__(self, annotation: Any, where: str) -> None:
        self._annotation = annotation
        self.is_immutable = True
        self.has_sets = False
        self.has_times = False
        self.has_models = False
        self.classes: dict[type, Any] = {}
        """Its record and enum classes, with their descriptions."""
        self._omitted: Added = frozenset()
        try:
            self._kind = kinds.type_info(annotation)
            self.text = self._describe(self._kind, ())
            hook = decode_model if self.has_models else None
            self.decode: Callable[[Any], Any] = msgspec.msgpack.Decoder(
                annotation, dec_hook=hook
            ).decode
            self.read = self.reader()
            """Does as `decode` for a value that was accepted once, whatever its checks say now."""
            self.encode: Callable[[Any], bytes] = _encode_with_models if self.has_models else encode
        except (TypeError, NameError) as error:
            raise TypeError(f"{where} cannot be encoded: {error}") from None

    def reader(self, *, is_exact: bool = True) -> Callable[[Any], Any]:
        """Return a function like `read`. See `decode_model` for `is_exact`."""
        hook = functools.partial(decode_model, was_valid=True, is_exact=is_exact)
        if not (self.has_models or any(is_record(get_origin(one) or one) for one in self.classes)):
            return self.decode
        return UncheckedDecoder(self._annotation, hook if self.has_models else None).decode

    def send(self, value: Any) -> tuple[bytes, Any]:
        """Return a value encoded, and as it arrives. Raises CODING_ERRORS if a model changes."""
        packed = self.encode(value)
        decoded = self.decode(packed)
        if self.has_models:
            check_models(value, decoded)
        return packed, decoded

    @functools.cached_property
    def earlier(self) -> dict[str, Added]:
        """The texts that it had before fields with defaults were added at the end of records."""
        optional = [_optional(cls, kind) for cls, kind in self.classes.items()]
        counts = range(1, sum(map(len, optional)) + 1)
        forms = (each for count in counts for each in _endings(optional, count))
        shape = copy.copy(self)
        found: dict[str, Added] = {}
        for each in islice(forms, EARLIER_MAX):
            shape._omitted = each
            found.setdefault(shape._describe(self._kind, ()), each)
        return found

    def added_since(self, text: str) -> Added | None:
        """Return the fields that it has beyond another text; None if it differs otherwise."""
        return frozenset() if text == self.text else self.earlier.get(text)

    def has_defaults(self, value: Any, added: Added) -> bool:
        """Tell whether the added fields have their defaults in all records of a value."""
        cls = type(value)
        if is_record(cls):
            for each in self.classes[cls].fields if cls in self.classes else ():
                if (cls, each.name) in added and getattr(value, each.name) != default_of(each):
                    return False
            value = [getattr(value, name) for name in field_names(cls)]
        items = [*value, *value.values()] if isinstance(value, dict) else value
        is_container = isinstance(items, list | tuple | set | frozenset)
        return not is_container or all(self.has_defaults(each, added) for each in items)

    def _describe(self, kind: Any, within: tuple[type, ...]) -> str:
        kind = _as_stored(kind)
        if isinstance(kind, kinds.CustomType):
            if hasattr(kind.cls, "model_validate_json"):
                self.has_models, self.is_immutable = True, False
                return f"model[{','.join(sorted(getattr(kind.cls, 'model_fields', ())))}]"
            if kind.cls is not object:
                raise TypeError(
                    f"msgspec does not support {kind.cls!r}. Use built-in types and containers, "
                    "enums, dataclasses, named tuples or msgspec.Struct"
                )
            kind = kinds.AnyType()
        if isinstance(kind, _MUTABLE):
            self.is_immutable = False
        if isinstance(kind, kinds.SetType | kinds.FrozenSetType):
            self.has_sets = True
        if isinstance(kind, kinds.DateTimeType | kinds.AnyType):
            self.has_times = True
        if isinstance(kind, (*_RECORDS, kinds.EnumType)):
            self.classes[kind.cls] = kind
        name = type(kind).__name__.removesuffix("Type").lower()
        if isinstance(kind, _RECORDS):
            if kind.cls in within:
                return f"outer{within.index(kind.cls)}"
            name, parts = self._describe_record(kind, (*within, kind.cls))
        elif isinstance(kind, kinds.UnionType):
            parts = sorted(self._describe(each, within) for each in kind.types)
        elif isinstance(kind, kinds.EnumType):
            parts = sorted(repr(member.value) for member in kind.cls)
        elif isinstance(kind, kinds.LiteralType):
            parts = sorted(map(repr, kind.values))
        else:
            inner = [getattr(kind, each, None) for each in ("key_type", "value_type", "item_type")]
            inner += getattr(kind, "item_types", ())
            parts = [self._describe(each, within) for each in inner if each is not None]
        limits = {each: getattr(kind, each, None) for each in _CONSTRAINTS}
        parts += [f"{each}={limit!r}" for each, limit in limits.items() if limit is not None]
        return f"{name}[{','.join(parts)}]" if parts else name

    def _describe_record(self, kind: Any, within: tuple[type, ...]) -> tuple[str, list[str]]:
        if not (isinstance(kind, kinds.NamedTupleType) or is_frozen(kind.cls)):
            self.is_immutable = False
        fields = [each for each in kind.fields if (kind.cls, each.name) not in self._omitted]
        parts = [f"{each.encode_name}:{self._describe(each.type, within)}" for each in fields]
        if isinstance(kind, kinds.NamedTupleType) or getattr(kind, "array_like", False):
            return "row", parts
        return "record", sorted(parts)


def _as_stored(kind: Any) -> Any:
    """Return the description of a type without its metadata, and a `Row` as a tuple."""
    while isinstance(kind, kinds.Metadata):
        kind = kind.type
    if isinstance(kind, kinds.StructType) and issubclass(kind.cls, Row):
        return kinds.TupleType(tuple(each.type for each in kind.fields))
    return kind


def _optional(cls: type, kind: Any) -> list[tuple[type, str]]:
    """Return the fields with defaults that an older class would skip, from the last one on."""
    is_strict = getattr(kind, "array_like", False) or getattr(kind, "forbid_unknown_fields", False)
    if not is_record(cls) or is_strict:
        return []
    optional = {each.name for each in kind.fields if not each.required}
    return [(cls, name) for name in takewhile(optional.__contains__, field_names(cls)[::-1])]


def _endings(optional: list[list[tuple[type, str]]], count: int) -> Iterator[Added]:
    """Yield all ways to take `count` items in total from the beginnings of some lists."""
    if not count:
        yield frozenset()
    elif count <= sum(map(len, optional)):
        for taken in range(min(count, len(optional[0])) + 1):
            for rest in _endings(optional[1:], count - taken):
                yield rest.union(optional[0][:taken])


def canonical(value: Any, seen: set[int] | None = None) -> str:
    """Return a text that is equal for equal values in any process. The order of a dict counts.

    With `seen`, raises ValueError if a mutable object occurs twice.
    """
    cls = type(value)
    if is_record(cls):
        parts: Any = [getattr(value, name) for name in field_names(cls)]
    elif isinstance(value, dict):
        parts = value.items()
    elif isinstance(value, list | tuple | set | frozenset):
        parts = value
    else:
        return repr(bytes(value) if isinstance(value, memoryview) else value)
    if seen is not None and not (isinstance(value, tuple | frozenset) or is_frozen(cls)):
        if id(value) in seen:
            raise ValueError(f"one {cls.__name__} is in two places of the state")
        seen.add(id(value))
    texts = [canonical(each, seen) for each in parts]
    if isinstance(value, set | frozenset):
        texts.sort()
    return f"{cls.__name__}({', '.join(texts)})"
