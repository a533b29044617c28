"""Validators that leave out a model's own code, for values that have already passed it."""

from __future__ import annotations

import functools
from collections.abc import Callable
from enum import Enum, auto
from typing import Any, TypeAlias

from rafterd.objects.model_json import (
    CONSTRAINTS,
    NOT_SCHEMAS,
    around,
    dicts_in,
    input_key,
    is_own,
    lenient_schema,
    schemas_in,
)
from rafterd.objects.models import ImageReader, fields_of, is_model
from rafterd.objects.records import per_class

Kept: TypeAlias = frozenset[tuple[str, int]]
"""The keys and signatures of the fields that validation would change."""


class Runs(Enum):
    """Which of its code a model needs in order to be read. Each member includes those before."""

    NOTHING = auto()
    INITIALIZERS = auto()
    """`model_post_init` and the model's `after` validators, but their assignments to fields are
    undone. They may make other attributes, such as an index."""
    PARSERS = auto()
    """The validators of fields, which may be all that knows a type."""


@functools.lru_cache(maxsize=256)
def reading_validator(cls: Any, runs: Runs | None, kept: Kept) -> Any:
    """Return a lenient validator without the code of `kept` fields. None runs all other code."""
    from pydantic_core import SchemaValidator

    def replace(kind: str, function: Any, owner: Any, name: str) -> Any:
        if not is_model_validator(cls, function):
            is_run = runs in (None, Runs.PARSERS) and not _is_kept(owner, name, kept)
            return function if is_run else _passing(kind)
        if runs is None:
            return function
        is_run = kind == "function-after" and runs is not Runs.NOTHING
        return functools.partial(_keep_fields, function) if is_run else _passing(kind)

    initialize = runs and (_set_private if runs is Runs.NOTHING else _post_init)
    schema = rewired(cls.__pydantic_core_schema__, replace, initialize)
    return SchemaValidator(lenient_schema(schema, Exception))


@functools.lru_cache(maxsize=256)
def checking_validator(cls: Any, kept: Kept) -> Any:
    """Return a validator for a model's own output, which skips checks of raw input and of time.

    The checks see `kept` fields as they are, and not as their validators would make them again.
    """
    from pydantic_core import SchemaValidator

    def replace(kind: str, function: Any, owner: Any, name: str) -> Any:
        is_late = kind == "function-after"
        if is_model_validator(cls, function):
            return function if is_late else _passing(kind)
        if not _is_kept(owner, name, kept):
            return function
        return functools.partial(_only_check, function) if is_late else _passing(kind)

    schema = cls.__pydantic_core_schema__
    schema = rewired(schema, replace) if kept else schema
    return SchemaValidator(lenient_schema(schema, Exception, keeps_checks=True))


def rewired(
    schema: Any, replace: Callable[..., Any], initialize: Any = None, place: Any = (None, "")
) -> Any:
    """Copy a core schema with `replace(kind, function, model, field)` for the application's code.

    `initialize(model)`, if given, takes the place of each `model_post_init`.
    """
    if isinstance(schema, list | tuple):
        return type(schema)(rewired(each, replace, initialize, place) for each in schema)
    if not isinstance(schema, dict):
        return schema
    kind = schema.get("type")
    if not isinstance(kind, str):  # the fields of a record, or the choices of a union
        return {key: rewired(each, replace, initialize, place) for key, each in schema.items()}
    if kind == "model":
        place = schema["cls"], "root" if schema.get("root_model") else ""
    made = dict(schema)
    for key in [each for each in schema if each not in NOT_SCHEMAS]:
        if kind == "model-fields" and key == "fields":
            made[key] = {
                name: rewired(each, replace, initialize, (place[0], name))
                for name, each in schema[key].items()
            }
        else:
            made[key] = rewired(schema[key], replace, initialize, place)
    if kind.startswith("function-") and _is_validator(function := made["function"]["function"]):
        made["function"]["function"] = replace(kind, function, *place)
    if kind == "model" and initialize and made.pop("post_init", None):
        return around(made, "function-after", initialize)
    return made


def _is_validator(function: Any) -> bool:
    """Tell whether a function is the application's, or wraps its validator of pydantic 1."""
    return is_own(function) or getattr(function, "__module__", "").endswith("_decorators_v1")


def is_model_validator(cls: Any, function: Any) -> bool:
    """Tell whether a function validates a whole model, which is `cls` or one within it."""
    return function in _model_validators(cls)


@per_class
def _model_validators(cls: Any) -> list[Any]:
    found = [getattr(each.get("cls"), "__pydantic_decorators__", None) for each in schemas_in(cls)]
    return [one.func for each in found if each for one in each.model_validators.values()]


@per_class
def has_one_reading(cls: Any) -> bool:
    """Tell whether a lenient validator makes the same of a valid input as the model's own.

    It does not call an `__init__`, and the checks that it lacks may choose within a union.
    """
    for each in schemas_in(cls):
        if each.get("custom_init") is True:
            return False
        for one in dicts_in(each["choices"]) if each.get("type") == "union" else ():
            is_code = callable(one.get("function")) and _is_validator(one["function"])
            if is_code or one.keys() & {"schema_ref", "post_init", *CONSTRAINTS}:
                return False
    return True


def _is_kept(owner: Any, name: str, kept: Kept) -> bool:
    field = fields_of(owner).get(name) if owner else None
    return field is not None and (input_key(name, field.info), field.signature) in kept


def _passing(kind: str) -> Callable[..., Any]:
    if kind == "function-wrap":
        return lambda value, validate, *_: validate(value)
    return lambda value, *_: value


def _only_check(validator: Callable[..., Any], value: Any, *more: Any) -> Any:
    validator(value, *more)
    return value


def _set_private(model: Any) -> Any:
    return ImageReader().with_private(model, {})


def _post_init(model: Any) -> Any:
    return _keep_fields(type(model).model_post_init, model, None)


def _keep_fields(function: Callable[..., Any], model: Any, *more: Any) -> Any:
    """Run a model's code, and undo its assignments to the fields that the JSON has."""
    if not is_model(type(model)):
        return function(model, *more)
    stored = {name: each for name, each in vars(model).items() if name in model.model_fields_set}
    try:
        function(model, *more)
    finally:
        vars(model).update(stored)
    return model
