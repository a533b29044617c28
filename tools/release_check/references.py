"""Finds the modules of tests/ and bench/ that a test or a campaign can run."""

import ast
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from pathlib import PurePosixPath

_MODULE = re.compile(r"(tests|bench)/.*\.py")
_IMPORT = re.compile(
    rb"^[ ]*(from (?:tests|bench)\b\S* import (?:\([^)]*\)|[\w, ]+$))", re.MULTILINE
)
_NAME = re.compile(rb"\btests[./][\w./]+|\bbench\b[\w./]*")
_FILE_NAME = re.compile(rb"(?<![\w/])\w+\.py\b")


class References:
    """A module uses those that it imports, and those that it names in a string or elsewhere.

    The name of a package, except in an import, stands for all its modules but its test files.
    """

    def __init__(self, files: Mapping[str, bytes]) -> None:
        self.modules = {name for name in files if _MODULE.fullmatch(name)}
        self._by_name: dict[str, set[str]] = defaultdict(set)
        for file in self.modules:
            path = PurePosixPath(file)
            folders = () if path.name.startswith("test_") else path.parents
            for name in path.name, file.removesuffix(".py"), *map(str, folders):
                self._by_name[name].add(file)
        self._used = {
            file: {*self._find(file, files[file])} & self.modules for file in self.modules
        }

    def reached_from(self, files: Iterable[str]) -> set[str]:
        """Return some modules, with all that they use directly or indirectly."""
        found, new = set[str](), {*files}
        while new:
            found |= new
            new = set().union(*map(self._used.__getitem__, new)) - found
        return found

    def named(self, name: str) -> set[str]:
        """Return the modules of a dotted name or a path, which may go on into a module."""
        path = name.replace(".", "/")
        while "/" in path and path not in self._by_name:
            path = path.rpartition("/")[0]
        return self._by_name.get(path, set()) if path != "tests" else set()

    def _find(self, file: str, source: bytes) -> Iterator[str]:
        path = PurePosixPath(file)
        for folder in path.parents:
            yield f"{folder}/__init__.py"
            if path.name.startswith("test_"):
                yield f"{folder}/conftest.py"
        for text in _IMPORT.findall(source):
            statement = ast.parse(text).body[0]
            assert isinstance(statement, ast.ImportFrom)
            base = str(statement.module).replace(".", "/")
            for module in base, *(f"{base}/{each.name}" for each in statement.names):
                yield from (f"{module}.py", f"{module}/__init__.py")
        if file != "tests/conftest.py":  # it names folders only to schedule their tests
            for name in _NAME.findall(_IMPORT.sub(b"", source)):
                yield from self.named(name.decode())
            for name in _FILE_NAME.findall(source):
                yield from self._by_name.get(name.decode(), ())
