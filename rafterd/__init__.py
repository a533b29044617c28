"""rafterd: the server, and the library for replicated state machines in other programs.

The library's names are defined in `rafterd.public`, which is imported on first use.
docs/guides/library.md is about the library, docs/guides/deployment.md about the server.
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from rafterd.public import *  # noqa: F403

if sys.platform != "linux":  # otherwise, the packages that need more check it on first use
    import_module("rafter_core.release").require_supported_platform()


def __getattr__(name: str) -> Any:  # noqa: ANN401 - each name has its own type
    """Return a public name, or as `__all__` the list of them."""
    # Nearly all are types. A lowercase name is usually a module, such as `rafterd.logs`.
    if name[0].isupper() or name in ("read_export", "import_group", "recover_groups"):
        exported = vars(import_module(f"{__name__}.public"))
        if name in exported:
            return exported[name]
    elif name == "__version__":
        return import_module("rafter_core.release").VERSION
    elif name == "__all__":
        return [each for each in vars(import_module(f"{__name__}.public")) if each[0] != "_"]
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
