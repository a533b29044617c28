"""The keys that a client with a cache will know, by its commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.command_spec import Trait
from rafter_kv.connection.routes import find_route
from rafter_kv.resp.marked_values import RefusedCommand
from rafter_kv.server_commands.table import commands_with

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import ClientConnection

_ENDS: Final = commands_with(Trait.ENDS_MULTI)


def track(
    connection: ClientConnection, commands: list[list[bytes]], *, is_transaction: bool = False
) -> None:
    """Take note of the keys that the client will know. Called before they are read.

    With `is_transaction` these are the commands that EXEC executes: they share one choice of
    CLIENT CACHING. Otherwise those between MULTI and EXEC are passed over.
    """
    tracking, tracked_keys = connection.tracking, connection.front_end.tracked_keys
    assert tracking is not None, "the caller has looked"
    tracking.has_keys = False
    is_cached = is_transaction and tracking.takes_next()
    is_queued = False
    for command in commands:
        route = find_route(command[0])
        if not is_transaction:
            name = b"" if route is None else route[0]
            if name == b"MULTI" or name in _ENDS:
                is_queued = name == b"MULTI"
                continue
            if is_queued or type(command) is RefusedCommand:
                continue
            is_cached = tracking.takes_next()
        if route is None or not route[1] <= len(command) <= route[2]:
            continue
        spec = route[5]
        if spec.handler is not None or "blocking" in spec.flags:
            continue
        tracking.has_keys = True
        if spec.is_write:
            if tracking.is_noloop:
                tracked_keys.written(connection.client_id, spec.keys(command))
        elif is_cached:
            tracked_keys.remember(connection.client_id, spec.keys(command))
