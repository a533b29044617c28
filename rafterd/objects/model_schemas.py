"""Validators that are made from parts of a model's core schema: type checks, and field parsers."""

from __future__ import annotations

import functools
from collections.abc import Callable
from types import UnionType
from typing import Any, Final, TypeAlias, Union, get_args, get_origin

from rafterd.objects.misfits import Misfit, name_of
from rafterd.objects.model_json import (
    CONSTRAINTS,
    StandIn,
    around,
    is_own,
    new_model,
    rewritten,
    schemas_in,
)
from rafterd.objects.models import ModelField, fields_of, is_model
from rafterd.objects.sameness import require_same
from rafterd.objects.unchecked import new_record

Schema: TypeAlias = dict[str, Any]
_OWN_SCHEMA: Final = "__get_pydantic_core_schema__"


def node_of(cls: Any) -> Schema:
    """Return the part of a model's core schema that makes its instances."""
    fields_of(cls)  # completes a schema that was deferred
    return next(one for one in schemas_in(cls) if one.get("type") == "model" and one["cls"] is cls)


def field_schema(cls: Any, name: str) -> Schema:
    """Return the schema of a field, with its validators."""
    part: Schema = node_of(cls)["schema"]
    if cls.__pydantic_root_model__:
        return part
    while part["type"] != "model-fields":  # a validator of the whole model
        part = part["schema"]
    found: Schema = part["fields"][name]["schema"]
    return found


def validator_in(cls: Any, part: Schema, rewrite: Callable[[Schema], Schema]) -> Any:
    """Return a validator of a part of a model's schema, with the model's configuration."""
    from pydantic_core import SchemaValidator

    definitions = cls.__pydantic_core_schema__.get("definitions", [])
    whole = {"type": "definitions", "schema": part, "definitions": definitions}
    return SchemaValidator(rewritten(whole, rewrite), node_of(cls).get("config"))


def own_function(part: Schema) -> Any:
    """Return the application's function in a part of a schema, or None."""
    function = part["function"]["function"] if part["type"].startswith("function-") else None
    return function if function and is_own(function) else None


def inner_of(part: Schema) -> Schema:
    """Return what a part of a schema wraps, with its reference."""
    inner: Schema = part.get("schema", {"type": "any"})
    return inner | ({"ref": part["ref"]} if "ref" in part else {})


def for_finished(part: Schema, check: Callable[[Any, Any], Any]) -> Schema:
    """Return a part of a schema for values that it has made, so without what converts raw input.

    Models are passed to `check(cls, model)`.
    """
    kind = part["type"]
    if kind == "model":
        call = {"type": "no-info", "function": functools.partial(check, part["cls"])}
        return inner_of(part | {"schema": {"type": "function-plain", "function": call}})
    if kind == "tagged-union" and callable(part["discriminator"]):
        return inner_of(
            part | {"schema": {"type": "union", "choices": [*part["choices"].values()]}}
        )
    function = part["function"]["function"] if kind.startswith("function-") else None
    name = getattr(function, "__qualname__", "")
    is_decoder = kind == "json" or name.startswith(("EncodedStr.", "EncodedBytes."))
    if is_decoder or (own_function(part) and kind != "function-after"):
        return inner_of(part)
    return {key: part[key] for key in part if key not in ("now_op", "validation_alias")}


def require_instance(cls: Any, model: Any) -> Any:
    """Return a model. Raises Misfit if it is not of a class."""
    if not isinstance(model, cls):
        raise Misfit(f"its {type(model).__name__} is no {name_of(cls)}")
    return model


def _only_types(part: Schema) -> Schema:
    part = _without_constraints(for_finished(part, require_instance))
    return inner_of(part) if own_function(part) else part


def _without_constraints(part: Schema) -> Schema:
    return {key: part[key] for key in part if key not in CONSTRAINTS}


def widened(field: ModelField, value: object) -> object:
    """Return an equal value of a field's type, such as a Decimal for an int, or raise."""
    cls = type(value)
    if cls is field.info.annotation or _is_optional_own(field, cls):
        return value
    found = _type_check(field)(value)
    require_same(value, found, is_exact=False)
    return found


def _is_optional_own(field: ModelField, cls: type) -> bool:
    """Tell whether a field is a union with a class whose own schema may take only raw input."""
    annotation = field.info.annotation
    is_union = get_origin(annotation) in (Union, UnionType)
    return is_union and hasattr(cls, _OWN_SCHEMA) and cls in get_args(annotation)


@functools.lru_cache(maxsize=4096)
def _type_check(field: ModelField) -> Callable[[Any], object]:
    from pydantic import ConfigDict, TypeAdapter
    from pydantic_core import SchemaValidator

    # In a tuple, since a model or a dataclass would refuse the configuration.
    # The type checker takes this subscript for an annotation, but it is built at run time.
    annotation: Any = tuple[field.info.annotation]  # type: ignore[name-defined]
    adapter = TypeAdapter(annotation, config=ConfigDict(arbitrary_types_allowed=True))
    validate = SchemaValidator(rewritten(adapter.core_schema, _only_types)).validate_python
    return lambda value: validate((value,))[0]


@functools.lru_cache(maxsize=4096)
def bare_parser(field: ModelField) -> Callable[[bytes], Any]:
    """Return what reads `ModelField.dump`, and runs no validator or constructor. Raises NoImage."""
    from pydantic_core import SchemaValidator

    return SchemaValidator(rewritten(field.adapter.core_schema, _without_code)).validate_json


def _without_code(part: Schema) -> Schema:
    part, kind = _without_constraints(part), part["type"]
    if kind in ("model", "dataclass"):
        plain = {key: part[key] for key in part if key not in ("post_init", "custom_init", "slots")}
        finish = functools.partial(_from_stand_in, part["cls"])
        return around(plain | {"cls": StandIn}, "function-after", finish)
    if own_function(part) and kind == "function-plain":
        return part | {"function": {"type": "no-info", "function": _refuse}}
    return inner_of(part) if own_function(part) else part


def _from_stand_in(cls: Any, found: Any) -> Any:
    if not is_model(cls):
        return new_record(cls, vars(found))
    extra = getattr(found, "__pydantic_extra__", None)
    return new_model(cls, vars(found), extra, found.__pydantic_fields_set__)


def _refuse(_value: object) -> None:
    raise Misfit("only a validator can make a type in it")


def dump_field(model: Any, name: str) -> bytes:
    """Return the JSON that a model's own serializer makes of a field."""
    from pydantic_core import to_json

    is_root = model.__pydantic_root_model__
    data = model.__pydantic_serializer__.to_python(
        model, mode="json", include=None if is_root else {name}, by_alias=False, round_trip=True,
        warnings=False,
    )  # fmt: skip
    return to_json(data if is_root else data[name])


@functools.lru_cache(maxsize=4096)
def parser_of(cls: Any, name: str, *, runs_after: bool, is_lenient: bool) -> Callable[[bytes], Any]:
    """Return what reads `dump_field`: the field's validators, the `after` ones only on request."""

    def rewrite(part: Schema) -> Schema:
        if part["type"] == "function-after" and own_function(part) and not runs_after:
            return inner_of(part)
        return _without_constraints(part) if is_lenient else part

    field = {"type": "model-field", "schema": field_schema(cls, name)}
    validator = validator_in(cls, {"type": "model-fields", "fields": {name: field}}, rewrite)
    return lambda text: validator.validate_json(b'{"%s":%s}' % (name.encode(), text))[0][name]
