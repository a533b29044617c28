"""References to functions for another process: by module and name, or by file position.

The closure of a lambda or inner function is included if it is plain data or can be named too.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import importlib.util
import sys
from collections.abc import Iterator
from pathlib import Path
from types import CellType, CodeType, FunctionType, ModuleType
from typing import Any, Final

MAIN: Final = "__main__"
MAIN_ELSEWHERE: Final = "__rafter_main__"
"""The name under which another process imports the program's main module."""


is_elsewhere = False
"""Whether this process only executes the commands of a simulation that runs in another."""


class Unnamed(Exception):
    """Another process cannot find this."""


class NotHere(BaseException):
    """A module starts a simulation while a replay process imports it."""


def name_of(value: Any) -> list[Any]:
    """Return a reference that `named` resolves in another process. Raises Unnamed."""
    if value is None or isinstance(value, bool | int | float | str | bytes):
        return ["data", value]
    if isinstance(value, tuple | list):
        return [type(value).__name__, [name_of(each) for each in value]]
    if isinstance(value, dict):
        return ["dict", [[name_of(key), name_of(each)] for key, each in value.items()]]
    if isinstance(value, functools.partial):
        return ["partial", name_of(value.func), name_of(value.args), name_of(value.keywords)]
    if isinstance(value, ModuleType):
        return ["module", *_module_of(value.__name__)]
    name = getattr(value, "__qualname__", None)
    module = getattr(value, "__module__", None)
    if isinstance(name, str) and isinstance(module, str):
        if _found(sys.modules.get(module), name) is value:
            return ["name", *_module_of(module), name]
        if isinstance(value, FunctionType):
            return _place_of(value)
    raise Unnamed(f"{value!r} is defined within a function")


def _module_of(name: str) -> list[str]:
    return [name, getattr(sys.modules.get(name), "__file__", None) or ""]


def _found(module: Any, name: str) -> Any:
    for part in name.split("."):
        module = getattr(module, part, None)
    return module


def _place_of(function: FunctionType) -> list[Any]:
    code = function.__code__
    around = [cell.cell_contents for cell in function.__closure__ or ()]
    return [
        "function", *_module_of(function.__module__), code.co_qualname, code.co_firstlineno,
        name_of(around), name_of(function.__defaults__), name_of(function.__kwdefaults__),
    ]  # fmt: skip


def named(name: list[Any]) -> Any:
    """Resolve a reference from `name_of`, importing its module."""
    kind, *rest = name
    if kind == "data":
        return rest[0]
    if kind in ("tuple", "list"):
        values = [named(each) for each in rest[0]]
        return tuple(values) if kind == "tuple" else values
    if kind == "dict":
        return {named(key): named(each) for key, each in rest[0]}
    if kind == "partial":
        function, arguments, keywords = map(named, rest)
        return functools.partial(function, *arguments, **keywords)
    module = _load(*rest[:2])
    if kind == "module":
        return module
    if kind == "name":
        return _found(module, rest[2])
    return _function(module, *rest[1:])


def _load(name: str, file: str) -> ModuleType:
    """Load a module, stopping where it starts a simulation."""
    if name == MAIN:
        name = MAIN_ELSEWHERE
    if name in sys.modules:
        return sys.modules[name]
    spec = None if name == MAIN_ELSEWHERE else importlib.util.find_spec(name)
    spec = spec or importlib.util.spec_from_file_location(name, file)
    if spec is None or spec.loader is None:
        raise Unnamed(f"the module {name} has no file")
    module = importlib.util.module_from_spec(spec)
    sys.modules[name] = module
    with contextlib.suppress(NotHere):
        spec.loader.exec_module(module)
    return module


def _function(
    module: ModuleType, file: str, name: str, line: int, around: Any, defaults: Any, keywords: Any
) -> FunctionType:
    text = Path(file).read_text(encoding="utf-8")
    for code in _codes(compile(text, file, "exec")):
        if (code.co_qualname, code.co_firstlineno) == (name, line):
            cells = tuple(CellType(each) for each in named(around))
            function = FunctionType(code, vars(module), None, named(defaults), cells)
            function.__kwdefaults__ = named(keywords)
            return function
    raise Unnamed(f"{name} is not in line {line} of {file}")


def _codes(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _codes(constant)
