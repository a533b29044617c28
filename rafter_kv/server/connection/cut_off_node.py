"""Commands at a node that is cut off from its cluster: the connection closes without a reply.

Clients reconnect after that, and a load balancer then sends them to another node. After an error
reply they would stay, and some job workers would exit. Administrative commands are still executed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.server.connection.refusals import take_from
from rafter_kv.server.connection.routes import valid_route
from rafter_kv.server.front_end.connection_state import HoldReason
from rafter_kv.version import CLIENT_NAME

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection

_CLOSE_SECONDS: Final = 1.0
"""This delay slows down clients that reconnect without a backoff."""
_ADMINISTRATIVE_GROUPS: Final = ("cluster", "connection", "server")


def take_unservable(connection: ClientConnection, commands: list[list[bytes]]) -> list[list[bytes]]:
    """Remove and return the first command that needs the cluster, and those after it."""
    if connection.name == CLIENT_NAME:
        return []
    for position, command in enumerate(commands):
        route = valid_route(command)
        if route is not None and (
            route.spec.handler is None or route.spec.group not in _ADMINISTRATIVE_GROUPS
        ):
            return take_from(commands, position)
    return []


def close_unless_rejoined(connection: ClientConnection) -> None:
    """Hold a connection briefly. Then close it, or resume it if the node has contact again."""
    hold = connection.hold(HoldReason.CUT_OFF)

    def decide() -> None:
        if connection.front_end.clients.is_cut_off:
            connection.close_after_replies()
        else:
            hold.end()

    connection.call_later(_CLOSE_SECONDS, decide)
