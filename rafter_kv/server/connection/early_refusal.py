"""Refuses a request on arrival, if its group's queue is longer than its client will wait.

That costs far less than queueing it first. And its connection is soon free again, so the client's
pool opens no further ones.
"""

from functools import partial
from time import monotonic

from rafter_kv.server.connection.dispatcher import CommandDispatcher
from rafter_kv.server.connection.flow_control import FlowControl
from rafter_kv.server.connection.reply_queue import ReplyQueue
from rafter_kv.server.connection.routes import find_route, valid_route
from rafter_kv.server.front_end.connection_state import Client, ConnectionHold
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.patience import OVERLOADED
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_kv.slots import slot_of


def hold_for_refusal(
    connection: ClientConnection,
    dispatcher: CommandDispatcher,
    replies: ReplyQueue,
    flow: FlowControl,
    commands: list[list[bytes]],
) -> bool:
    """Hold a whole request and return True, if it would wait in vain.

    That concerns only data commands, from a client that has waited for the replies of earlier ones.
    """
    last = find_route(connection.last_name)
    if replies.slots or flow.is_resuming or last is None or last.spec.handler is not None:
        return False
    if connection.state.must_log_in or connection.tracking is not None:
        return False
    route, front_end = valid_route(commands[0]), connection.front_end
    names = _names(commands)
    keys = route.spec.keys(commands[0]) if names and route is not None else []
    if not keys:
        return False
    group = connection.groups.group_by_slot[slot_of(keys[0])]
    if not front_end.clients.round_trips.is_in_vain(group, connection):
        return False
    dispatcher.held, hold = commands, connection.hold(WaitReason.OVERLOAD)
    refuse = partial(_refuse, connection, dispatcher, replies, flow, names, hold)
    front_end.clients.refusals.add(
        refuse, front_end.slices.now_seconds, flow.event_loop().call_later
    )
    return True


def _refuse(
    connection: ClientConnection,
    dispatcher: CommandDispatcher,
    replies: ReplyQueue,
    flow: FlowControl,
    names: list[bytes],
    hold: ConnectionHold,
) -> None:
    """Answer the held commands. They run after all if more have followed, or a close at once."""
    if connection.state.client is Client.SENDING:
        is_refused = not flow.unparsed
    else:
        is_refused = connection.gives_up_before(connection.front_end.slices.now_seconds())
    if is_refused and connection.state.is_open:
        connection.last_seconds = monotonic()
        slot = replies.begin_slot(connection, dispatcher.held, 0)
        dispatcher.held, dispatcher.held_bytes = [], 0
        for position, name in enumerate(names):
            if name is not slot.command:
                slot.note(position, name)
            slot.replies[position] = OVERLOADED
        replies.end_slot(slot, len(names), len(names))
    hold.end()


def _names(commands: list[list[bytes]]) -> list[bytes]:
    """Return the canonical names, or none unless all are data commands that do not block."""
    names: list[bytes] = []
    written = name = b""
    for command in commands:
        if not name or command[0] != written:
            route = valid_route(command)
            if route is None or route.spec.handler is not None or route.spec.blocking is not None:
                return []
            written, name = command[0], route.name
        names.append(name)
    return names
