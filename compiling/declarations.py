"""Finds the declarations that a C file uses, so that it is not recompiled when others change.

mypyc declares all modules in two headers, which every new function or attribute changes.
"""

from __future__ import annotations

import re

_DECLARATION = re.compile(
    r"^#ifndef MYPYC_DECLARED_(\w+)\n(?:.+\n)+?#endif\n"
    r"|^typedef struct \{\n(?: .*\n)+\} (\w+);\n"
    r"|^extern [\w *]*\b(\w+)(?:\[\d*\]|\((?!\*).*\))?;\n",
    re.MULTILINE,
)
_NAME = re.compile(r"\w+")


class Declarations:
    """The structures, functions and variables in the text of some headers."""

    def __init__(self, headers: str) -> None:
        self._by_name: dict[str, str] = {}
        for found in _DECLARATION.finditer(headers):
            name = "".join(found.groups(""))
            self._by_name[name] = self._by_name.get(name, "") + found[0]
        self._rest = re.sub(r"\n+", "\n", _DECLARATION.sub("", headers))

    def used_by(self, text: str) -> str:
        """Return the part of the headers that can affect a file, and all that is not understood."""
        used: set[str] = set()
        text += self._rest
        while names := (self._by_name.keys() & set(_NAME.findall(text))) - used:
            used |= names
            text = "".join(self._by_name[name] for name in names)
        return self._rest + "".join(self._by_name[name] for name in sorted(used))
