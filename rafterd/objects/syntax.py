"""Hashes source code without its comments, formatting, docstrings and annotations.

The hashes are stored in logs and snapshots, and are the same in all versions of Python.
"""

from __future__ import annotations

import ast
import dis
import functools
import linecache
import sys
import warnings
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

from xxhash import xxh32_hexdigest

_IGNORED: Final = frozenset({"ctx", "kind", "type_comment", "annotation", "returns", "type_params"})
_FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_MUTATORS: Final = frozenset(
    {
        "add", "append", "appendleft", "clear", "discard", "extend", "extendleft", "insert", "pop",
        "popitem", "popleft", "remove", "setdefault", "update",
    }
)  # fmt: skip
_BYTECODE: Final = f"{sys.implementation.cache_tag} "
_sources: dict[str, str] = {}


class Code(NamedTuple):
    """The hash of some code, and what that names.

    Hashes are comparable only if they have the same prefix, up to a space. Those of source code
    have none. `members` are the `attributes` that are taken from the first parameter or the class,
    and `others` those of further parameters. `changed` are the members that it visibly modifies.
    """

    hash: str
    names: frozenset[str] = frozenset()
    attributes: frozenset[str] = frozenset()
    members: frozenset[str] = frozenset()
    others: frozenset[str] = frozenset()
    changed: frozenset[str] = frozenset()


def hashed(*parts: object) -> str:
    """Return a short hash of plain values."""
    return str(xxh32_hexdigest(ascii(parts).encode()))


def remember_source(path: str, namespace: dict[str, Any]) -> None:
    """Read a module's file now, since a deployment may replace it while the program runs."""
    linecache.checkcache(path)
    is_file = not path.startswith("<")
    _sources[path] = "".join(linecache.getlines(path, namespace)) if is_file else ""


class Source:
    """The definitions in a module. A scope is the qualified name of a class, or empty."""

    def __init__(self, text: str) -> None:
        self.functions: defaultdict[tuple[int, str], list[ast.AST]] = defaultdict(list)
        self.values: dict[str, defaultdict[str, list[ast.AST]]] = {}
        """By scope and name: the assigned expressions."""
        self.imports: dict[str, tuple[str, str]] = {}
        """By local name: the module, which may be relative, and the name there."""
        if text:
            with warnings.catch_warnings(action="ignore"):  # the import has shown them
                self._read(ast.parse(text), "")

    def _read(self, node: ast.AST, scope: str) -> None:
        values = self.values.setdefault(scope, defaultdict(list))
        for child in ast.iter_child_nodes(node):
            inner, name = scope, getattr(child, "name", "<lambda>")
            if isinstance(child, _FUNCTIONS):
                first = min(each.lineno for each in (child, *getattr(child, "decorator_list", ())))
                self.functions[first, name].append(child)
                inner = f"{scope}.{name}.<locals>".lstrip(".")
            elif isinstance(child, ast.ClassDef):
                inner = f"{scope}.{name}".lstrip(".")
            elif isinstance(child, ast.ImportFrom) and not scope:
                module = "." * child.level + (child.module or "")
                self.imports |= {
                    each.asname or each.name: (module, each.name) for each in child.names
                }
            elif isinstance(child, ast.Assign | ast.AnnAssign | ast.AugAssign) and child.value:
                for target in child.targets if isinstance(child, ast.Assign) else [child.target]:
                    for each in ast.walk(target):
                        if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store):
                            values[each.id].append(child.value)
                    if isinstance(target, ast.Subscript) and isinstance(target.value, ast.Name):
                        values[target.value.id].append(child)
            self._read(child, inner)


@functools.lru_cache(maxsize=64)
def _parsed(text: str) -> Source:
    try:
        return Source(text)
    except (SyntaxError, ValueError, RecursionError):
        return Source("")


def source_of(namespace: dict[str, Any], path: str = "") -> Source:
    """Return the definitions of the module with these globals; none if it has no source."""
    path = path or namespace.get("__file__") or "<none>"
    if path not in _sources:
        remember_source(path, namespace)
    return _parsed(_sources[path])


