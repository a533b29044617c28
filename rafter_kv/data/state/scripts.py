"""The scripts and function libraries of a group. What runs them is `rafter_kv.data.lua_runtime`."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from hashlib import sha1
from typing import Final

SCRIPTS_MAX: Final = 10_000
"""Cached scripts per group. Beyond this, the least recently used is evicted."""
SCRIPT_BYTES_MAX: Final = 16 << 20
"""Bytes of the scripts of one group, and of its libraries."""


def script_name(source: bytes) -> bytes:
    """Return the name of a script: its SHA-1 in hexadecimal digits."""
    return sha1(source, usedforsecurity=False).hexdigest().encode()


class ScriptStore:
    """Sources by name. Scripts are keyed by hexadecimal SHA-1, most recently used last."""

    __slots__ = ("_scripts", "libraries", "size_bytes")

    def __init__(self) -> None:
        self._scripts: OrderedDict[bytes, bytes] = OrderedDict()
        self.size_bytes = 0
        """The total size of the script sources."""
        self.libraries: dict[bytes, bytes] = {}
        """Function libraries by name. `set_libraries` replaces the dict, which never changes."""

    @property
    def is_half_full(self) -> bool:
        """Whether the order of use begins to matter, as scripts may soon be evicted."""
        return 2 * len(self._scripts) > SCRIPTS_MAX or 2 * self.size_bytes > SCRIPT_BYTES_MAX

    def find(self, name: bytes) -> bytes | None:
        """Return the source of a script, None if it is not here."""
        return self._scripts.get(name)

    def use(self, name: bytes, source: bytes) -> None:
        """Mark a script as recently used."""
        scripts = self._scripts
        if name in scripts:
            scripts.move_to_end(name)
            return
        scripts[name] = source
        self.size_bytes += len(source)
        while len(scripts) > SCRIPTS_MAX or self.size_bytes > SCRIPT_BYTES_MAX:
            _, forgotten = scripts.popitem(last=False)
            self.size_bytes -= len(forgotten)

    def set_libraries(self, libraries: dict[bytes, bytes]) -> None:
        """Replace all libraries."""
        self.libraries = libraries

    def clear(self) -> None:
        """Forget all scripts. The libraries stay."""
        self._scripts.clear()
        self.size_bytes = 0

    def sources(self) -> Iterator[bytes]:
        """Iterate over the scripts in eviction order."""
        return iter(self._scripts.values())

    def __len__(self) -> int:
        return len(self._scripts)
