"""The tables of commands by name: all, and those that a connection answers itself."""

from typing import Final

from rafter_kv.command_spec import CommandSpec
from rafter_kv.data_commands.event_scope import EVENTS
from rafter_kv.data_commands.evicting import EVICT
from rafter_kv.data_commands.table import DATA_COMMANDS
from rafter_kv.server_commands import (
    cluster,
    configuration,
    connection,
    data_containers,
    full_sync,
    images,
    info,
    latency,
    migrate,
    monitor,
    nodes,
    persistence,
    pubsub,
    replication,
    scripts,
    sentinel,
    slow_log,
    transactions,
)
from rafter_kv.server_commands.command import declare_command
from rafter_kv.server_commands.users import declare_users

COMMANDS: Final[dict[bytes, CommandSpec]] = {
    name: spec
    for name, spec in DATA_COMMANDS.items()
    if b"|" not in name and name not in (EVENTS, EVICT)
}

SERVER_COMMANDS: Final[dict[bytes, CommandSpec]] = {
    spec.name: spec
    for spec in (
        *connection.SPECS,
        *data_containers.SPECS,
        *info.SPECS,
        *images.SPECS,
        *configuration.SPECS,
        *cluster.SPECS,
        declare_command(COMMANDS),
        *transactions.SPECS,
        *pubsub.SPECS,
        *replication.SPECS,
        *scripts.SPECS,
        declare_users(COMMANDS),
        *slow_log.SPECS,
        *persistence.SPECS,
        *full_sync.SPECS,
        *migrate.SPECS,
        *latency.SPECS,
        *monitor.SPECS,
        *nodes.SPECS,
        sentinel.SENTINEL,
    )
}
COMMANDS.update(SERVER_COMMANDS)
