"""Builds the replies to a request that is refused on arrival, because it would wait in vain.

`OverloadControl` decides. Refusing on arrival costs far less than queueing the request first. And
the connection is soon free again, so the client's pool opens no further ones.
"""

from typing import Final, final

from rafter_kv.server.connection.routes import valid_route
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.overload.control import OVERLOADED
from rafter_kv.slots import slot_of

_LINE: Final = OVERLOADED.line.encode() + b"\r\n"


@final
class EarlyRefusal:
    """The replies to a request of `count` commands. `refused` has those that get the error."""

    __slots__ = ("count", "refused", "replies")

    def __init__(self, count: int, refused: list[tuple[bytes, int]], replies: bytes) -> None:
        self.count = count
        self.refused = refused
        self.replies = replies


def early_refusal(connection: ClientConnection, commands: list[list[bytes]]) -> EarlyRefusal | None:
    """Return the refusal of a whole request that would wait in vain, or None.

    That concerns only data commands, by themselves or as one transaction without WATCH.
    """
    has_state = connection.queued is not None or connection.tracking is not None
    if has_state or connection.watched or connection.state.must_log_in:
        return None
    is_transaction = len(commands) > 2 and _is(commands[0], b"MULTI") and _is(commands[-1], b"EXEC")
    inner = commands[1:-1] if is_transaction else commands
    runs, route = _runs(inner), valid_route(inner[0])
    keys = route.spec.keys(inner[0]) if runs and route is not None else []
    if not keys:
        return None
    group = connection.groups.group_by_slot[slot_of(keys[0])]
    front_end = connection.front_end
    turns, now_seconds = front_end.messages.turns, front_end.slices.now_seconds()
    overload = front_end.clients.overload
    if not overload.would_wait_in_vain(group, len(inner), connection, turns, now_seconds):
        return None
    if is_transaction:
        replies = b"+OK\r\n" + b"+QUEUED\r\n" * len(inner) + _LINE
        return EarlyRefusal(len(commands), [(b"EXEC", 1)], replies)
    return EarlyRefusal(len(commands), runs, _LINE * len(commands))


def _is(command: list[bytes], name: bytes) -> bool:
    return len(command) == 1 and command[0].upper() == name


def _runs(commands: list[list[bytes]]) -> list[tuple[bytes, int]]:
    """Return names with their counts, or none unless all are data commands that do not block."""
    runs: list[tuple[bytes, int]] = []
    end = 0
    while end < len(commands):
        begin, written, route = end, commands[end][0], valid_route(commands[end])
        if route is None or route.spec.handler is not None or route.spec.blocking is not None:
            return []
        while end < len(commands) and commands[end][0] == written:
            end += 1
        runs.append((route.name, end - begin))
    return runs