def code_of_function(function: FunctionType) -> Code:
    """Describe a function. Its name and decorators do not count."""
    code = function.__code__
    source = source_of(function.__globals__, code.co_filename)
    nodes: list[Any] = source.functions.get((code.co_firstlineno, code.co_name), [])
    parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    if not nodes:
        return _code_of_bytecode(code, parameters)
    found = code_of_nodes([part for each in nodes for part in (each.args, each.body)], parameters)
    return found._replace(names=found.names - {*code.co_varnames, *code.co_cellvars})


def code_of_nodes(nodes: list[Any], parameters: Sequence[str] = ()) -> Code:
    """Describe statements or expressions."""
    names, attributes, members, others = set(), set(), set(), set()
    changed: set[str] = set()
    owners = {*parameters[:1], "super", "type"}

    def plain(node: Any) -> Any:
        if isinstance(node, list):
            return [plain(each) for each in node if not _has_no_effect(each)]
        if isinstance(node, ast.Constant):
            return ascii(node.value)
        if not isinstance(node, ast.AST):
            return node
        changed.update(_changed_members(node, owners))
        if isinstance(node, ast.Name):
            names.add(node.id)
        elif isinstance(node, ast.Attribute):
            attributes.add(node.attr)
            base = node.value.func if isinstance(node.value, ast.Call) else node.value
            if getattr(base, "id", None) in owners or getattr(base, "attr", "") == "__class__":
                members.add(node.attr)
            elif getattr(base, "id", None) in parameters:
                others.add(node.attr)
        elif isinstance(node, ast.AnnAssign) and node.value:
            node = ast.Assign([node.target], node.value)
        elif isinstance(node, ast.JoinedStr):  # some versions add empty parts
            node = ast.JoinedStr([each for each in node.values if getattr(each, "value", 0) != ""])
        fields = [(key, plain(each)) for key, each in ast.iter_fields(node) if key not in _IGNORED]
        return type(node).__name__, sorted(each for each in fields if each[1] not in (None, []))

    found = hashed(plain(nodes))
    return Code(found, *map(frozenset, (names, attributes, members, others, changed)))


def _changed_members(node: Any, owners: set[str]) -> Iterator[str]:
    """Yield `x` if a node modifies a part of `self.x`, as `self.x.count += 1` does."""
    if isinstance(node, ast.Call) and getattr(node.func, "attr", "") in _MUTATORS:
        node = node.func
    elif not isinstance(getattr(node, "ctx", None), ast.Store | ast.Del):
        return
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
        if isinstance(node, ast.Attribute) and getattr(node.value, "id", None) in owners:
            yield node.attr


def _has_no_effect(node: object) -> bool:
    if isinstance(node, ast.Expr):
        return isinstance(node.value, ast.Constant)
    return isinstance(node, ast.Pass) or (isinstance(node, ast.AnnAssign) and node.value is None)


def _instructions(code: CodeType) -> Iterator[tuple[str, Any]]:
    for each in dis.get_instructions(code):
        if isinstance(each.argval, CodeType):
            yield from _instructions(each.argval)
        elif each.opcode in dis.hasjrel:
            yield each.opname, None  # offsets depend on the formatting
        elif each.opname not in ("NOP", "EXTENDED_ARG"):
            is_set = isinstance(each.argval, frozenset)
            yield each.opname, sorted(map(ascii, each.argval)) if is_set else each.argval


def _code_of_bytecode(code: CodeType, parameters: tuple[str, ...]) -> Code:
    instructions = [*_instructions(code)]
    names, attributes = {*code.co_freevars}, set()
    members: set[str] = set()
    others: set[str] = set()
    for (_, before), (operation, name) in pairwise(instructions):
        if operation in ("LOAD_GLOBAL", "LOAD_NAME"):
            names.add(name)
        elif operation in ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR"):
            attributes.add(name)
            owner = before[-1] if before and isinstance(before, tuple) else before
            if owner in parameters:
                (members if owner == parameters[0] else others).add(name)
    found = _BYTECODE + hashed(instructions)
    return Code(found, *map(frozenset, (names, attributes, members, others)))
