"""SUBSCRIBE, PUBLISH and related commands.

A subscription is confirmed once all reachable shards know of it, so it receives every message that
is published after the confirmation.
"""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final, cast

from rafter_core.sessions.completion import deliver
from rafter_core.slices import Incremental, finish
from rafter_kv.costs import pages_of
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.declare import EACH, ONE
from rafter_kv.resp.marked_values import Encoded
from rafter_kv.resp.reply_encoding import encode_push
from rafter_kv.results import unfit_subcommand
from rafter_kv.server.commands.local_command import server_commands
from rafter_kv.server.commands.permissions import recheck
from rafter_kv.server.front_end.client_memory import OVER_QUOTA
from rafter_kv.server.front_end.connection_state import Stage
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, Gather, SilentSlot
from rafter_kv.server.front_end.message_hub import (
    CHANNEL,
    CHANNEL_KINDS,
    PATTERN,
    SHARD_CHANNEL,
    subscription_bytes,
)
from rafter_kv.server.front_end.wait_reasons import WaitReason

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_core.slices import Work
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection
    from rafter_kv.server.front_end.in_flight.reply_slot import Combine, Replies

_NAMES_PER_PAGE: Final = 1024
_KINDS: Final = {b"": CHANNEL, b"P": PATTERN, b"S": SHARD_CHANNEL}
"""By the prefix of SUBSCRIBE or UNSUBSCRIBE."""
_SUBSCRIPTION: Final = ("pubsub", "noscript", "loading", "stale")
_UNSUBSCRIBES: Final = Trait.UNSUBSCRIBES | Trait.WHILE_SUBSCRIBED
_PER_CHANNEL: Final = "O(N) where N is the number of channels."
_PUBLICATION: Final = ("pubsub", "loading", "stale", "fast")
_PUBLISH_COST: Final = "O(N+M) where N is the number of subscribers and M that of patterns."
_SURVEY: Final = ("pubsub", "loading", "stale")

local: Final = server_commands(group="pubsub")


@local(b"SUBSCRIBE", -2, _SUBSCRIPTION, "2.0.0", "Subscribes to channels.", _PER_CHANNEL,
       traits=Trait.SUBSCRIBES)  # fmt: skip
@local(b"PSUBSCRIBE", -2, _SUBSCRIPTION, "2.0.0", "Subscribes to channel patterns.", _PER_CHANNEL,
       traits=Trait.SUBSCRIBES)  # fmt: skip
@local(b"SSUBSCRIBE", -2, _SUBSCRIPTION, "7.0.0", "Subscribes to shard channels.", _PER_CHANNEL,
       positions=EACH, traits=Trait.SUBSCRIBES)  # fmt: skip
def _subscribe(connection: ClientConnection, command: list[bytes]) -> Result:
    kind = _KINDS[command[0].removesuffix(b"SUBSCRIBE")]
    names, user, is_silent = command[1:], connection.user, _is_silent(connection)
    hub = connection.front_end.messages

    def subscribe(page: list[bytes], slot: Replies, position: int) -> Result:
        if connection.user is not user and (forbidden := recheck(connection, [command[0], *page])):
            connection.kill()  # like any subscriber that loses a permission
            return f"-NOPERM {forbidden.text}"
        reply = bytearray()
        for name in page:
            hub.subscribe(connection, kind, name)
            reply += _confirm(connection, kind, command[0], name)
        return hub.confirm(_as_reply(connection, bytes(reply), is_silent), slot, position)

    connection.hold_pushes()
    return _by_page(connection, names, subscribe, _concatenate, _refuse(connection, kind, names))


@local(b"UNSUBSCRIBE", -1, _SUBSCRIPTION, "2.0.0", "Unsubscribes from channels.", _PER_CHANNEL,
       traits=_UNSUBSCRIBES)  # fmt: skip
@local(b"PUNSUBSCRIBE", -1, _SUBSCRIPTION, "2.0.0", "Unsubscribes from channel patterns.",
       _PER_CHANNEL, traits=_UNSUBSCRIBES)  # fmt: skip
