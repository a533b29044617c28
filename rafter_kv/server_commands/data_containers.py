"""Commands on keys that have subcommands: MEMORY, OBJECT, XGROUP and XINFO.

The state machine knows the subcommands by their full names, such as XGROUP|CREATE.
"""

from __future__ import annotations

from typing import Final

from rafter_kv.command_spec import CommandSpec
from rafter_kv.data_commands import inspection
from rafter_kv.data_commands.table import DATA_COMMANDS, DATA_SPECS
from rafter_kv.server_commands import memory
from rafter_kv.server_commands.local_command import container


def _container(
    name: str,
    summary: str,
    help_lines: tuple[str, ...],
    since: str,
    group: str,
    others: tuple[CommandSpec, ...] = (),
) -> CommandSpec:
    """`others` are the subcommands that have no key."""
    prefix = f"{name}|".encode()
    subcommands = tuple(spec for spec in DATA_COMMANDS.values() if spec.name.startswith(prefix))
    return container(name, summary, help_lines, (*others, *subcommands), since=since, group=group)


SPECS: Final[tuple[CommandSpec, ...]] = (
    _container(
        "MEMORY",
        "Returns the memory that keys and the node take.",
        (*memory.HELP, *inspection.MEMORY_HELP),
        since="4.0.0",
        group="server",
        others=memory.SPECS,
    ),
    *(
        _container(spec.name.decode(), spec.summary, spec.help, spec.since, spec.group)
        for spec in DATA_SPECS
        if spec.help
    ),
)
