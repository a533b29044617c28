"""Validates a pydantic model again before it is stored, since an assignment is not validated.

Its own JSON may not do as the input: that masks secrets, and may omit or rename fields.
"""

from __future__ import annotations

import contextlib
import json
import math
from collections.abc import Collection, Iterable, Iterator, Sized
from decimal import Decimal
from typing import Any, Final

from rafterd.objects.model_code import has_late_code, is_only_rounded, is_rewritten
from rafterd.objects.model_json import (
    VALIDATOR_ERROR,
    input_key,
    key_of,
    objects_in,
    to_json,
)
from rafterd.objects.model_skipping import Kept, checking_validator
from rafterd.objects.models import attributes_in, fields_of, is_model

MASK: Final = "**********"
_TYPE_ERRORS: Final = (
    "_type",
    "_parsing",
    "enum",
    "literal_error",
    "union_tag_invalid",
    "is_instance_of",
)
_NUMBER_ERRORS: Final = ("int_type", "float_type", "bool_type")
_LAYOUT_ERRORS: Final = ("missing", "extra_forbidden")
"""These may come from a model's serializers and aliases, and not from its values."""


def checked_input(model: Any, kept: Kept = frozenset()) -> tuple[str, list[Any]]:
    """Return JSON from which a model's class can make it again, and pydantic's errors for that."""
    text = _input_of(model, ())
    errors = _errors(type(model), text, kept)
    if refused := [each for each in errors if each["type"] not in _LAYOUT_ERRORS]:
        text = _input_of(model, {key for each in refused for key in each["loc"]})
        errors = _errors(type(model), text, kept)
    return text, [each for each in errors if not _is_due_to_json(model, each)]


def _is_due_to_json(model: Any, error: Any) -> bool:
    """Tell whether an error is about a type that is right in the model, such as a tuple key."""
    if error["type"] in _LAYOUT_ERRORS:
        return not _is_in_raw_value(model, error["loc"][:-1])
    return error["type"].endswith(_TYPE_ERRORS) and all(
        fields_of(type(each))[name].has_type(value)
        for each in [model, *(inner for inner, _ in objects_in(model, _plain(model)))]
        for name, value, info in _declared(each)
        if {name, input_key(name, info)} & {"root", *error["loc"]}
    )


def _is_in_raw_value(model: Any, place: Iterable[object]) -> bool:
    """Tell whether a place has no model, and a wrong type, as where a dict was assigned."""
    owner, name = _field_at(model, place)
    is_given = name in owner.model_fields_set
    return is_given and not fields_of(type(owner))[name].has_type(vars(owner)[name])


def is_due_to_edit(error: Any, model: Any, read: Any, read_errors: list[Any]) -> bool:
    """Tell whether an edit has caused an error. `read` is the model as it was read, or None.

    A validator may reject its own result, or clear or rewrite a value after its constraints. So
    such errors count only where the model that was read has none.
    """
    (owner, name), (former, _) = _field_at(model, error["loc"]), _field_at(read, error["loc"])
    cls, kind = type(owner), error["type"]
    earlier = [each for each in read_errors if _keys(each) == _keys(error)]
    was_accepted = not earlier and type(former) is cls
    if name and is_rewritten(type(model), cls, name):
        if not earlier and is_only_rounded(type(model), cls, name) and _is_beyond_rounding(error):
            return True
        is_checked = cls.model_config.get("validate_assignment")
        return was_accepted and not is_checked and _has_passed(former, name, error)
    may_be_rewritten = kind.startswith(("string_", "too_")) or error["input"] is None
    if kind == VALIDATOR_ERROR or (may_be_rewritten and has_late_code(cls)):
        return was_accepted
    return _gist(error) not in map(_gist, earlier)


def _is_beyond_rounding(error: Any) -> bool:
    """Tell whether a number is further out of its bounds than rounding can take a valid one."""
    with contextlib.suppress(LookupError, ArithmeticError, ValueError):
        [(kind, bound)] = error["ctx"].items()
        value, bound = Decimal(str(error["input"])), Decimal(str(bound))
        if kind in ("ge", "gt"):
            return value < math.floor(bound)
        return kind in ("le", "lt") and value > math.ceil(bound)
    return False


def _has_passed(model: Any, name: str, error: Any) -> bool:
    """Tell whether a field's value shows that its check accepts what the model's code makes."""
    value, kind = vars(model).get(name), error["type"]
    if kind == "too_long" and error["loc"][-1:] in ((), (_key(model, name),)):
        return True  # the check is of the container, so it needs no item
    is_empty = value is None or (isinstance(value, Sized) and not len(value))
    return not is_empty and (name in model.model_fields_set or kind != VALIDATOR_ERROR)