@local(b"SUNSUBSCRIBE", -1, _SUBSCRIPTION, "7.0.0", "Unsubscribes from shard channels.",
       _PER_CHANNEL, positions=EACH, traits=_UNSUBSCRIBES)  # fmt: skip
def _unsubscribe(connection: ClientConnection, command: list[bytes]) -> Result:
    kind = _KINDS[command[0].removesuffix(b"UNSUBSCRIBE")]
    own, is_silent = connection.subscriptions, _is_silent(connection)
    names = command[1:] or ([] if own is None else [*own.names[kind]])

    def unsubscribe(page: list[bytes], _slot: Replies, _position: int) -> Result:
        reply = bytearray(b"" if page else _confirm(connection, kind, command[0], None))
        for name in page:
            connection.front_end.messages.unsubscribe(connection, kind, name)
            reply += _confirm(connection, kind, command[0], name)
        return _as_reply(connection, bytes(reply), is_silent)

    result = _by_page(connection, names, unsubscribe, _concatenate)
    if own is not None and result is not PENDING:  # else messages of later pages would be held
        connection.hold_pushes()
    return result


def _by_page(
    connection: ClientConnection,
    names: list[bytes],
    run: Callable[[list[bytes], Replies, int], Result],
    combine: Combine,
    check: Incremental[str | None] | None = None,
) -> Result:
    """Run a command on its names: in pages if they are many, except within a transaction.

    If `check` returns an error, that is the reply instead.
    """
    slot, position = connection.own_slot(), connection.current_position
    if len(names) <= _NAMES_PER_PAGE or connection.state.is_held:
        return (None if check is None else finish(check)) or run(names, slot, position)
    starts = [*range(0, len(names), _NAMES_PER_PAGE)]
    gather = Gather(slot, position, len(starts), combine, False)
    hold = connection.hold(WaitReason.COMMAND)

    def run_pages() -> Work:
        error = None if check is None else (yield from check)
        if error is not None:
            deliver((slot,), (position,), (error,))
        for at, start in enumerate([] if error else starts):
            if connection.state.stage is Stage.CLOSED:
                return
            result = run(names[start : start + _NAMES_PER_PAGE], gather, at)
            if result is not PENDING:
                deliver((gather,), (at,), (result,))
            yield _NAMES_PER_PAGE
        hold.end()

    connection.front_end.slices.begin_soon(run_pages())
    return PENDING


def _concatenate(pages: list[Result]) -> Result:
    return Encoded(b"".join(cast("list[bytes]", pages)))


def _flatten(pages: list[Result]) -> Result:
    return [*chain.from_iterable(cast("list[list[Result]]", pages))]


def _is_silent(connection: ClientConnection) -> bool:
    slot = connection.own_slot()
    return isinstance(slot, SilentSlot) and connection.current_position < slot.silent_count


def _as_reply(connection: ClientConnection, confirmations: bytes, is_silent: bool) -> Result:
    """Return confirmations as a reply. If CLIENT REPLY drops that, push them, as Redis does."""
    connection.choose_commands()
    if is_silent:
        connection.hold_pushes()
        connection.push(confirmations)
        if not connection.state.is_held:
            connection.pause_commands()  # later replies must not overtake the push
    return Encoded(confirmations)


def _confirm(connection: ClientConnection, kind: int, command: bytes, name: bytes | None) -> bytes:
    own = connection.subscriptions
    count = 0 if own is None else own.confirmed_count(kind)
    return encode_push([command.lower(), name, count], connection.protocol)


def _refuse(connection: ClientConnection, kind: int, names: list[bytes]) -> Incremental[str | None]:
    """Return why a connection cannot subscribe to these names, if so."""
    limits, own = connection.front_end.limits, connection.subscriptions
    name_bytes = 0
    for page in pages_of(names):
        if max(map(len, page)) > limits.key_bytes_max:
            return f"-ERR channel exceeds the limit of {limits.key_bytes_max} bytes"
        name_bytes += sum(map(len, page))
        yield len(page)
    size_bytes = subscription_bytes(kind, len(names), name_bytes)
    if connection.front_end.clients.memory.is_over_quota(connection, size_bytes):
        return OVER_QUOTA
    total = 0 if own is None else own.total
    if not 0 < limits.subscriptions_max < total + len(names):
        return None
    added: set[bytes] = set()
    for page in pages_of(names):
        added.update([name for name in page if own is None or name not in own.names[kind]])
        if total + len(added) > limits.subscriptions_max:
            return f"-ERR too many subscriptions: the limit is {limits.subscriptions_max}"
        yield len(page)
    return None


