"""Generates the library reference from the signatures and docstrings of the exported names."""

from __future__ import annotations

import dataclasses
import enum
import inspect
import re
from collections.abc import Callable, Iterator
from importlib import import_module
from types import UnionType
from typing import Any, get_args

BEGIN = """\
# Library reference

The guides to [state machines](../guides/library.md), [objects](../guides/objects.md) and
[classes](../guides/classes.md) have examples. Times are in seconds. The packages have type hints.
"""
MODULES = ("rafterd", "rafterd.objects", "rafterd.testing", "rafter_kv.client")
LAYERS = ("rafter_core", "rafter_storage", "rafter_transport")
LAYERS_BEGIN = """\
## Lower layers

These packages are for programs that bring their own event loop, storage or network, as
[raw_node.py](../../examples/raw_node.py) does. `help()` describes each name.
"""
FIRST = ("Node", "NodeConfig", "Group", "Machine", "Dict", "Transaction", "Locks", "Queue")
"""The classes that most programs need. The others follow by name."""
VARIANTS = {
    "SyncNode": "Node", "NodeClient": "Node", "AsyncNodeClient": "Node",
    "SyncGroup": "Group", "ClientGroup": "Group", "AsyncClientGroup": "Group",
    "SyncDict": "Dict", "SyncLocks": "Locks", "SyncQueue": "Queue",
    "SyncTransaction": "Transaction", "DurableMachine": "Machine",
}  # fmt: skip
"""Classes whose methods are described under another class."""
OPAQUE = {"DictState", "DictState2", "LocksState", "QueueState", "ObjectMachine"}
"""Classes that programs name, but whose methods only the library calls."""
INTERNAL = {
    "NodeConfig": "host_config",
    "Node": "runtime check_loop next_look",
    "Method": "key run",
    "Client": "at endpoint open_connection drop_endpoint",
}
"""Members that have a docstring and no underscore, but serve only other modules of rafter."""
CONSTANTS = {
    "Result": "A msgpack value. Tuples arrive as lists.",
    "ALL": "Every `Fault`.",
    "READ_ONLY_COMMANDS": "The commands that `Client.call` retries by default.",
}
"""Descriptions of the names that cannot have a docstring."""


def page() -> Iterator[str]:
    """Yield the parts of the page. Classes with methods get sections; other names get a list."""
    yield BEGIN
    for module in map(import_module, MODULES):
        names = [name for name in FIRST if name in module.__all__]
        names += sorted({*module.__all__} - {*FIRST})
        exported = {name: getattr(module, name) for name in names}
        sections = [name for name in names if name in FIRST or _members(name, exported[name])]
        yield f"## {module.__name__}\n"
        for name in sections:
            yield from _section(name, exported)
        yield f"### Other names in {module.__name__}\n"
        yield "".join(_item(name, exported[name]) for name in names if name not in sections)
    yield LAYERS_BEGIN
    for layer in LAYERS:
        yield f"**`{layer}`:** {_names(sorted(import_module(layer).__all__))}\n"


def _section(name: str, exported: dict[str, Any]) -> Iterator[str]:
    value = exported[name]
    yield f"### {name}\n"
    if (constructor := _constructor(name, value)) != name:
        yield f"`{constructor}`\n"
    yield inspect.cleandoc(value.__doc__) + "\n"
    members = _members(name, value)
    if original := VARIANTS.get(name):
        described = _members(original, exported[original])
        common = [each for each in described if hasattr(value, each)]
        if missing := [each for each in described if each not in common]:
            which = f"all but {_names(missing)}" if len(missing) < len(common) else _names(common)
            yield f"Of the methods of `{original}`, it has {which}.\n"
        members = {each: member for each, member in members.items() if each not in described}
    if members:
        yield "".join(_item(each, member) for each, member in members.items())


def _members(name: str, value: object) -> dict[str, Any]:
    """Return the public methods and properties of a class, in the order of their definition."""
    if not inspect.isclass(value) or name in OPAQUE:
        return {}
    return {
        each: member
        for base in reversed(value.__mro__)
        if base.__module__.startswith("rafter")
        for each, member in vars(base).items()
        if not each.startswith("_") and each not in INTERNAL.get(name, "").split()
        if (inspect.isfunction(member) or isinstance(member, property)) and member.__doc__
    }


def _item(name: str, value: object) -> str:
    if name in CONSTANTS:
        return f"- `{name}`: {CONSTANTS[name]}\n"
    if isinstance(value, UnionType):
        return f"- `{name}`: One of {_names([each.__name__ for each in get_args(value)])}.\n"
    text = _text(value)
    if isinstance(value, enum.EnumType):
        text += f" {_names([*value.__members__])}."
    elif inspect.isclass(value) and issubclass(value, Exception):
        bases = [base.__name__ for base in value.__bases__ if base is not Exception]
        return f"- `{name}`{f' ({_names(bases)})' if bases else ''}: {text}\n"
    elif inspect.isclass(value):
        name = _constructor(name, value)
    elif inspect.isfunction(value):
        name = f"{'await ' * inspect.iscoroutinefunction(value)}{name}{_parameters(value)}"
    return f"- `{name}`: {text}\n"


def _constructor(name: str, value: type) -> str:
    """Return the name of a class with its fields or arguments, unless only the library makes it."""
    if re.fullmatch(r"(Sync|Async)?(Node|NodeConfig|NodeClient|Client|Dict|Locks|Queue|Put)", name):
        return name + _parameters(value)
    if dataclasses.is_dataclass(value) or issubclass(value, tuple):
        return name + _parameters(value, has_defaults=name in {"Prefix", "Tls"})
    return name


def _parameters(function: Callable[..., object], *, has_defaults: bool = True) -> str:
    parameters = [
        each.replace(annotation=each.empty, default=each.default if has_defaults else each.empty)
        for each in inspect.signature(function).parameters.values()
        if each.name != "self" and not each.name.startswith("_")
    ]
    text = str(inspect.Signature(parameters))
    text = re.sub(r"=\(<Fault\..*?>\)", "=ALL", text)
    text = re.sub(r"=<class '(\w+)'>", r"=\1", text)
    return re.sub(r"=(\d{7,})\b", _as_shift, text)


def _as_shift(number: re.Match[str]) -> str:
    mebibytes, rest = divmod(int(number[1]), 1 << 20)
    return number[0] if rest else f"={mebibytes}<<20"


def _text(value: object) -> str:
    return " ".join((value.__doc__ or "").split())


def _names(names: list[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)
