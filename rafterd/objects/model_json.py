"""Pydantic models as JSON, and validators that are more lenient than their own."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator
from datetime import datetime, time, timezone
from typing import Any, Final
from zoneinfo import ZoneInfo

from rafterd.objects.records import field_names, is_record, per_class, set_attribute

CONSTRAINTS: Final = frozenset(
    {"gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern", "now_op",
     "max_digits", "decimal_places", "tz_constraint"}
)  # fmt: skip
ATOMS: Final = frozenset({type(None), bool, int, float, str})
VALIDATOR_ERROR: Final = "after_validator"
"""The type of the errors that `checking_validator` has for the application's own validators."""
_INPUTS: Final = {"str": (str,), "int": (str, int), "float": (str, int, float)}
_REFUSALS: Final = (ValueError, AssertionError)
NOT_SCHEMAS: Final = ("default", "metadata", "serialization", "expected")


def to_json(model: Any, **options: bool) -> str:
    """Return the JSON of a model. Raises ValueError."""
    return str(model.model_dump_json(by_alias=True, round_trip=True, **options))


def from_json(cls: Any, text: Any, *, was_valid: bool) -> Any:
    """Validate JSON. With `was_valid`, only its types have to match. Raises ValueError."""
    try:
        return with_plain_zones(cls.model_validate_json(text))
    except ValueError:
        if was_valid:
            with contextlib.suppress(Exception):
                return with_plain_zones(_lenient_validator(cls).validate_json(text))
        raise


def from_stored_json(cls: Any, text: str) -> Any:
    """Do as `from_json` for what was valid, whichever exception an `after` validator raises."""
    try:
        return from_json(cls, text, was_valid=True)
    except Exception:
        with contextlib.suppress(Exception):
            return with_plain_zones(_lenient_validator(cls, Exception).validate_json(text))
        raise


def key_of(name: str, info: Any) -> str:
    """Return the key of a field in `to_json`."""
    return str(info.serialization_alias or name)


def input_key(name: str, info: Any) -> str:
    """Return a key under which a field is validated."""
    if info.validation_alias is None:
        return name
    choices = getattr(info.validation_alias, "choices", [info.validation_alias])
    return next((each for each in choices if isinstance(each, str)), name)


@per_class
def _keys(cls: Any) -> list[tuple[str, str]]:
    return [(name, key_of(name, info)) for name, info in cls.model_fields.items()]


def objects_in(value: Any, data: Any) -> Iterator[tuple[Any, dict[str, Any]]]:
    """Yield the models in a value, outer ones first, each with its part of the parsed JSON."""
    parts: Any = ()
    if getattr(value, "__pydantic_root_model__", False):
        parts = [(value.root, data)]
    elif isinstance(value, list | tuple) and isinstance(data, list):
        parts = zip(value, data, strict=False)
    elif isinstance(value, dict) and isinstance(data, dict):
        parts = zip(value.values(), data.values(), strict=False)
    elif hasattr(value, "model_fields_set") and isinstance(data, dict):
        yield value, data
        parts = [(vars(value).get(name), data.get(key)) for name, key in _keys(type(value))]
    for each, found in parts:
        if type(found) not in ATOMS:
            yield from objects_in(each, found)


@per_class
def has_varying_defaults(cls: Any) -> bool:
    """Tell whether a model, or one within it, has a default factory other than a container."""
    containers = list, dict, set, tuple, frozenset
    return any(each.get("default_factory", list) not in containers for each in schemas_in(cls))


def is_own(function: Any) -> bool:
    """Tell whether a function is the application's, and not pydantic's."""
    module = getattr(getattr(function, "func", function), "__module__", None) or ""
    return not module.startswith("pydantic.")


def schemas_in(cls: Any) -> Iterator[dict[str, Any]]:
    """Yield all dicts in the core schema of a model."""
    return dicts_in(cls.__pydantic_core_schema__)


def dicts_in(part: Any) -> Iterator[dict[str, Any]]:
    """Yield all dicts in a part of a core schema."""
    pending = [part]
    while pending:
        schema = pending.pop()
        if isinstance(schema, dict):
            yield schema
            pending += schema.values()
        elif isinstance(schema, list | tuple):
            pending += schema


def new_model(cls: Any, fields: dict[str, Any], extra: object, given: set[str]) -> Any:
    """Return a model with these attributes, and run none of its code."""
    model = object.__new__(cls)
    object.__setattr__(model, "__dict__", fields)
    object.__setattr__(model, "__pydantic_fields_set__", given)
    if not cls.__pydantic_root_model__:
        object.__setattr__(model, "__pydantic_extra__", extra)
        object.__setattr__(model, "__pydantic_private__", None)
    return model


