"""Finds the code that decides what a replicated class does, so that an edit of it is noticed.

A *part* is one function, constant or initial value of the application. A fingerprint is the hashes
of parts by name. Two fingerprints conflict where they have different hashes for one name, so adding
a part is no conflict.
"""

from __future__ import annotations

import contextlib
import functools
import importlib.util
import inspect
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from types import FunctionType, ModuleType
from typing import Any, Final, TypeAlias

from rafterd.objects.methods import Method
from rafterd.objects.records import field_names, is_record
from rafterd.objects.syntax import Code, code_of_function, code_of_nodes, hashed, source_of

Fingerprint: TypeAlias = dict[str, str]

TIMER: Final = "@timer"
_SPECIAL: Final = "__*__"
"""The part with the names of a class's special methods, since adding one changes other code."""
_RAFTER: Final = frozenset({"rafterd", "rafter_core", "rafter_storage", "rafter_transport"})
_PLAIN: Final = (type(None), bool, int, float, str, bytes)


def edit_token(name: str, one: str, other: str) -> str:
    """Return what `same_as` takes to declare two bodies of a part equivalent."""
    return f"{name}:{hashed(*sorted([one, other]))}"


def conflicts(
    names: Iterable[str], one: Fingerprint, other: Fingerprint, harmless: Collection[str]
) -> list[str]:
    """Return the tokens of the parts among `names` that differ, unless they are `harmless`."""
    found = (
        edit_token(name, one[name], other[name])
        for name in names
        if name in one and name in other and one[name] != other[name]
        and one[name].rpartition(" ")[0] == other[name].rpartition(" ")[0]
    )  # fmt: skip
    return sorted({*found} - {*harmless})


