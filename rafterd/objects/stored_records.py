"""Reads the values of a dict or queue, and runs no code of their records but `migrate_stored`.

msgspec decodes the parts for which it would do the same. The others are divided along their
annotations, and their records are put together here.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from typing import Any, Self, Union, get_origin

import msgspec
import msgspec.inspect as kinds
from msgspec import Raw
from msgspec.msgpack import decode

from rafterd.objects.fitting import MIGRATE, Place, Stored
from rafterd.objects.sameness import require_same
from rafterd.objects.shapes import Shape, encode
from rafterd.objects.stored_models import store_model
from rafterd.objects.unchecked import HOOKS, UncheckedDecoder, default_of, new_record


def make_default(field: Any, _others: object) -> Any:
    """Return the default of a field, as `msgspec.inspect` describes that."""
    default = default_of(field)
    return msgspec.UNSET if default is msgspec.NODEFAULT else default


class ExactDecoder(UncheckedDecoder):
    """Decodes one type. `hook` is the `dec_hook` of msgspec."""

    def __init__(
        self, annotation: Any, hook: Callable[..., Any] | None, shape: Shape | None = None
    ) -> None:
        super().__init__(annotation, hook)
        shape = shape or Shape(annotation, "a field")
        classes = {get_origin(cls) or cls: kind for cls, kind in shape.classes.items()}
        records = [cls for cls, kind in classes.items() if hasattr(kind, "fields")]
        self._has_defaults = any(
            not each.required
            for cls in records
            if not issubclass(cls, tuple)
            for each in classes[cls].fields
        )
        has_code = any(
            hasattr(cls, name) for cls in records for name in (*HOOKS, MIGRATE, "__attrs_attrs__")
        )
        self.is_divided = has_code or (self._has_defaults and shape.has_models)
        """Whether msgspec cannot decode it, as when that would run code of its records."""

    def decode(self, packed: Any) -> Any:
        """Return the value. Raises Misfit, or what msgspec does for one of another type."""
        if not self.is_divided:
            value = self._decode(packed)
            # Another encoding may mean that a default has taken the place of a renamed field.
            if not self._has_defaults or encode(value) == bytes(packed):
                return value
        if isinstance(self._parts[0], kinds.UnionType):
            return self._assemble_union(packed)
        return self._assemble(packed)

    @functools.cached_property
    def _members(self) -> list[Self]:
        """The decoders of a union's records and containers, after one for all other members."""
        parts = self._parts[1]
        plain = [each for each in parts if not (each.is_divided or each._has_defaults)]
        joined = [self._for_part(Union[*(each._annotation for each in plain)])] if plain else []
        return joined + [each for each in parts if each not in plain]

    def _assemble_union(self, packed: Any) -> Any:
        """Msgspec allows only members whose encodings differ, so at most one takes the value."""
        for each in self._members[:-1]:
            with contextlib.suppress(msgspec.ValidationError):
                return each.decode(packed)
        return self._members[-1].decode(packed)

    @functools.cached_property
    def _places(self) -> dict[str, Place]:
        kind, parts = self._parts
        return {
            field.name: Place(
                part._annotation,
                part._widened,
                None if field.required else functools.partial(make_default, field),
            )
            for field, part in zip(kind.fields, parts, strict=True)
        }

    def _widened(self, value: object) -> object:
        found = self.decode(msgspec.msgpack.encode(value, enc_hook=store_model))
        require_same(value, found, is_exact=False)
        return found

    def _assemble_record(self, packed: Any) -> Any:
        kind, parts = self._parts
        cls, found, stored = get_origin(kind.cls) or kind.cls, self._divide(packed), Stored()
        for field, part in zip(kind.fields, parts, strict=True):
            if (raw := found.pop(field.encode_name, None)) is None:
                continue
            try:
                stored.values[field.name] = stored.typed[field.name] = part.decode(raw)
            except (ValueError, TypeError, msgspec.MsgspecError) as error:
                stored.values[field.name], stored.errors[field.name] = _plain(raw), error
        stored.values = {key: _plain(raw) for key, raw in found.items()} | stored.values
        is_strict = issubclass(cls, tuple) or getattr(kind, "forbid_unknown_fields", False)
        fields = stored.fitted(cls, self._places, "forbid" if is_strict else None)[0]
        if isinstance(kind, kinds.TypedDictType):
            return {name: each for name, each in fields.items() if each is not msgspec.UNSET}
        return new_record(cls, fields)

    def _divide(self, packed: Any) -> dict[str, Raw]:
        """Return the encoded fields of a record by their keys. Raises for another tag or kind."""
        kind = self._parts[0]
        tag = getattr(kind, "tag", None)
        if isinstance(kind, kinds.NamedTupleType) or getattr(kind, "array_like", False):
            row = decode(packed, type=list[Raw])
            keys = [kind.tag_field] if tag is not None else []
            keys += [each.encode_name for each in kind.fields]
            found = dict(zip([*keys, *map(str, range(len(keys), len(row)))], row, strict=False))
        else:
            found = decode(packed, type=dict[str, Raw])
        if tag is not None and decode(found.pop(kind.tag_field, encode(tag))) != tag:
            raise msgspec.ValidationError(f"Expected the tag {tag!r}")
        return found


def _plain(raw: Raw) -> object:
    """Return a value without its type, or still encoded if only a type can decode it."""
    with contextlib.suppress(TypeError, msgspec.MsgspecError):  # such as for records as keys
        return decode(raw)
    return raw.copy()
