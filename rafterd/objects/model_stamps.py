"""Stamps, by which a reader knows that a stored model has passed the reader's own validators.

Running them cannot tell: a migration and an expiry that is set from the clock both change a
value. So the writer appends a hash of their code to the JSON, as whitespace without tabs.
"""

from __future__ import annotations

import contextlib
import sys
from collections import deque
from collections.abc import Iterator
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache, partial
from itertools import islice
from re import Pattern
from types import (
    BuiltinMethodType,
    CodeType,
    FunctionType,
    MethodDescriptorType,
    MethodType,
    ModuleType,
)
from typing import Any, Final

from xxhash import xxh64_intdigest

from rafterd.objects.model_json import ATOMS, is_own, schemas_in
from rafterd.objects.model_skipping import Runs, is_model_validator, rewired
from rafterd.objects.models import fields_of, is_model
from rafterd.objects.records import per_class

_DIGITS: Final = " \r\n"
_LENGTH: Final = 20
_SINGLE_VALUES: Final = (*ATOMS, bytes, date, timedelta, Decimal, Pattern)
_PARTS_MAX: Final = 20_000
"""How many functions, constants and items of tables are hashed for one model."""
_WRAPPERS: Final[dict[type, tuple[str, ...]]] = {
    partial: ("func", "args", "keywords"),
    MethodType: ("__func__",),
    classmethod: ("__func__",),
    staticmethod: ("__func__",),
    property: ("fget",),
    BuiltinMethodType: ("__self__",),
    type(cache(len)): ("__wrapped__",),
}


@per_class
def stamps_of(cls: Any) -> dict[Runs, str]:
    """Return a model's stamp for each way to read it, or nothing if it has no code of its own."""
    fields_of(cls)  # completes a schema that was deferred
    classes = [each["cls"] for each in schemas_in(cls) if isinstance(each.get("cls"), type)]
    models = [*filter(is_model, dict.fromkeys(classes))]
    hooks = [(each.__init__, each.model_post_init) for each in models]
    code: list[Any] = [[*filter(is_own, pair)] for pair in hooks if any(map(is_own, pair))]
    takes_raw_input = any(is_own(each.__init__) for each in models)

    def note(kind: str, function: Any, _: Any, name: str) -> Any:
        nonlocal takes_raw_input
        is_whole = is_model_validator(cls, function)
        takes_raw_input |= is_whole and kind != "function-after"
        code.append((kind, "" if is_whole else name, function))
        return function

    rewired(cls.__pydantic_core_schema__, note)
    if not code:
        return {}
    if takes_raw_input:  # a migration may find its steps where `_parts` does not
        fields = [each for model in models for each in fields_of(model).items()]
        code += [(name, one.signature, one.info.alias, one.info.default) for name, one in fields]
    bases = [*dict.fromkeys(base for each in models for base in each.__mro__ if is_own(base))]
    number = xxh64_intdigest(ascii([*_parts(code, bases)]).encode())
    digits = "".join(_DIGITS[number // 3**at % 3] for at in range(_LENGTH))
    return {runs: digits + last for runs, last in zip(Runs, _DIGITS, strict=True)}


def _parts(code: object, classes: list[type]) -> Iterator[object]:
    """Yield what functions consist of, with the functions and tables that they name."""
    packages = {each.__module__.partition(".")[0] for each in classes}
    pending: deque[Any] = deque([code])
    seen: set[object] = set()
    for _ in range(_PARTS_MAX):
        if not pending:
            return
        value = pending.popleft()
        cls = type(value)
        if issubclass(cls, (*_SINGLE_VALUES, Enum)):
            yield value if cls is not int else hex(value)
        elif cls in (list, tuple) or issubclass(cls, dict):
            room = max(0, _PARTS_MAX - len(pending))
            pending += [*islice(dict.items(value) if issubclass(cls, dict) else value, room)]
        elif cls in (set, frozenset):
            yield sorted(ascii(each) for each in [*value] if type(each) in ATOMS)
        elif cls is CodeType:
            yield value.co_code, value.co_names
            pending += value.co_consts
        elif cls is not FunctionType:
            yield value.__name__ if cls in (type, BuiltinMethodType, MethodDescriptorType) else None
            pending += _wrapped(value)
        elif value not in seen:
            seen.add(value)
            if _is_foreign(value, packages):  # it may decorate one of the application's
                yield value.__name__
                pending += [each for each in _enclosed(value) if callable(each)]
            else:
                pending += value.__code__, value.__defaults__, value.__kwdefaults__
                pending += _named(value, classes)


def _wrapped(value: Any) -> list[Any]:
    """Return the code and data behind something like a method or a partial."""
    names = _WRAPPERS.get(type(value), ())
    call = vars(type(value)).get("__call__")
    return [call] if type(call) is FunctionType else [getattr(value, each) for each in names]


def _is_foreign(function: FunctionType, packages: set[str]) -> bool:
    """Tell whether a function is part of Python, or of an installed package without the model."""
    package = str(function.__globals__.get("__name__")).partition(".")[0]
    is_installed = "-packages" in function.__code__.co_filename or package == "pydantic"
    return package not in packages and (is_installed or package in sys.stdlib_module_names)


def _enclosed(function: FunctionType) -> Iterator[Any]:
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # it is empty
            yield cell.cell_contents


def _named(function: FunctionType, classes: list[type]) -> list[Any]:
    """Return what a function names, except single values that are not named as constants."""
    codes, names = [function.__code__], list[str]()
    for code in codes:
        codes += [each for each in code.co_consts if type(each) is CodeType]
        names += code.co_names
    enclosed = [*_enclosed(function)]
    found = [(name, function.__globals__.get(name)) for name in names]
    owners: list[Any] = [*classes]
    for each in *enclosed, *(each for _, each in found):
        is_namespace = issubclass(type(each), type | ModuleType)
        owner: Any = each if is_namespace else type(each)
        package = owner.__module__ if isinstance(owner, type) else owner.__name__
        if str(package).partition(".")[0] not in sys.stdlib_module_names:
            owners.append(owner)
    names = [each for each in names if each == "__init__" or not each.startswith("__")]
    found += [(name, vars(each).get(name)) for each in owners for name in names]
    return enclosed + [
        each
        for name, each in found
        if each is not None and (name.isupper() or not issubclass(type(each), _SINGLE_VALUES))
    ]