@functools.lru_cache(maxsize=256)
def _lenient_validator(cls: Any, refusals: Any = _REFUSALS) -> Any:
    from pydantic_core import SchemaValidator

    return SchemaValidator(lenient_schema(cls.__pydantic_core_schema__, refusals))


def lenient_schema(schema: Any, refusals: Any, keeps_checks: bool = False) -> Any:
    """Return a core schema without constraints, whose validators let a refused value pass.

    `refusals` are the exceptions by which `after` validators and `model_post_init` refuse.
    """
    if isinstance(schema, list | tuple):
        return type(schema)(lenient_schema(each, refusals, keeps_checks) for each in schema)
    if not isinstance(schema, dict):
        return schema
    if not isinstance(kind := schema.get("type"), str):
        return {key: lenient_schema(each, refusals, keeps_checks) for key, each in schema.items()}
    made = {
        key: each if key in NOT_SCHEMAS else lenient_schema(each, refusals, keeps_checks)
        for key, each in schema.items()
        if key not in (("now_op",) if keeps_checks else CONSTRAINTS)
    }
    last = "function-plain" if keeps_checks else "function-after"
    if kind in ("function-before", "function-wrap", last):
        call, caught = made["function"], refusals if keeps_checks or kind == last else _REFUSALS
        is_wrap = kind == "function-wrap"
        call["function"] = functools.partial(_tolerate, call["function"], caught, is_wrap)
    elif kind == "function-after" and is_own(function := made["function"]["function"]):
        made["function"]["function"] = functools.partial(_label_refusal, function)
    if keeps_checks and kind == "function-after" and made["schema"]["type"] in _INPUTS:
        inputs = _INPUTS[made["schema"]["type"]]
        return around(made, "function-wrap", functools.partial(_unless_converted, inputs))
    if kind != "model":
        return made
    # Pydantic would use the validator that the class has, so a stand-in takes the attributes.
    finish = functools.partial(_from_stand_in, made["cls"], made.pop("post_init", None), refusals)
    made |= {"cls": _StandIn, "custom_init": False}
    return around(made, "function-after", finish)


def around(schema: dict[str, Any], kind: str, function: object) -> dict[str, Any]:
    """Return a core schema within a validator function, which takes over its reference."""
    outer = {"type": kind} | ({"ref": schema.pop("ref")} if "ref" in schema else {})
    return outer | {"schema": schema, "function": {"type": "no-info", "function": function}}


def _label_refusal(validator: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return validator(*arguments)
    except Exception as error:  # noqa: BLE001 - such as the HTTP error of a web framework
        from pydantic_core import PydanticCustomError

        raise PydanticCustomError(VALIDATOR_ERROR, "{text}", {"text": repr(error)}) from None


def _unless_converted(inputs: Any, value: Any, validate: Callable[[Any], Any]) -> Any:
    """Pass a value of another type than `inputs`, which the field's validator may have made."""
    return validate(value) if isinstance(value, inputs) else value


class _StandIn:
    __slots__ = (
        "__dict__",
        "__pydantic_extra__",
        "__pydantic_fields_set__",
        "__pydantic_private__",
    )


def _from_stand_in(cls: Any, post_init: str | None, refusals: Any, found: Any) -> Any:
    extra = getattr(found, "__pydantic_extra__", None)
    model = new_model(cls, vars(found), extra, found.__pydantic_fields_set__)
    if post_init:
        _tolerate(getattr(model, post_init), refusals, False, None)
    return model


def _tolerate(
    validator: Callable[..., Any], caught: Any, is_wrap: bool, value: Any, *more: Any
) -> Any:
    try:
        return validator(value, *more)
    except caught:
        return more[0](value) if is_wrap else value


def with_plain_zones(value: Any) -> Any:
    """Replace pydantic's time zones in a new model, since a snapshot could not restore them."""
    cls = type(value)
    if cls in ATOMS or (cls is list and ATOMS.issuperset(map(type, value))):
        return value
    if isinstance(value, datetime | time):
        offset = None if isinstance(value.tzinfo, ZoneInfo | timezone) else value.utcoffset()
        return value if offset is None else value.replace(tzinfo=timezone(offset))
    if cls is dict:
        return dict(map(with_plain_zones, value.items()))
    if cls in (list, tuple, set, frozenset):
        return cls(map(with_plain_zones, value))
    if is_record(cls) or hasattr(cls, "model_validate_json"):
        for name in field_names(cls) if is_record(cls) else [*vars(value)]:
            if type(each := getattr(value, name)) not in ATOMS:
                set_attribute(value, name, with_plain_zones(each))
    return value
