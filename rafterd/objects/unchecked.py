"""Decodes values that were accepted once, although a `__post_init__` refuses them by now.

msgspec cannot skip that method. So a refused value is divided along its annotation, and the records
on the way to the refusal are put together here. The types still have to match.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from itertools import cycle
from typing import Annotated, Any, Final, Self, TypeVar, get_args, get_origin, get_type_hints

import msgpack
import msgspec
import msgspec.inspect as kinds
from msgspec import Raw
from msgspec.msgpack import decode

from rafterd.objects.records import CACHED_HASH, caches_hash, is_record, per_class, set_attribute

HOOKS: Final = ("__post_init__", "__attrs_post_init__")
_SEQUENCES: Final[dict[type, Any]] = {
    kinds.ListType: list, kinds.SetType: set, kinds.FrozenSetType: frozenset,
    kinds.TupleType: tuple, kinds.VarTupleType: tuple,
}  # fmt: skip


def default_of(field: Any) -> Any:
    """Return the default of a field, as `msgspec.inspect` describes that."""
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


class UncheckedDecoder:
    """Decodes one type. `hook` is the `dec_hook` of msgspec."""

    def __init__(self, annotation: Any, hook: Callable[..., Any] | None) -> None:
        self._annotation = annotation
        self._hook = hook
        self._decode = msgspec.msgpack.Decoder(annotation, dec_hook=hook).decode

    def decode(self, packed: Any) -> Any:
        """Return the value. Raises what msgspec does for one of another type."""
        try:
            return self._decode(packed)
        except Exception as error:
            if not isinstance(error, msgspec.MsgspecError) or error.__cause__ is not None:
                with contextlib.suppress(ValueError, msgspec.MsgspecError):
                    return self._assemble(packed)
            raise

    @functools.cached_property
    def _parts(self) -> tuple[Any, list[Self]]:
        """Its description, and the decoders of its fields, items or alternatives."""
        annotation = bare(self._annotation)
        kind: Any = kinds.type_info(annotation)
        inner = [each for each in get_args(annotation) if each is not ...]
        if hasattr(kind, "fields"):
            cls = get_origin(annotation) or annotation
            hints = get_type_hints(cls)
            inner = [_bound(hints.get(each.name, Any), annotation) for each in kind.fields]
        return kind, [self._for_part(each) for each in inner]

    def _for_part(self, annotation: Any) -> Self:
        return type(self)(annotation, self._hook)

    def _assemble(self, packed: Any) -> Any:
        kind, parts = self._parts
        if hasattr(kind, "fields"):
            return self._assemble_record(packed)
        if type(kind) in _SEQUENCES:
            row = decode(packed, type=list[Raw])
            if isinstance(kind, kinds.TupleType) and len(row) != len(parts):
                raise msgspec.ValidationError(f"Expected `array` of length {len(parts)}")
            items = zip(cycle(parts), row)
            return _SEQUENCES[type(kind)](part.decode(each) for part, each in items)
        if isinstance(kind, kinds.DictType):
            found = iter(_items_of_map(packed))
            return {parts[0].decode(key): parts[1].decode(next(found)) for key in found}
        for part in parts if isinstance(kind, kinds.UnionType) else ():
            with contextlib.suppress(msgspec.ValidationError):
                return part.decode(packed)
        raise ValueError("no record has refused it")

    def _assemble_record(self, packed: Any) -> Any:
        kind, parts = self._parts
        found: Any = decode(packed, type=list[Raw] | dict[str, Raw])
        if isinstance(found, list):
            row = found if getattr(kind, "tag", None) is None else found[1:]
            found = dict(zip((each.encode_name for each in kind.fields), row, strict=False))
        cls, values = get_origin(kind.cls) or kind.cls, {}
        for field, part in zip(kind.fields, parts, strict=True):
            if field.encode_name in found:
                values[field.name] = part.decode(found[field.encode_name])
            elif field.required:
                raise ValueError(f"it lacks `{field.name}`")
            elif is_record(cls):
                default = default_of(field)
                values[field.name] = msgspec.UNSET if default is msgspec.NODEFAULT else default
        if not is_record(cls):
            return cls(**values)
        made = new_record(cls, values)
        for name in HOOKS:
            with contextlib.suppress(Exception):  # it may also set attributes that are not fields
                getattr(made, name)()
        return made


def _items_of_map(packed: Any) -> list[bytes]:
    """Return the keys and values of a map in turn, still encoded."""
    reader = msgpack.Unpacker(max_buffer_size=0)
    reader.feed(data := bytes(packed))
    items = []
    for _ in range(2 * reader.read_map_header()):
        start = reader.tell()
        reader.skip()
        items.append(data[start : reader.tell()])
    return items


def bare(annotation: Any) -> Any:
    """Return the type behind an alias, a NewType or a qualifier."""
    if get_origin(annotation) in (Annotated, Final):
        return bare(get_args(annotation)[0])
    inner = getattr(annotation, "__value__", None) or getattr(annotation, "__supertype__", None)
    return bare(_bound(inner, annotation)) if inner else annotation


def _bound(hint: Any, owner: Any) -> Any:
    """Replace the type variables of a generic type, and of its bases, in one of its annotations."""
    cls = get_origin(owner) or owner
    for base in filter(get_args, getattr(cls, "__orig_bases__", ())):
        hint = _bound(hint, base)
    given = dict(zip(getattr(cls, "__parameters__", ()), get_args(owner), strict=False))
    if isinstance(hint, TypeVar):
        return given.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if get_origin(hint) else ()
    return hint[tuple(given.get(each, each) for each in variables)] if variables else hint


def new_record(cls: type, values: dict[str, Any]) -> Any:
    """Return a record or a named tuple with these fields, and run none of its code."""
    if issubclass(cls, tuple):
        return tuple.__new__(cls, values.values())
    if issubclass(cls, msgspec.Struct):
        made = _without_hook(cls)(**values)
        vars(object)["__class__"].__set__(made, cls)
    else:
        made = object.__new__(cls)
        for name, each in values.items():
            set_attribute(made, name, each)
        if caches_hash(cls):
            set_attribute(made, CACHED_HASH, None)
    return made


@per_class
def _without_hook(cls: Any) -> Any:
    if not hasattr(cls, "__post_init__"):
        return cls
    return type(cls)(cls.__name__, (cls,), {"__post_init__": lambda _: None})
