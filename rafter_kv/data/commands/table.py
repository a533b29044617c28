"""The data commands, which the state machine executes, collected from their declarations."""

from importlib import import_module
from pkgutil import iter_modules
from typing import Final

from rafter_kv.data import commands
from rafter_kv.data.command_spec import CommandSpec, Trait
from rafter_kv.data.commands import scripts


def _declared() -> list[CommandSpec]:
    """Return what the modules of this package have declared with their `command`."""
    names = sorted(each.name for each in iter_modules(commands.__path__, f"{commands.__name__}."))
    modules = [import_module(name) for name in names if name != __name__]
    return [spec for each in modules if hasattr(each, "command") for spec in each.command.specs]


DATA_SPECS: Final = _declared()

DATA_COMMANDS: Final = {spec.name: spec for spec in DATA_SPECS if spec.operation is not None}
"""Declarations by canonical name. It has subcommands (XGROUP|CREATE), but not their containers."""


def names_with(traits: Trait) -> frozenset[bytes]:
    """Return the names of the data commands that have any of the traits."""
    return frozenset(name for name, spec in DATA_COMMANDS.items() if spec.traits & traits)


OPERATIONS: Final = {name: spec.operation for name, spec in DATA_COMMANDS.items() if spec.operation}
"""The implementation of each command, by canonical name."""
READ_OPERATIONS: Final = {
    name: operation for name, operation in OPERATIONS.items() if not DATA_COMMANDS[name].is_write
}
OPERATIONS.update(dict.fromkeys(scripts.LOW_MEMORY, scripts.run))
