"""The blocking command of one connection, from its dispatch to its reply.

At most one command blocks. If it is abandoned, the commands behind it never run.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

from rafter_kv.server.connection.dispatcher import CommandDispatcher
from rafter_kv.server.connection.flow_control import FlowControl
from rafter_kv.server.connection.reply_queue import ReplyQueue
from rafter_kv.server.connection.request_reader import INPUT_CHUNK_BYTES
from rafter_kv.server.connection.shown_commands import show_waiting
from rafter_kv.server.front_end.connection_state import Client, ConnectionHold
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.wait_reasons import WaitReason

if TYPE_CHECKING:
    from rafter_kv.server.front_end.in_flight.key_waiter import KeyWaiter


class BlockedCommand:
    """Owns the command's hold and timer, and sets `ClientConnection.blocked`."""

    __slots__ = ("_dispatcher", "_flow", "_hold", "_replies", "_timer")

    def __init__(
        self, dispatcher: CommandDispatcher, replies: ReplyQueue, flow: FlowControl
    ) -> None:
        self._dispatcher = dispatcher
        self._replies = replies
        self._flow = flow
        self._hold: ConnectionHold | None = None
        self._timer: asyncio.TimerHandle | None = None

    def begin(
        self, connection: ClientConnection, waiter: KeyWaiter, timeout_seconds: float | None
    ) -> None:
        """See `CommandSource.block`."""
        state = connection.state
        assert connection.blocked is None, "a command blocks while another does"
        show_waiting(connection, self._replies.slots[-1])
        connection.blocked, self._hold = waiter, connection.hold(WaitReason.BLOCKING_COMMAND)
        if state.client is not Client.SENDING or not state.is_open:
            # The connection began to close while the command was held back.
            connection.call_later(0.0, connection.close_after_replies)
            return
        if len(self._flow.unparsed) <= INPUT_CHUNK_BYTES:
            self._flow.resume()  # to see the client go, also after commands that were held
        connection.when_first(partial(self._start_waiting, waiter, timeout_seconds))

    def end(self, connection: ClientConnection) -> None:
        """Go on with the later commands: this one has its reply."""
        hold = self._hold
        assert hold is not None, "a blocking command ends once"
        self._clear(connection)
        hold.end()

    def abandon(self, connection: ClientConnection) -> None:
        """Give up a blocking command. Its hold stays, so the commands behind it never run."""
        waiter = connection.blocked
        if waiter is not None:
            connection.quit()
            self._clear(connection)
            waiter.abandon()

    def drop(self, connection: ClientConnection) -> None:
        """Close without a reply to the blocked command, which has the last slot to itself."""
        self.abandon(connection)
        if self._replies.slots:
            self._replies.commands -= len(self._replies.slots.pop().replies)
        connection.close_after_replies()

    def _start_waiting(self, waiter: KeyWaiter, timeout_seconds: float | None) -> None:
        if timeout_seconds is not None:
            self._timer = self._flow.event_loop().call_later(timeout_seconds, waiter.expire)
        waiter.begin()

    def _clear(self, connection: ClientConnection) -> None:
        connection.blocked = self._hold = None
        self._dispatcher.cancel_action()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
