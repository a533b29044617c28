"""Server commands that reply later: after long work, or when other shards or nodes have."""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Any

from rafter_core.sessions.completion import deliver
from rafter_kv.data.commands.long_commands import run_inline
from rafter_kv.data.machine.stopwatch import timed
from rafter_kv.results import LongCommand, Result
from rafter_kv.server.front_end.acl.cluster_settings import ClusterSettings, Finish
from rafter_kv.server.front_end.connection_state import Stage
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafter_kv.server.front_end.wait_reasons import WaitReason

if TYPE_CHECKING:
    from rafter_core.slices import Incremental, Work
    from rafter_kv.server.commands.local_command import Handler
    from rafter_kv.server.front_end.front_end import ClientConnection


def incremental(
    handler: Callable[[ClientConnection, list[bytes]], Incremental[Result]],
) -> Handler:
    """Turn a generator function into a handler. It may return PENDING.

    For commands whose work grows with their arguments, of which there may be a million.
    If it does not finish at once, the client's next commands wait, except those of its MULTI.
    """

    def begin(connection: ClientConnection, command: list[bytes]) -> Result:
        result = run_inline(handler(connection, command))
        return _continue(connection, result) if isinstance(result, LongCommand) else result

    return begin


def _continue(connection: ClientConnection, rest: LongCommand) -> Result:
    slot, position = connection.own_slot(), connection.current_position
    is_outside_multi = not connection.state.is_held
    hold = connection.hold(WaitReason.COMMAND)

    def run() -> Work:
        work = timed(rest.executed(), monotonic, slot.times, position)
        while connection.state.stage is not Stage.CLOSED:
            connection.current_slot, connection.current_position = slot, position
            try:
                cost = next(work)
            except StopIteration as end:
                result = end.value
                break
            finally:
                connection.current_slot = None
            yield cost
        else:
            result = None
        if is_outside_multi:
            slot.protocol = connection.protocol
        if result is not PENDING:
            deliver((slot,), (position,), (result,))
        hold.end()

    connection.front_end.slices.begin_soon(run())
    return PENDING


def ask_shards(
    connection: ClientConnection, query: list[Any], join: Callable[[list[Any]], Result]
) -> Result:
    """Reply with `join` of all shards' answers, or on a shard's own port, of that shard's.

    The queries are those of `rafter_kv.server.front_end.monitoring.command_watch`.
    """
    watch, slot = connection.front_end.clients.watch, connection.own_slot()
    ask = watch.ask_own if connection.answers_for_shard else watch.ask
    return ask(query, join, slot, connection.current_position)


def settings_of(connection: ClientConnection) -> ClusterSettings:
    """Return the users and settings of the connection's cluster."""
    settings = connection.front_end.clients.cluster_settings
    assert settings is not None, "a shard sets them before it accepts clients"
    return settings


def reply_later(connection: ClientConnection, begin: Callable[[Finish], None]) -> Result:
    """Begin a change. The client's next commands wait for it, except those of its MULTI."""
    slot, position = connection.own_slot(), connection.current_position
    hold = connection.hold(WaitReason.COMMAND)

    def finish(reply: Result) -> None:
        deliver((slot,), (position,), (reply,))
        hold.end()

    begin(finish)
    return PENDING
