"""The replicated state machine of a group, and the batches of commands that it applies.

`KeyValueMachine` is imported on first use: it needs the server's dependencies, while the library
imports the batch format from this package without them.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rafter_kv.data.machine.machine import KeyValueMachine

__all__ = ["KeyValueMachine"]


def __getattr__(name: str) -> object:
    """Return `KeyValueMachine`."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.machine"), name)
