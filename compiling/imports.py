"""Finds what modules of ours import, directly or not, by reading their text."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from pathlib import Path


def with_imports(root: Path, modules: Iterable[Path]) -> set[Path]:
    """Return `modules` and all that they import below `root`; all paths are relative to it."""
    found: set[Path] = set()
    pending = list(modules)
    while pending:
        path = pending.pop()
        if path not in found and (root / path).is_file():
            found.add(path)
            for name in _imported_names((root / path).read_bytes()):
                parts = name.split(".")
                pending += [Path(parts[0], "__init__.py"), Path(*parts).with_suffix(".py")]
    return found


def _imported_names(source: bytes) -> Iterator[str]:
    """Yield all imported names, since `from a import b` may also name a module."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
