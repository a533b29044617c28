"""The scripts and function libraries of a group. What runs them is `rafter_kv.data.lua_runtime`."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from hashlib import sha1
from typing import Final

SCRIPTS_MAX: Final = 10_000
"""Cached scripts per group. Beyond this, one is evicted: see `ScriptStore`."""
SCRIPT_BYTES_MAX: Final = 16 << 20
"""Bytes of the scripts of one group, and of its libraries."""
EVALUATED_ASSURED: Final = 500
EVALUATED_BYTES_ASSURED: Final = 4 << 20
"""Loaded scripts leave this room to those of EVAL, which clients also call with EVALSHA."""


def script_name(source: bytes) -> bytes:
    """Return the name of a script: its SHA-1 in hexadecimal digits."""
    return sha1(source, usedforsecurity=False).hexdigest().encode()


class ScriptStore:
    """Sources by name. Scripts are keyed by hexadecimal SHA-1, most recently used last.

    Those of SCRIPT LOAD are *loaded*, from level 7 on, and are evicted after the *evaluated* ones.
    """

    __slots__ = ("_evaluated", "_evaluated_bytes", "_loaded", "libraries", "size_bytes")

    def __init__(self) -> None:
        self._evaluated: OrderedDict[bytes, bytes] = OrderedDict()
        self._loaded: OrderedDict[bytes, bytes] = OrderedDict()
        self._evaluated_bytes = 0
        self.size_bytes = 0
        """The total size of the script sources."""
        self.libraries: dict[bytes, bytes] = {}
        """Function libraries by name. `set_libraries` replaces the dict, which never changes."""

    @property
    def is_half_full(self) -> bool:
        """Whether the order of use begins to matter, as scripts may soon be evicted."""
        return 2 * len(self) > SCRIPTS_MAX or 2 * self.size_bytes > SCRIPT_BYTES_MAX

    def find(self, name: bytes) -> bytes | None:
        """Return the source of a script, None if it is not here."""
        source = self._loaded.get(name)
        return self._evaluated.get(name) if source is None else source

    def is_loaded(self, name: bytes) -> bool:
        """Return whether a script is among the loaded ones."""
        return name in self._loaded

    def use(self, name: bytes, source: bytes, is_loaded: bool = False) -> None:
        """Add a script, or mark it as recently used. A loaded one stays loaded."""
        if is_loaded and name in self._evaluated:
            self._remove(name)
        scripts = self._loaded if is_loaded or name in self._loaded else self._evaluated
        if name in scripts:
            scripts.move_to_end(name)
            return
        scripts[name] = source
        self.size_bytes += len(source)
        self._evaluated_bytes += 0 if is_loaded else len(source)
        while len(self) > SCRIPTS_MAX or self.size_bytes > SCRIPT_BYTES_MAX:
            self._remove(self._victim(name))

    def _victim(self, newest: bytes) -> bytes:
        first, second = self._evaluated, self._loaded
        if len(first) <= EVALUATED_ASSURED and self._evaluated_bytes <= EVALUATED_BYTES_ASSURED:
            first, second = second, first
        oldest = next(iter(first), newest)
        return next(iter(second), newest) if oldest == newest else oldest

    def _remove(self, name: bytes) -> None:
        if name in self._loaded:
            self.size_bytes -= len(self._loaded.pop(name))
        else:
            size_bytes = len(self._evaluated.pop(name))
            self.size_bytes -= size_bytes
            self._evaluated_bytes -= size_bytes

    def set_libraries(self, libraries: dict[bytes, bytes]) -> None:
        """Replace all libraries."""
        self.libraries = libraries

    def clear(self) -> None:
        """Forget all scripts. The libraries stay."""
        self._evaluated.clear()
        self._loaded.clear()
        self.size_bytes = self._evaluated_bytes = 0

    def sources(self) -> Iterator[bytes]:
        """Iterate over the scripts in eviction order."""
        return iter([*self._evaluated.values(), *self._loaded.values()])

    def marked_sources(self) -> list[bytes | list[bytes]]:
        """Return the `sources`, each loaded one in a list of its own."""
        return [*self._evaluated.values(), *[[source] for source in self._loaded.values()]]

    def __len__(self) -> int:
        return len(self._evaluated) + len(self._loaded)
