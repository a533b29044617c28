"""Chooses the commands of a pipeline that are sent together with a blocking one.

See `rafter_kv.data.machine.chains`. A blocking read needs no chain, if only reads follow it: their
results can be discarded.
"""

from __future__ import annotations

from collections.abc import Sequence

from rafter_kv.data.command_spec import CommandSpec
from rafter_kv.data.machine.steps import (
    SMALL_ARGUMENTS_MAX,
    SMALL_BYTES_MAX,
    SMALL_COMMANDS,
    TRANSACTION_COMMANDS_MAX,
)
from rafter_kv.results import CommandError
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.slots import slot_of


def followers_of(
    requests: list[list[bytes]], is_write: bool, group: int, group_by_slot: Sequence[int]
) -> list[list[bytes]]:
    """Return the commands behind the first that may share its batch, with canonical names."""
    followers: list[list[bytes]] = []
    size_bytes = 0
    for command in requests[1:TRANSACTION_COMMANDS_MAX]:
        spec = COMMANDS.get(command[0]) or COMMANDS.get(command[0].upper())
        if spec is None or len(command) > SMALL_ARGUMENTS_MAX or not spec.accepts(len(command)):
            break
        command[0] = spec.name
        for argument in command:
            size_bytes += len(argument)
        if size_bytes > SMALL_BYTES_MAX or not _may_follow(spec, command, is_write):
            break
        keys = spec.keys(command)
        for key in keys:
            if group_by_slot[slot_of(key)] != group:
                return followers
        if not keys:
            break
        followers.append(command)
    return followers


def _may_follow(spec: CommandSpec, command: list[bytes], is_write: bool) -> bool:
    if spec.blocking is None:
        return is_write and spec.name in SMALL_COMMANDS
    try:
        spec.blocking.timeout_seconds(command)
    except CommandError:
        return False
    return spec.is_write == is_write
