"""The conditions under which a pipeline stops before a command, and its rest waits.

`CommandDispatcher.dispatch_checked` passes commands through the active `GATES`. Each sees only what
those before it have let through. The gate that has stopped the earliest command gets a hold of the
connection. When that ends, the rest passes through all gates again.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.server.connection.loading import refuse_while_loading
from rafter_kv.server.connection.refusals import (
    refuse_above_level,
    refuse_forbidden,
    take_from,
    take_paused,
)
from rafter_kv.server.connection.routes import valid_route
from rafter_kv.server.front_end.connection_state import ConnectionHold
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.poll_deadline import PollDeadline
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_kv.version import OWN_CLIENT_NAMES

_POLL_SECONDS: Final = 0.02
_LEVEL_WAIT_SECONDS: Final = 4.0
"""A client that has waited this long does not wait again. Many give up after 5 s."""
_CLOSE_SECONDS: Final = 1.0
"""This delay slows down clients that reconnect without a backoff."""
_ADMINISTRATIVE_GROUPS: Final = ("cluster", "connection", "server")


class Gate:
    """One such condition. All connections share it."""

    def __init__(self, reason: WaitReason) -> None:
        self.reason = reason

    def is_active(self, connection: ClientConnection) -> bool:
        """Return whether it may stop or refuse any command of a connection now."""
        raise NotImplementedError

    def take(self, connection: ClientConnection, commands: list[list[bytes]]) -> list[list[bytes]]:
        """Remove and return the tail of `commands` that has to wait. Others may become refusals."""
        raise NotImplementedError

    def wait(self, connection: ClientConnection, hold: ConnectionHold) -> None:
        """End the hold or close the connection, in a later iteration of the loop."""
        raise NotImplementedError


class _PermissionGate(Gate):
    """Refuses forbidden commands. Those behind a login wait, since their user is not known yet."""

    def is_active(self, connection: ClientConnection) -> bool:
        return connection.is_restricted

    def take(self, connection: ClientConnection, commands: list[list[bytes]]) -> list[list[bytes]]:
        checked = refuse_forbidden(connection, commands)
        rest = commands[checked:]
        del commands[checked:]
        return rest

    def wait(self, connection: ClientConnection, hold: ConnectionHold) -> None:
        connection.call_later(0.0, hold.end)


class _ClosingGate(Gate):
    """Closes the connection after a delay, if it is still active then."""

    def __init__(self, reason: WaitReason, delay_seconds: float) -> None:
        super().__init__(reason)
        self._delay_seconds = delay_seconds

    def wait(self, connection: ClientConnection, hold: ConnectionHold) -> None:
        connection.call_later(self._delay_seconds, partial(self._close, connection, hold))

    def _close(self, connection: ClientConnection, hold: ConnectionHold) -> None:
        if self.is_active(connection):
            connection.close_after_replies()
        else:
            hold.end()


class _AbandonedGate(_ClosingGate):
    """Drops the input of a client that has given up. CLIENT REPLY may yet show that it has not."""

    def is_active(self, connection: ClientConnection) -> bool:
        return connection.is_abandoned()

    def take(
        self,
        connection: ClientConnection,  # noqa: ARG002
        commands: list[list[bytes]],
    ) -> list[list[bytes]]:
        words = [word.upper() for word in commands[0][:2]]
        return take_from(commands, int(words == [b"CLIENT", b"REPLY"]))


class _DoubtGate(Gate):
    """Holds all commands while the users may be outdated."""

    def is_active(self, connection: ClientConnection) -> bool:
        return connection.front_end.clients.doubts > 0

    def take(
        self,
        connection: ClientConnection,  # noqa: ARG002
        commands: list[list[bytes]],
    ) -> list[list[bytes]]:
        return take_from(commands, 0)

    def wait(self, connection: ClientConnection, hold: ConnectionHold) -> None:
        connection.call_later(_POLL_SECONDS, hold.end)


class _CutOffGate(_ClosingGate):
    """At a node that is cut off from its cluster, the connection closes without a reply.

    Clients reconnect after that, and a load balancer then sends them to another node. After an
    error reply they would stay, and some job workers would exit. Administrative commands pass.
    """

    def is_active(self, connection: ClientConnection) -> bool:
        return connection.front_end.clients.is_cut_off

    def take(self, connection: ClientConnection, commands: list[list[bytes]]) -> list[list[bytes]]:
        if connection.name in OWN_CLIENT_NAMES:
            return []
        for position, command in enumerate(commands):
            route = valid_route(command)
            if route is not None and (
                route.spec.handler is None or route.spec.group not in _ADMINISTRATIVE_GROUPS
            ):
                return take_from(commands, position)
        return []


class _LoadingGate(Gate):
    """Refuses data commands while a restore is unfinished. Nothing waits."""

    def is_active(self, connection: ClientConnection) -> bool:
        return connection.front_end.clients.loading_error != ""

    def take(self, connection: ClientConnection, commands: list[list[bytes]]) -> list[list[bytes]]:
        refuse_while_loading(connection, commands)
        return []


class _PauseGate(Gate):
    """CLIENT PAUSE."""

    def is_active(self, connection: ClientConnection) -> bool:
        return connection.front_end.clients.pause.is_on

    def take(self, connection: ClientConnection, commands: list[list[bytes]]) -> list[list[bytes]]:
        return take_paused(commands, connection.front_end.clients.pause)

    def wait(self, connection: ClientConnection, hold: ConnectionHold) -> None:
        connection.front_end.clients.pause.wait(hold.end)


class _LevelGate(Gate):
    """A command waits if the cluster is about to have its level, as just after its start."""

    def is_active(self, connection: ClientConnection) -> bool:
        front_end = connection.front_end
        return front_end.feature_level < FEATURE_LEVEL or front_end.clients.founding_obstacle != ""

    def take(self, connection: ClientConnection, commands: list[list[bytes]]) -> list[list[bytes]]:
        front_end, deadline = connection.front_end, connection.level_deadline
        may_wait = deadline is None or not deadline.has_passed(front_end.slices.now_seconds())
        rest = refuse_above_level(commands, front_end, may_wait)
        if may_wait and not rest:
            connection.level_deadline = None
        return rest

    def wait(self, connection: ClientConnection, hold: ConnectionHold) -> None:
        now_seconds = connection.front_end.slices.now_seconds()
        deadline = connection.level_deadline or PollDeadline(_LEVEL_WAIT_SECONDS, now_seconds)
        connection.level_deadline = deadline
        connection.call_later(deadline.pause(_POLL_SECONDS), hold.end)


GATES: Final[list[Gate]] = [
    _AbandonedGate(WaitReason.TURN, 0.0),
    _DoubtGate(WaitReason.CUT_OFF),
    _PermissionGate(WaitReason.TURN),
    _CutOffGate(WaitReason.CUT_OFF, _CLOSE_SECONDS),
    _LoadingGate(WaitReason.TURN),
    _PauseGate(WaitReason.CLIENT_PAUSE),
    _LevelGate(WaitReason.FEATURE_LEVEL),
]
