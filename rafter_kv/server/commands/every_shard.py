"""Ask all shards of the node, for commands that are about its clients."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection


def ask_shards(
    connection: ClientConnection, query: list[Any], join: Callable[[list[Any]], Result]
) -> Result:
    """Reply with `join` of all shards' answers, or on a shard's own port, of that shard's.

    The queries are those of `rafter_kv.server.front_end.monitoring.command_watch`.
    """
    watch, slot = connection.front_end.clients.watch, connection.own_slot()
    ask = watch.ask_own if connection.answers_for_shard else watch.ask
    return ask(query, join, slot, connection.current_position)
