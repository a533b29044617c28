"""The installed commands. Without the server's packages they say how to get them."""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib import import_module

_COMMANDS = {"rafterd": ("rafterd.main", "main"), "rafter_cli": ("rafter_kv.tools.cli", "cli")}
"""By command: the module whose `main` runs it, and the name of its click group there."""


def __getattr__(name: str) -> Callable[[], None]:
    """Return the entry point of an installed command."""
    if name not in _COMMANDS:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module_name, group_name = _COMMANDS[name]
    try:
        module = import_module(module_name)
    except ModuleNotFoundError as error:
        if error.name is None or error.name.startswith("rafter"):
            raise
        return _advice(error.name)
    # The generators of the reference pages read an entry point's options here.
    globals()[f"{name}_group"] = getattr(module, group_name)
    run: Callable[[], None] = module.main
    return run


def _advice(package: str) -> Callable[[], None]:
    def advise() -> None:
        sys.exit(
            f"the package {package} is not installed. The commands of rafter need more packages "
            "than its library. In a clone of rafter's repository, run: pip install '.[server]'"
        )

    return advise
