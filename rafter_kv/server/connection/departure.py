"""Moves a connection to another shard: only between requests, with nothing unanswered or unsent."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafter_kv.resp.request_parser import RequestParser
from rafter_kv.server.connection.flow_control import FlowControl
from rafter_kv.server.connection.reply_queue import ReplyQueue
from rafter_kv.server.front_end.connection_state import Client
from rafter_kv.server.front_end.front_end import ClientConnection

if TYPE_CHECKING:
    from collections.abc import Callable


class Departure:
    """Owns the attempt to move a connection. At most one is in progress."""

    __slots__ = ("_flow", "_parser", "_replies", "send_away")

    def __init__(self, parser: RequestParser, replies: ReplyQueue, flow: FlowControl) -> None:
        self._parser = parser
        self._replies = replies
        self._flow = flow
        self.send_away: Callable[[ClientConnection], bool] | None = None
        """Set during an attempt, which needs a call of `prepare` after each write."""

    def begin(
        self, connection: ClientConnection, send_away: Callable[[ClientConnection], bool]
    ) -> bool:
        """Try once to move the connection, when its requests are answered.

        `send_away` passes the socket on and returns True, or returns False to keep it here. Unread
        requests stay in the socket. Returns whether an attempt has begun now.
        """
        if self.send_away is not None or self.is_bound(connection):
            return False
        self.send_away = send_away
        if not self._replies.slots:
            self.prepare(connection)
        return self.send_away is not None

    def is_bound(self, connection: ClientConnection) -> bool:
        """Return whether it has lasting state that only this shard can keep."""
        return (
            connection.answers_for_shard
            or connection.state.must_log_in
            or connection.subscriptions is not None
            or connection.tracking is not None
            or self._replies.pushes is not None
            or connection in connection.front_end.clients.watch.monitors
        )

    def prepare(self, connection: ClientConnection) -> None:
        """Stop reading until all is answered: a client that pipelines may never pause by itself."""
        if not self._may_leave(connection):
            self.send_away = None
            self._flow.resume_if_free()
            return
        self._flow.pause()
        if not self._replies.slots:
            # The loop writes the last replies before.
            self._flow.event_loop().call_soon(self._leave_now, connection)

    def _may_leave(self, connection: ClientConnection) -> bool:
        state, flow = connection.state, self._flow
        if flow.transport is None or flow.transport.is_closing() or flow.is_blocked:
            return False
        if not state.is_open or state.client is not Client.SENDING or flow.has_pending_input:
            return False
        if connection.queued is not None or connection.watched or connection.silent_count:
            return False
        return not (self._parser.is_mid_request or self.is_bound(connection))

    def _leave_now(self, connection: ClientConnection) -> None:
        send_away, self.send_away = self.send_away, None
        slots, flow = self._replies.slots, self._flow
        is_free = self._may_leave(connection) and not (slots or flow.unsent_bytes)
        if send_away is not None and is_free and send_away(connection):
            connection.quit()
            flow.abort()  # closes this descriptor only
        else:
            flow.resume_if_free()
