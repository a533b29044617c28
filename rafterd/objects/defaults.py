"""Gives each plain instance of a replicated class its own copy of the initial values."""

from __future__ import annotations

import contextlib
import copy
import inspect
from collections.abc import MutableMapping, MutableSequence, MutableSet
from typing import Any, cast

import msgspec

from rafterd.objects.records import is_frozen, is_record


def is_mutable(value: object) -> bool:
    """Tell whether a value is a container or a record that can change."""
    is_container = isinstance(value, MutableMapping | MutableSequence | MutableSet)
    return is_container or (is_record(type(value)) and not is_frozen(type(value)))


def separate_instances(owner: Any) -> None:
    """Have new instances of a class and its subclasses copy the values of annotated attributes."""
    if owner.__new__ is object.__new__ and not issubclass(owner, msgspec.Struct):
        owner.__new__ = staticmethod(_new)


def _new(cls: type, /, *args: object, **kwargs: object) -> object:
    others = (cast("Any", base).__new__ for base in cls.__mro__ if "__new__" in vars(base))
    new: Any = next(each for each in others if each is not _new)
    instance = new(cls) if new is object.__new__ else new(cls, *args, **kwargs)
    annotations: dict[str, object] = {}
    for base in cls.__mro__[-2::-1]:
        with contextlib.suppress(NameError):  # `replicated` reports it
            annotations |= inspect.get_annotations(base)
    for name, annotation in annotations.items():
        value = inspect.getattr_static(cls, name, None)
        is_shared = "ClassVar" in str(annotation) or not hasattr(instance, "__dict__")
        if not is_shared and (is_mutable(value) or isinstance(value, tuple)):
            with contextlib.suppress(TypeError):  # such as a read-only view
                vars(instance)[name] = copy.deepcopy(value)
    return instance
