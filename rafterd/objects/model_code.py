"""Finds the fields that a model's own code may change after their constraints have passed.

Such a field can hold what its model would refuse as input.
"""

from __future__ import annotations

import dis
import inspect
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, Final

from rafterd.objects.model_json import is_own
from rafterd.objects.records import per_class

_SETTERS: Final = frozenset({"setattr", "__setattr__", "__dict__", "vars", "model_copy"})
_ANY: Final = "*"


@per_class
def has_late_code(cls: Any) -> bool:
    """Tell whether a model, or one within it, has code that runs after constraints."""
    return any(_late_code(cls.__pydantic_core_schema__))


def is_rewritten(outer: Any, cls: Any, name: str) -> bool:
    """Tell whether code may replace a field of `cls`, which is `outer` or a model within it."""
    return not _rewritten(outer).isdisjoint({(cls, name), name, _ANY})


@per_class
def _rewritten(outer: Any) -> set[object]:
    """Return the names that are assigned, and `(class, name)` where a validator converts."""
    found: set[object] = set()
    for function, cls, name in _late_code(outer.__pydantic_core_schema__):
        found.update(_assigned(function, cls, set()))
        if name and not _returns_its_argument(function):
            found.add((cls, name))
    return found


def _late_code(schema: Any, cls: Any = None, name: str = "") -> Iterator[tuple[Any, Any, str]]:
    """Yield the application's functions, each with its model, and its field or nothing."""
    if isinstance(schema, list | tuple):
        for each in schema:
            yield from _late_code(each, cls, name)
    if not isinstance(schema, dict):
        return
    kind, functions, inner = schema.get("type"), [], schema
    if kind == "model" and "cls" in schema:
        cls, name = schema["cls"], "root" if schema.get("root_model") else ""
        yield from ((each, cls, "") for each in (cls.__init__, cls.model_post_init) if is_own(each))
    elif kind in ("function-after", "function-wrap") and isinstance(schema["function"], dict):
        functions = [schema["function"]["function"]]  # and not a serializer
        while str(inner.get("type")).startswith("function-"):
            inner = inner.get("schema", {})
    yield from ((each, inner.get("cls", cls), name) for each in functions if is_own(each))
    for key, each in schema["fields"].items() if kind == "model-fields" else ():
        yield from _late_code(each, cls, key)
    if kind != "model-fields":
        yield from _late_code([*schema.values()], cls, name)


def _plain(function: Any) -> Any:
    """Return the Python function behind a method, a partial or a decorator, or None."""
    for name in "func", "__func__":
        function = getattr(function, name, function)
    function = inspect.unwrap(function) if inspect.isfunction(function) else None
    return function if inspect.isfunction(function) else None


def _assigned(function: Any, cls: Any, seen: set[object]) -> Iterator[str]:
    """Yield the attributes that a function sets, itself or by the functions that it names."""
    if (function := _plain(function)) is None or function in seen or not is_own(function):
        return
    seen.add(function)
    yield from (each.argval for each in dis.Bytecode(function) if each.opname == "STORE_ATTR")
    for name in function.__code__.co_names:
        if name in _SETTERS:
            yield _ANY
        for names in function.__globals__, *map(vars, getattr(cls, "__mro__", ())):
            if inspect.isfunction(found := names.get(name)) or type(found) in (
                classmethod,
                staticmethod,
            ):
                yield from _assigned(found, cls, seen)


def _returns_its_argument(function: Any) -> bool:
    if (function := _plain(function)) is None:
        return False
    names = function.__code__.co_varnames[: function.__code__.co_argcount]
    for before, each in pairwise(dis.Bytecode(function)):
        if each.opname.startswith("STORE_FAST") and {*names} & {*each.argrepr.split(", ")}:
            return False
        is_loaded = before.opname.startswith("LOAD_FAST") and before.argval in names
        if each.opname.startswith("RETURN_") and (each.is_jump_target or not is_loaded):
            return False
    return True
