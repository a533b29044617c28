"""How commands change the users and settings of the whole cluster."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from rafter_core.sessions.completion import deliver
from rafter_kv.results import Result
from rafter_kv.server.front_end.acl.user_list import ClusterSettings, Finish
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection


def replicated_settings(connection: ClientConnection) -> ClusterSettings | None:
    """Return the cluster's settings, or None if changes apply only to this node."""
    settings = connection.front_end.clients.user_list.cluster
    return settings if settings is not None and settings.is_replicated else None


def reply_later(connection: ClientConnection, begin: Callable[[Finish], None]) -> Result:
    """Begin a change. Outside a transaction, the client's next commands wait for it."""
    slot, position = connection.own_slot(), connection.current_position
    holds = slot.connection is connection
    if holds:
        connection.hold()

    def finish(reply: Result) -> None:
        deliver((slot,), (position,), (reply,))
        if holds:
            connection.release()

    begin(finish)
    return PENDING