class Search:
    """Collects the parts that some members of the replicated class `cls` depend on.

    Constants count by their source, since their values may differ between nodes on purpose.
    `records` are the classes of the values that the code may meet without naming them.
    """

    def __init__(self, cls: type, records: Iterable[type]) -> None:
        self.changed: set[str] = set()
        """The attributes of `cls` whose values these parts visibly modify."""
        self._parts: Fingerprint = {}
        self._cls = cls
        self._modules = {base.__module__ for base in cls.__mro__}
        self._owners: dict[type | ModuleType, None] = {}
        self._attributes: set[str] = set()
        self._visited: set[str] = set()
        self._pending: list[tuple[Code, dict[str, Any], dict[str, Any]]] = []
        for each in records:
            self._add_owner(each)

    def fingerprint(self, members: Iterable[str], timer: object = None) -> Fingerprint:
        """Return the parts that some members and a timer lead to."""
        for name in members:
            self._add_member(self._cls, name)
        if timer is not None:
            self._add(TIMER, self._functions(timer, self._cls))
        self._add_special("self", self._cls, {"__init__", "__post_init__"})
        while True:
            while self._pending:
                self._follow(*self._pending.pop())
            for owner in [*self._owners]:
                for name in sorted(self._attributes):
                    if isinstance(owner, ModuleType):
                        self._add_global(vars(owner), name)
                    elif not isinstance(inspect.getattr_static(owner, name, None), Method):
                        self._add_member(owner, name)
            if not self._pending:
                return self._parts

    def _is_own(self, module: object) -> bool:
        """Tell whether a module belongs to the application, and not to Python or a library."""
        package = str(module).partition(".")[0]
        if package in _RAFTER or (package in sys.stdlib_module_names and package != "__main__"):
            return False
        if any(package == each.partition(".")[0] for each in self._modules):
            return True
        path = getattr(sys.modules.get(str(module)), "__file__", None) or "-packages"
        return "-packages" not in path

    def _add(self, name: str, codes: Iterable[Code], *more: object) -> None:
        hashes = [each.hash.rpartition(" ") for each in codes]
        if hashes or more:
            prefix = max(("".join(each[:2]) for each in hashes), default="")
            self._parts[name] = prefix + hashed([each[2] for each in hashes], *more)

    def _add_special(self, name: str, cls: type, names: Iterable[str]) -> None:
        functions = ((each, inspect.getattr_static(cls, each, None)) for each in names)
        written = (
            each
            for each, value in functions
            if _is_implicit(each, value) and self._is_written(value)
        )
        self._add(f"{name}.{_SPECIAL}", (), sorted(written))

    def _is_written(self, value: object) -> bool:
        """Tell whether a value is a function in the application's source."""
        if not isinstance(value, FunctionType):
            return False
        return self._is_own(value.__globals__.get("__name__")) and not _is_generated(value)

    def _follow(self, code: Code, namespace: dict[str, Any], cells: dict[str, Any]) -> None:
        self._attributes |= code.attributes
        for name in sorted(code.members | code.others):
            self._add_member(self._cls, name)
        for name in sorted(code.names):
            if name not in cells:
                self._add_global(namespace, name)
            elif not self._add_owner(cells[name]):
                function = _qualified(cells[name])
                if function and self._is_new(function):
                    self._add(function, self._functions(cells[name]))

    def _is_new(self, name: str) -> bool:
        is_new = name not in self._visited
        self._visited.add(name)
        return is_new

    def _add_global(self, namespace: dict[str, Any], name: str) -> None:
        module = str(namespace.get("__name__"))
        part = name if module in self._modules else f"{module}.{name}"
        if (
            name not in namespace
            or not self._is_own(module)
            or not self._is_new(f"{module} {name}")
        ):
            return
        value, source = namespace[name], source_of(namespace)
        if any("__class__" in vars(base) for base in type(value).__mro__[:-1]):
            value = object()  # a lazy proxy, which even `isinstance` would evaluate
        if self._add_owner(value):
            return
        self._add_owner(type(value))
        if codes := [*self._functions(value)]:
            self._add(part, [*codes, *self._values(namespace, "", name, value)])
        elif name in source.imports:
            origin, original = source.imports[name]
            with contextlib.suppress(ImportError, KeyError):
                origin = importlib.util.resolve_name(origin, namespace.get("__package__"))
                self._add_global(vars(sys.modules[origin]), original)
        elif source.values or name.isupper():
            self._add(part, self._values(namespace, "", name, value))

    def _add_owner(self, value: object) -> bool:
        """Add a class or module, whose members count if some part names them."""
        if not isinstance(value, type | ModuleType):
            return False
        module = value.__module__ if isinstance(value, type) else value.__name__
        if value not in self._owners and self._is_own(module):
            self._owners[value] = None
            if isinstance(value, type) and value not in self._cls.__mro__:
                for base in filter(lambda each: self._is_own(each.__module__), value.__mro__):
                    for name, each in [*vars(base).items()]:
                        if _is_implicit(name, each):
                            self._add_member(value, name)
                names = {name for base in value.__mro__ for name in vars(base)}
                self._add_special(value.__name__, value, names)
                for name in _fields(value):
                    self._add_member(value, name)
        return True

    def _add_member(self, owner: type, name: str) -> None:
        is_replicated = owner in self._cls.__mro__
        owner = self._cls if is_replicated else owner
        part = f"{'self' if is_replicated else owner.__name__}.{name}"
        if not self._is_new(f"{id(owner)} {name}"):
            return
        codes: list[Code] = []
        more: list[object] = []
        for base in owner.__mro__:
            if not self._is_own(base.__module__):
                continue
            value = vars(base).get(name, _PLAIN)
            is_plain = isinstance(value, FunctionType | Method | property) and name != "upgrade"
            codes += self._functions(value, owner if is_plain else None)
            if not self._add_owner(value):
                namespace = getattr(sys.modules.get(base.__module__), "__dict__", {})
                codes += self._values(namespace, base.__qualname__, name, value)
            if isinstance(value, Method) and value.keeps_changes:
                more.append(sorted(each.__name__ for each in value.raises))
        if not is_replicated and name in _fields(owner):
            more.append(_fields(owner).index(name))  # constructors take them by position
        self._add(part, codes, *more)

    def _values(self, namespace: dict[str, Any], scope: str, name: str, value: Any) -> list[Code]:
        """Describe the assignments to a name, or without source a plain value."""
        values = source_of(namespace).values.get(scope)
        if values is None:
            return [Code(f"value {hashed(value)}")] if type(value) in _PLAIN else []
        if name not in values:
            return []
        code = code_of_nodes(values[name])
        self._pending.append((code, namespace, {}))
        if scope:
            self._attributes |= code.names  # other names of the class body
            self._pending.append((Code("", members=code.names & values.keys()), namespace, {}))
        return [code]

    def _functions(self, value: Any, owner: type | None = None, depth: int = 0) -> Iterator[Code]:
        """Describe a function of the application, with those that it wraps.

        For a method of `owner`, it is known which parameters cannot be the replicated instance.
        """
        if isinstance(value, FunctionType) and _is_generated(value):
            return
        if self._is_written(value):
            code, cells = _code_of(value), {}
            if owner is self._cls:
                code = code._replace(others=frozenset())
                self.changed |= code.changed
            elif owner is not None:
                code = code._replace(members=frozenset())
            for name, cell in zip(value.__code__.co_freevars, value.__closure__ or (), strict=True):
                with contextlib.suppress(ValueError):
                    cells[name] = cell.cell_contents
            wrapped = getattr(value, "__wrapped__", None)
            cells = {name: None if each is wrapped else each for name, each in cells.items()}
            self._pending.append((code, value.__globals__, cells))
            yield code
        for inner in _wrapped(value) if depth < 10 else ():
            yield from self._functions(inner, owner, depth + 1)


_code_of: Final = functools.lru_cache(maxsize=4096)(code_of_function)


def _is_generated(function: FunctionType) -> bool:
    """Tell whether a library such as dataclasses has written a function."""
    code = function.__code__
    has_file = str(function.__globals__.get("__file__", "")).endswith(".py")
    return "__create_fn__" in code.co_qualname or (has_file and code.co_filename.startswith("<"))


def _qualified(value: object) -> str:
    return value.__qualname__ if isinstance(value, FunctionType) else ""


def _wrapped(value: Any) -> list[Any]:
    if isinstance(value, Method):
        return [value.function]
    if isinstance(value, property):
        return [value.fget, value.fset, value.fdel]
    if isinstance(value, functools.partial | functools.cached_property):
        return [value.func]
    if isinstance(value, staticmethod | classmethod):
        return [value.__func__]
    wrapped = inspect.getattr_static(value, "__wrapped__", None)
    return [] if wrapped is None else [wrapped]


def _is_implicit(name: str, value: object) -> bool:
    """Tell whether Python calls a method without its name appearing in the code."""
    is_special = name.startswith("__") and isinstance(value, FunctionType)
    return is_special and not name.startswith(("__repr__", "__annotate"))


def _fields(cls: type) -> tuple[str, ...]:
    members: Mapping[str, object] = getattr(cls, "__members__", {})
    return field_names(cls) if is_record(cls) else tuple(getattr(cls, "_fields", members))
