"""Tells another version of a type from another type, for a value that cannot be decoded.

Stored values carry no name of their type, so only their structure can tell.
"""

from __future__ import annotations

import json
from enum import Enum, EnumType
from types import UnionType
from typing import Any, Literal, NamedTuple, Union, get_args, get_origin, get_type_hints

import msgspec
import msgspec.inspect as kinds

from rafterd.objects.model_json import key_of
from rafterd.objects.models import fields_of, is_model, open_form
from rafterd.objects.unchecked import bare


class _Field(NamedTuple):
    keys: tuple[str, ...]
    is_required: bool
    annotation: Any


def resembles(annotation: Any, found: Any) -> bool:
    """Tell whether plain data has the structure of a record or an enumeration in a type."""
    annotation = bare(annotation)
    cls, inner = get_origin(annotation) or annotation, get_args(annotation)
    if cls in (Union, UnionType):
        return any(resembles(each, found) for each in inner)
    if choices := _choices(annotation):
        return type(found) in map(type, choices)
    if is_model(cls):
        return _resembles_model(cls, found)
    if not isinstance(found, list | dict):
        return False
    try:
        kind: Any = kinds.type_info(annotation)
    except TypeError:  # only pydantic knows it
        return False
    if hasattr(kind, "fields"):
        return _resembles_record(cls, kind, found)
    if not inner or isinstance(kind, kinds.DictType) != isinstance(found, dict):
        return False
    if isinstance(kind, kinds.TupleType):
        return len(inner) == len(found) and any(map(resembles, inner, found))
    if isinstance(found, dict):
        has_known_key = any(each in found for each in _choices(bare(inner[0])))
        return has_known_key or any(resembles(inner[-1], each) for each in found.values())
    return any(resembles(inner[0], each) for each in found)


def _resembles_model(cls: Any, found: Any) -> bool:
    if isinstance(found, str | bytes | msgspec.msgpack.Ext):
        try:
            text, image = open_form(cls, found)
            found = json.loads(text) if text else {key: each[0] for key, each in image[2].items()}
        except ValueError:
            return False
    infos = {name: field.info for name, field in fields_of(cls).items() if not field.info.exclude}
    if cls.__pydantic_root_model__:
        return resembles(infos["root"].annotation, found)
    fields = [
        _Field((key_of(name, info), name), info.is_required(), info.annotation)
        for name, info in infos.items()
    ]
    return isinstance(found, dict) and _has_fields(fields, found)


def _resembles_record(cls: Any, kind: Any, found: Any) -> bool:
    hints, tag = get_type_hints(cls), getattr(kind, "tag", None)
    fields = [
        _Field((each.encode_name,), each.required, hints.get(each.name)) for each in kind.fields
    ]
    is_row = isinstance(kind, kinds.NamedTupleType) or getattr(kind, "array_like", False)
    if is_row != isinstance(found, list):
        return False
    if tag is not None:
        return bool(found[:1] == [tag] if is_row else found.get(kind.tag_field) == tag)
    if is_row:
        annotations = [each.annotation for each in fields]
        return len(fields) == len(found) and any(map(resembles, annotations, found))
    return _has_fields(fields, found)


def _has_fields(fields: list[_Field], found: dict[Any, Any]) -> bool:
    """Tell whether a record has most fields or no others, all required ones, and the same tags."""
    shared = 0
    for keys, is_required, annotation in fields:
        values = [found[key] for key in keys if key in found]
        choices = get_args(annotation) if get_origin(annotation) is Literal else ()
        has_other_tag = values and len(choices) == 1 and values[0] != _plain(choices[0])
        if has_other_tag or (is_required and not values):
            return False
        shared += bool(values)
    return 2 * shared > len(fields) or 0 < shared == len(found)


def _choices(annotation: Any) -> list[object]:
    """Return the values of an enumeration or a Literal; none for other types."""
    if get_origin(annotation) is Literal:
        return [*map(_plain, get_args(annotation))]
    return [*map(_plain, annotation)] if isinstance(annotation, EnumType) else []


def _plain(choice: object) -> object:
    return choice.value if isinstance(choice, Enum) else choice
