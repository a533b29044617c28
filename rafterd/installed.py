"""The installed commands. If a package that they need is missing or unfit, they say what to do."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from importlib import import_module

_COMMANDS = {
    "rafterd": ("rafterd.main", "main"),
    "rafter_cli": ("rafter_kv.tools.cli.commands", "cli"),
}
"""By command: the module whose `main` runs it, and the name of its click group there."""
LIBRT_SERIES = "0.17"
"""The releases of librt, the runtime of compiled modules, that pyproject.toml admits."""
_IMPORT_FAILURES = (ImportError, AttributeError, ValueError)
"""What an import raises if a package is missing, or if librt has another binary interface."""


def __getattr__(name: str) -> Callable[[], None]:
    """Return the entry point of an installed command."""
    if name not in _COMMANDS:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module_name, group_name = _COMMANDS[name]
    try:
        module = import_module(module_name)
    except _IMPORT_FAILURES as error:
        return partial(_fail, error)
    # The generators of the reference pages read an entry point's options here.
    globals()[f"{name}_group"] = getattr(module, group_name)
    return partial(_run, module.main)


def _run(main: Callable[[], None]) -> None:
    """Run a command. Its subcommands import further modules only when they need them."""
    try:
        main()
    except _IMPORT_FAILURES as error:
        _fail(error)


def _fail(error: Exception) -> None:
    """Exit with advice if the installation explains an error. Otherwise raise it."""
    from importlib.metadata import distributions  # slow to import, and rarely needed

    librt = next((found.version for found in distributions(name="librt")), None)
    if librt is not None and not librt.startswith(f"{LIBRT_SERIES}."):
        sys.exit(
            f"rafter needs version {LIBRT_SERIES} of the package librt, but {librt} is installed "
            f"({error}). Run: {sys.executable} -m pip install 'librt=={LIBRT_SERIES}.*'"
        )
    missing = error.name if isinstance(error, ModuleNotFoundError) else None
    if missing is not None and not missing.startswith("rafter"):
        sys.exit(
            f"the package {missing} is not installed. The commands of rafter need more packages "
            "than its library. In a clone of rafter's repository, run: pip install '.[server]'"
        )
    raise error
