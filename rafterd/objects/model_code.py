"""Finds the fields that a model's own code may change after their constraints have passed.

Such a field can hold what its model would refuse as input. Running the code cannot tell: rounding
makes 0.0 of a valid 0.001, and then returns 0.0 just as a validator that only checks would.
"""

from __future__ import annotations

import contextlib
import dis
import inspect
import re
from collections.abc import Iterator
from functools import partial
from itertools import pairwise
from types import FunctionType, MethodType
from typing import Any, Final

from rafterd.objects.model_json import is_own, schemas_in
from rafterd.objects.records import per_class

_SETTERS: Final = frozenset({"setattr", "__setattr__", "__dict__", "vars", "model_copy"})
_ANY: Final = "*"
_ROUNDING: Final = frozenset({"round", "quantize"})
_CONVERSIONS: Final = frozenset({"float", "str", "Decimal", "decimal"})
_COMPUTING: Final = re.compile("BINARY|UNARY|COMPARE|CONTAINS|IF_TRUE|IF_FALSE|DEREF")
_ACCESS: Final = re.compile("(LOAD|STORE)_(?:FAST|DEREF)")


@per_class
def has_late_code(cls: Any) -> bool:
    """Tell whether a model, or one within it, has code that runs after constraints."""
    return any(_late_code(cls.__pydantic_core_schema__))


def is_rewritten(outer: Any, cls: Any, name: str) -> bool:
    """Tell whether code may replace a field of `cls`, which is `outer` or a model within it."""
    return not _rewritten(outer).keys().isdisjoint({(cls, name), name, _ANY})


def is_only_rounded(outer: Any, cls: Any, name: str) -> bool:
    """Tell whether all code that may replace a field only rounds it, at most to a whole number."""
    found = _rewritten(outer)
    return all(found.get(each, True) for each in ((cls, name), name, _ANY))


@per_class
def _rewritten(outer: Any) -> dict[object, bool]:
    """Return the names that are assigned, and `(class, name)` where a validator converts.

    Each comes with whether that code only rounds.
    """
    found: dict[object, bool] = {}
    known = [each["cls"] for each in schemas_in(outer) if isinstance(each.get("cls"), type)]
    classes = [*{base for each in known for base in each.__mro__}]
    for function, cls, name in _late_code(outer.__pydantic_core_schema__):
        places: set[object] = {*_assigned(function, classes, set())}
        if name and not _returns_its_argument(function):
            places.add((cls, name))
        is_rounding = _only_rounds(function, places)
        found |= {each: is_rounding and found.get(each, True) for each in places}
    return found


def _only_rounds(validator: Any, assigned: set[object]) -> bool:
    """Tell whether a function rounds, and has no arithmetic, comparison or other call."""
    if type(validator) is partial or (function := _plain(validator)) is None:
        return False
    names = {*function.__code__.co_names} - assigned - _CONVERSIONS
    values = [*function.__code__.co_consts, *map(function.__globals__.get, names)]
    return (
        not names.isdisjoint(_ROUNDING)
        and all(each.isupper() for each in names - _ROUNDING)
        and not any(type(each) in (int, float) and each < 0 for each in values)
        and not any(_COMPUTING.search(each.opname) for each in dis.Bytecode(function))
    )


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
    """Return the Python function behind a method or a partial, or None."""
    while type(function) in (partial, MethodType, classmethod, staticmethod):
        function = function.func if type(function) is partial else function.__func__
    return function if type(function) is FunctionType else None


def _assigned(function: Any, classes: list[type], seen: set[object]) -> Iterator[str]:
    """Yield the attributes that a function sets, itself or by the functions that it names."""
    if (function := _plain(function)) is None or function in seen or not is_own(function):
        return
    seen.add(function)
    codes, named = [function.__code__], list[Any]()
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # it is empty
            named.append(cell.cell_contents)
    while codes:
        code = codes.pop()
        codes += filter(inspect.iscode, code.co_consts)
        yield from (each.argval for each in dis.Bytecode(code) if each.opname == "STORE_ATTR")
        if _SETTERS.intersection(code.co_names):
            yield _ANY
        for names in function.__globals__, *map(vars, classes):
            named += map(names.get, code.co_names)
    for each in named:
        yield from _assigned(each, classes, seen)


def _returns_its_argument(validator: Any) -> bool:
    if (function := _plain(validator)) is None:
        return False
    code, position = function.__code__, len(validator.args) if type(validator) is partial else 0
    position += inspect.ismethod(getattr(validator, "func", validator))
    if position >= code.co_argcount:
        return False
    name = code.co_varnames[position]
    for before, each in pairwise(dis.Bytecode(code)):
        if ("STORE", name) in _accesses(each) or each.opname in ("STORE_SUBSCR", "STORE_SLICE"):
            return False
        is_loaded = _accesses(before)[-1:] == [("LOAD", name)]
        if each.opname.startswith("RETURN_") and (each.is_jump_target or not is_loaded):
            return False
    return True


def _accesses(instruction: dis.Instruction) -> list[tuple[str, Any]]:
    """Return LOAD or STORE with each variable. From Python 3.13, an instruction may have two."""
    names = instruction.argval if type(instruction.argval) is tuple else [instruction.argval]
    return [*zip(_ACCESS.findall(instruction.opname), names, strict=False)]