def _key(model: Any, name: str) -> str:
    return input_key(name, fields_of(type(model))[name].info)


def _keys(error: Any) -> list[str]:
    return [each for each in error["loc"] if isinstance(each, str)]


def _gist(error: Any) -> object:
    return error["msg"], None if isinstance(error["input"], dict) else error["input"]


def _field_at(value: Any, place: Iterable[object]) -> tuple[Any, str]:
    """Return the last model on the way to the place of an error, and its field or nothing."""
    owner, field = value, ""
    for step in place:
        value = value.root if getattr(value, "__pydantic_root_model__", False) else value
        parts: Any = enumerate(value) if isinstance(value, list | tuple) else ()
        if is_model(type(value)):
            names = {input_key(name, info): name for name, _, info in _declared(value)}
            field = names.get(str(step), "")
            parts = [(step, vars(value)[field])] if field else ()
        elif isinstance(value, dict):
            parts = value.items()
        # A step may also name a member of a union.
        value = next((each for key, each in parts if step in (key, str(key))), value)
        if is_model(type(value)):
            owner, field = value, ""
    return owner, "root" if getattr(owner, "__pydantic_root_model__", False) else field


def _errors(cls: Any, text: str, kept: Kept, strict: bool | None = None) -> list[Any]:
    from pydantic import ValidationError

    try:
        checking_validator(cls, kept).validate_json(text, strict=strict)
    except ValidationError as error:
        found = error.errors(include_url=False)
        if strict is None and not any(each["type"] in _NUMBER_ERRORS for each in found):
            # Behind a validator, a strict date refuses its JSON.
            return _errors(cls, text, kept, False)
        return found
    return []


def _input_of(model: Any, refused: Collection[object]) -> str:
    """Complete a model's JSON. The `refused` keys lose their serializers, and their defaults."""
    try:
        text = to_json(model, warnings=False)
        data = _unmasked(model, json.loads(text)) if MASK in text else json.loads(text)
    except ValueError:  # such as for bytes that are not UTF-8
        data = _plain(model)
    moves: list[tuple[dict[str, Any], str, str | None]] = []
    for each, found in objects_in(model, data):
        for name, value, info in _declared(each):
            key, wanted = key_of(name, info), input_key(name, info)
            is_lost = type(value) is float and not math.isfinite(value)  # its JSON is null
            if key not in found or wanted in refused or is_lost:
                found[key] = _plain(value)
            is_unset = wanted in refused and name not in each.model_fields_set
            if is_unset and (value is info.default or value == info.default):
                moves.append((found, key, None))
            elif wanted != key:
                moves.append((found, key, wanted))
    for found, target, value in [(found, to, found.pop(key)) for found, key, to in moves]:
        if target is not None:
            found[target] = value
    return json.dumps(data, ensure_ascii=False, separators=(",", ":"))


def _declared(model: Any) -> Iterator[tuple[str, Any, Any]]:
    fields = fields_of(type(model))
    for name, value in attributes_in(model).items():
        if name in fields:
            yield name, value, fields[name].info


def _unmasked(model: Any, data: Any) -> Any:
    """Put the secrets of a model into its parsed JSON."""

    def merged(masked: Any, plain: Any) -> Any:
        if isinstance(masked, dict) and isinstance(plain, dict):
            return {key: merged(each, plain.get(key, each)) for key, each in masked.items()}
        if isinstance(masked, list) and isinstance(plain, list) and len(masked) == len(plain):
            return [*map(merged, masked, plain)]
        return plain if masked == MASK else masked

    return merged(data, _plain(model))


def _plain(value: Any) -> Any:
    """Return a value as parsed JSON, without the serializers of models."""
    from pydantic_core import to_jsonable_python

    if is_model(type(value)):
        found = {key_of(name, info): _plain(each) for name, each, info in _declared(value)}
        return found["root"] if value.__pydantic_root_model__ else found
    if hasattr(value, "get_secret_value"):
        return _plain(value.get_secret_value())
    if isinstance(value, dict):
        value = {key: _plain(each) for key, each in value.items()}
    elif isinstance(value, list | tuple | set | frozenset):
        return [*map(_plain, value)]
    elif isinstance(value, bytes):
        with contextlib.suppress(UnicodeError):
            return value.decode()
        return "?" * len(value)
    return to_jsonable_python(value, serialize_unknown=True)
