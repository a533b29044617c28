"""Finds compiled modules for an editable install, as long as the sources are those they are from.

The build puts this file into the environment's site-packages as `_rafter_compiled/__init__.py`,
beside the libraries and `sources`, the hashes of what they were made of; a .pth file has every
Python of the environment import it. It looks at the sources when the first module of rafter is
imported. If one of them is not byte for byte what it was, all modules run interpreted: the
compiled ones know each other's structures, and constants of each other. So they do where a package
is imported from elsewhere than the checkout, as from a copy of it.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, ModuleSpec, PathFinder
from importlib.util import source_hash, spec_from_file_location

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import ModuleType

PACKAGES = frozenset(("rafter_core", "rafter_storage", "rafter_transport", "rafter_kv", "rafterd"))
LIBRARY = "rafter__mypyc"
"""The import name of the library that all compiled modules share."""
VARIABLE = "RAFTER_COMPILED"
"""Set this environment variable to 0 to run interpreted."""


class CompiledFinder:
    """A finder for `sys.meta_path`; `directory` is where the build has put the libraries."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._root: str | None = None
        self._modules: set[str] = set()
        self.reason = ""
        """Why modules run interpreted; empty if they do not, or if none was imported yet."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, _: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return where a compiled module is, None for all that others shall find."""
        package, _dot, module = name.partition(".")
        if name == LIBRARY:
            return self._spec(name, LIBRARY) if self._modules else None
        if package not in PACKAGES or not module or path is None:
            return None
        if self._root is None:
            self._look_at_sources()
        parent = name.rpartition(".")[0]
        if name not in self._modules or list(path) != [f"{self._root}/{parent.replace('.', '/')}"]:
            return None
        return self._spec(name, parent)

    def _spec(self, name: str, library: str) -> ModuleSpec | None:
        file = f"{self._directory}/{library}{EXTENSION_SUFFIXES[0]}"
        return spec_from_file_location(name, file, loader=ExtensionFileLoader(name, file))

    def _look_at_sources(self) -> None:
        with open(f"{self._directory}/sources", encoding="utf-8") as file:
            self._root, *lines = file.read().splitlines()
        if os.environ.get(VARIABLE) == "0":
            self.reason = f"{VARIABLE}=0 in the environment"
            return
        if not os.path.exists(f"{self._directory}/{LIBRARY}{EXTENSION_SUFFIXES[0]}"):
            self.reason = "the compiled modules are for another Python"
            return
        modules = set()
        for line in lines:
            expected, kind, path = line.split(" ", 2)
            try:
                with open(f"{self._root}/{path}", "rb") as source:
                    found = source_hash(source.read()).hex()
            except FileNotFoundError:
                found = ""
            if found != expected:
                self.reason = f"{path} has changed since it was compiled (make compile)"
                return
            if kind == "compiled":
                modules.add(path.removesuffix(".py").replace("/", "."))
        for package in {name.partition(".")[0] for name in modules}:
            # A copy of one package beside the others of the checkout: structures would not fit.
            spec = PathFinder.find_spec(package)
            if spec is None or spec.origin != f"{self._root}/{package}/__init__.py":
                self.reason = f"{package} is not imported from {self._root}"
                return
        self._modules = modules


FINDER = CompiledFinder(os.path.dirname(__file__))


def install() -> None:
    """Have imports ask `FINDER` first."""
    sys.meta_path.insert(0, FINDER)