@local(b"PUBLISH", 3, _PUBLICATION, "2.0.0", "Sends a message to a channel.", _PUBLISH_COST,
       traits=Trait.MAY_REPLICATE | Trait.INDEPENDENT)  # fmt: skip
@local(b"SPUBLISH", 3, _PUBLICATION, "7.0.0", "Sends a message to a shard channel.",
       "O(N) where N is the number of subscribers.", positions=ONE,
       traits=Trait.MAY_REPLICATE | Trait.INDEPENDENT)  # fmt: skip
def _publish(connection: ClientConnection, command: list[bytes]) -> Result:
    kind = CHANNEL_KINDS[command[0]]
    limits, slot = connection.front_end.limits, connection.own_slot()
    _, channel, message = command
    if len(channel) > limits.key_bytes_max:
        return f"-ERR channel exceeds the limit of {limits.key_bytes_max} bytes"
    hub = connection.front_end.messages
    return hub.publish(kind, channel, message, slot, connection.current_position)


@local(b"PUBSUB|CHANNELS", -2, _SURVEY, "2.8.0", "Lists channels with subscribers.", _PER_CHANNEL)
@local(b"PUBSUB|SHARDCHANNELS", -2, _SURVEY, "7.0.0", "Lists shard channels with subscribers.",
       _PER_CHANNEL)  # fmt: skip
def _list_names(connection: ClientConnection, command: list[bytes]) -> Result:
    kind = SHARD_CHANNEL if command[1].upper().startswith(b"SHARD") else CHANNEL
    if len(command) > 3:
        return unfit_subcommand("PUBSUB", command[1])
    slot = connection.own_slot()
    pattern = command[2] if len(command) == 3 else b"*"
    hub = connection.front_end.messages
    return hub.find_names(kind, pattern, slot, connection.current_position)


@local(b"PUBSUB|NUMSUB", -2, _SURVEY, "2.8.0", "Counts the subscribers of channels.", _PER_CHANNEL)
@local(b"PUBSUB|SHARDNUMSUB", -2, _SURVEY, "7.0.0", "Counts the subscribers of shard channels.",
       _PER_CHANNEL)  # fmt: skip
def _count_subscribers(connection: ClientConnection, command: list[bytes]) -> Result:
    kind = SHARD_CHANNEL if command[1].upper().startswith(b"SHARD") else CHANNEL
    count = partial(connection.front_end.messages.count_subscribers, kind)
    return _by_page(connection, command[2:], count, _flatten)


@local(b"PUBSUB|NUMPAT", 2, _SURVEY, "2.8.0", "Counts the patterns with subscribers.",
       "O(N) where N is their number.")  # fmt: skip
def _count_patterns(connection: ClientConnection, _command: list[bytes]) -> Result:
    slot = connection.own_slot()
    return connection.front_end.messages.count_names(PATTERN, slot, connection.current_position)


_HELP: Final = (
    "CHANNELS [<pattern>]",
    "    Return the currently active channels matching a <pattern> (default: '*').",
    "NUMPAT",
    "    Return number of subscriptions to patterns.",
    "NUMSUB [<channel> ...]",
    "    Return the number of subscribers for the specified channels, excluding",
    "    pattern subscriptions(default: no channels).",
    "SHARDCHANNELS [<pattern>]",
    "    Return the currently active shard level channels matching a <pattern> (default: '*').",
    "SHARDNUMSUB [<shardchannel> ...]",
    "    Return the number of subscribers for the specified shard level channel(s)",
)
local.container(b"PUBSUB", "2.8.0", "Pub/Sub", _HELP)
