"""What a type annotation means for encoded values."""

from __future__ import annotations

import dataclasses
from typing import Annotated, Any, Final, Generic, TypeAlias, TypeVar, cast

import msgspec
import msgspec.inspect as kinds
from msgspec import Meta

from rafterd.library.api.errors import GroupError
from rafterd.objects.errors import InvalidArgument

CODING_ERRORS: Final = (TypeError, ValueError, OverflowError, msgspec.MsgspecError)
"""What msgspec raises for a value that it cannot encode or decode."""
encode: Final = msgspec.msgpack.Encoder().encode

_CONSTRAINTS: Final = (
    "gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern", "tz", "tag",
)  # fmt: skip
_RECORDS: Final = (kinds.StructType, kinds.DataclassType, kinds.NamedTupleType, kinds.TypedDictType)
_MUTABLE: Final = (
    kinds.AnyType, kinds.ListType, kinds.SetType, kinds.DictType, kinds.TypedDictType,
    kinds.ByteArrayType, kinds.MemoryViewType,
)  # fmt: skip

V = TypeVar("V")

VALUE_BYTES_MAX: Final = 1 << 20
Value: TypeAlias = Annotated[bytes, Meta(max_length=VALUE_BYTES_MAX)]


class Shape:
    """The structure of a type. Raises TypeError if msgspec cannot encode it.

    `text` is stored in logs and snapshots, so its form must not change. It has no class names,
    which do not affect the encoding.
    """

    def __init__(self, annotation: Any, where: str) -> None:
        self.is_immutable = True
        self.has_sets = False
        try:
            self.text = self._describe(kinds.type_info(annotation), ())
            self.decode = msgspec.msgpack.Decoder(annotation).decode
        except (TypeError, NameError) as error:
            raise TypeError(f"{where} cannot be encoded: {error}") from None

    def _describe(self, kind: Any, within: tuple[type, ...]) -> str:
        if isinstance(kind, kinds.Metadata):
            return self._describe(kind.type, within)
        if isinstance(kind, kinds.CustomType):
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
        if not (isinstance(kind, kinds.NamedTupleType) or _is_frozen(kind.cls)):
            self.is_immutable = False
        parts = [f"{each.encode_name}:{self._describe(each.type, within)}" for each in kind.fields]
        if isinstance(kind, kinds.NamedTupleType) or getattr(kind, "array_like", False):
            return "row", parts
        return "record", sorted(parts)


def _is_frozen(cls: type) -> bool:
    options = getattr(cls, "__struct_config__", None) or getattr(cls, "__dataclass_params__", None)
    return options is not None and options.frozen


def canonical(value: Any, seen: set[int] | None = None) -> str:
    """Return a text that is equal for equal values in any process. The order of a dict counts.

    With `seen`, raises ValueError if a mutable object occurs twice.
    """
    cls = type(value)
    if isinstance(value, msgspec.Struct):
        parts: Any = msgspec.structs.astuple(value)
    elif dataclasses.is_dataclass(value):
        parts = [getattr(value, each.name) for each in dataclasses.fields(value)]
    elif hasattr(cls, "__attrs_attrs__"):
        parts = [getattr(value, each.name) for each in cls.__attrs_attrs__]
    elif isinstance(value, dict):
        parts = value.items()
    elif isinstance(value, list | tuple | set | frozenset):
        parts = value
    else:
        return repr(bytes(value) if isinstance(value, memoryview) else value)
    if seen is not None and not (isinstance(value, tuple | frozenset) or _is_frozen(cls)):
        if id(value) in seen:
            raise ValueError(f"one {cls.__name__} is in two places of the state")
        seen.add(id(value))
    texts = [canonical(each, seen) for each in parts]
    if isinstance(value, set | frozenset):
        texts.sort()
    return f"{cls.__name__}({', '.join(texts)})"


class Values(Generic[V]):
    """Encodes the values of a dict or queue in clients, so replicas need not know their type."""

    def __init__(self, annotation: type[V]) -> None:
        self._shape = Shape(annotation, "the type of the values")

    def pack(self, value: V) -> bytes:
        """Encode a value. Raises InvalidArgument."""
        try:
            packed = encode(value)
            self._shape.decode(packed)
        except CODING_ERRORS as error:
            raise InvalidArgument(f"the value does not have the declared type: {error}") from None
        if len(packed) > VALUE_BYTES_MAX:
            raise InvalidArgument(
                f"the value has {len(packed)} bytes, {VALUE_BYTES_MAX} are allowed: keep large "
                "values elsewhere"
            )
        return packed

    def unpack(self, packed: bytes, where: object) -> V:
        """Decode a value. Raises GroupError if a client has stored another type."""
        try:
            return cast("V", self._shape.decode(packed))
        except CODING_ERRORS as error:
            raise GroupError(f"the value of {where!r} has another type: {error}") from None
