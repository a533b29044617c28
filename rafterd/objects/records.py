"""Reads and writes the attributes of dataclasses, attrs classes and structs."""

from __future__ import annotations

import copy
import dataclasses
import functools
import inspect
from collections.abc import Callable
from typing import Any, Final, TypeVar, cast

import msgspec

T = TypeVar("T")
CACHED_HASH: Final = "_attrs_cached_hash"
"""Where an attrs class with `cache_hash` keeps its hash, or None."""


def per_class(function: Callable[[type], T]) -> Callable[[type], T]:
    """Cache a function of a class."""
    return functools.cache(function)


@per_class
def is_record(cls: type) -> bool:
    """Tell whether a class is a dataclass, an attrs class or a struct."""
    is_declared = dataclasses.is_dataclass(cls) or hasattr(cls, "__attrs_attrs__")
    return is_declared or issubclass(cls, msgspec.Struct)


@per_class
def is_frozen(cls: type) -> bool:
    """Tell whether a record class refuses changes."""
    options = getattr(cls, "__struct_config__", None) or getattr(cls, "__dataclass_params__", None)
    return options is not None and bool(options.frozen)


@per_class
def is_constant(cls: type) -> bool:
    """Tell whether the attributes of a record never change, not even by a cached property."""
    members = (each for base in cls.__mro__ for each in vars(base).values())
    return is_frozen(cls) and not any(type(each) is functools.cached_property for each in members)


@per_class
def has_only_dict(cls: type) -> bool:
    """Tell whether a class is a record whose instances consist of their `__dict__`."""
    is_plain = cast("Any", cls).__new__ is object.__new__ and cls.__dictoffset__ != 0
    return is_record(cls) and is_plain and not (slot_names(cls) or issubclass(cls, msgspec.Struct))


@per_class
def field_names(cls: type) -> tuple[str, ...]:
    """Return the declared fields of a record class."""
    if issubclass(cls, msgspec.Struct):
        return cls.__struct_fields__
    fields = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ()
    return tuple(each.name for each in getattr(cls, "__attrs_attrs__", fields))


@per_class
def caches_hash(cls: type) -> bool:
    """Tell whether the instances of a class need the attribute CACHED_HASH."""
    code = getattr(cls.__hash__, "__code__", None)
    return code is not None and CACHED_HASH in code.co_names


def field_defaults(cls: Any) -> dict[str, Callable[[object], Any] | None]:
    """Return what makes the default of each field of a record or named tuple, or None.

    Only those of dataclasses and named tuples are known. Each takes an argument, and ignores it.
    """
    found: dict[str, Any] = dict.fromkeys(field_names(cls) if is_record(cls) else cls._fields)
    for name, value in getattr(cls, "_field_defaults", {}).items():
        found[name] = lambda _, value=value: value
    for each in dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ():
        info: Any = each.default if hasattr(each.default, "get_default") else None  # pydantic's
        if info is not None and not info.is_required():
            found[each.name] = lambda _, info=info: info.get_default(call_default_factory=True)
        elif each.default_factory is not dataclasses.MISSING:
            found[each.name] = lambda _, make=each.default_factory: make()
        elif info is None and each.default is not dataclasses.MISSING:
            found[each.name] = lambda _, value=each.default: value
    return found


@per_class
def slot_names(cls: type) -> tuple[str, ...]:
    """Return the attributes that instances keep outside their `__dict__`."""
    members = {name: each for base in cls.__mro__[-2::-1] for name, each in vars(base).items()}
    return tuple(
        name
        for name, each in members.items()
        if inspect.ismemberdescriptor(each) and not name.startswith("__")
    )


def attributes_of(instance: object) -> dict[str, Any]:
    """Return all attributes of an instance, declared or not. Do not change the result."""
    found: dict[str, Any] = getattr(instance, "__dict__", {})
    if slots := slot_names(type(instance)):
        return {name: getattr(instance, name) for name in slots if hasattr(instance, name)} | found
    return found


def set_attribute(instance: object, name: str, value: object) -> None:
    """Set an attribute, even of a frozen record."""
    if not isinstance(instance, msgspec.Struct):
        object.__setattr__(instance, name, value)
    elif name in instance.__struct_fields__:
        msgspec.structs.force_setattr(instance, name, value)
    else:
        vars(instance)[name] = value


def shallow_copy(record: Any) -> Any:
    """Copy a record without running its constructor."""
    cls: Any = type(record)
    if has_only_dict(cls):
        made = object.__new__(cls)
        made.__dict__.update(record.__dict__)
        return made
    is_plain = cls.__new__ is object.__new__ and not isinstance(record, msgspec.Struct)
    made = object.__new__(cls) if is_plain else copy.copy(record)
    for name, value in attributes_of(record).items():
        set_attribute(made, name, value)
    return made
