"""All commands that clients can send, collected from their declarations."""

from typing import Final

from rafter_kv.data.command_spec import CommandSpec, Trait
from rafter_kv.data.commands.table import DATA_SPECS
from rafter_kv.server.commands import (
    authentication,
    cluster,
    command,
    configuration,
    connection,
    feeds,
    full_sync,
    images,
    info,
    latency,
    memory,
    migrate,
    modules,
    nodes,
    persistence,
    pubsub,
    replication,
    scripts,
    sentinel,
    slow_log,
    top,
    tracking,
    transactions,
    user_changes,
    users,
)
from rafter_kv.server.commands.local_command import REGISTRY, with_subcommands

_MODULES: Final = (
    authentication, cluster, command, configuration, connection, full_sync, images, info, latency,
    memory, migrate, nodes, persistence, pubsub, replication, scripts, sentinel, slow_log, tracking,
    transactions, user_changes, users, feeds, modules, top,
)  # fmt: skip
_SPECS: Final[list[CommandSpec]] = sorted(
    [*DATA_SPECS, *(spec for each in _MODULES for spec in each.local.specs)],
    key=lambda spec: spec.name,
)


def _subcommands(container: CommandSpec) -> list[CommandSpec]:
    return [
        scripts.with_handler(spec) if spec.combine is not None else spec
        for spec in _SPECS
        if spec.name.startswith(container.name + b"|")
    ]


COMMANDS: Final = REGISTRY
COMMANDS.update(
    (spec.name, with_subcommands(spec, _subcommands(spec)) if spec.help else spec)
    for spec in _SPECS
    if b"|" not in spec.name and Trait.INTERNAL not in spec.traits
)


def commands_with(traits: Trait) -> frozenset[bytes]:
    """Return the names of the commands that have any of the traits."""
    return frozenset(name for name, spec in COMMANDS.items() if spec.traits & traits)
