"""SUBSCRIBE, PUBLISH and their relatives.

A subscription holds from when its command is executed. It is confirmed when all shards that can be
reached know of it, so a message that is published after the confirmation is heard.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.command_spec import Trait
from rafter_kv.data_commands.declare import EACH, ONE
from rafter_kv.front_end.in_flight.reply_slot import SilentSlot
from rafter_kv.front_end.message_hub import CHANNEL, CHANNEL_KINDS, PATTERN, SHARD_CHANNEL
from rafter_kv.resp.marked_values import Encoded
from rafter_kv.resp.push_encoding import encode_push
from rafter_kv.results import unfit_subcommand
from rafter_kv.server_commands.local_command import MANY, server_commands

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.results import Result

_KINDS: Final = {b"": CHANNEL, b"P": PATTERN, b"S": SHARD_CHANNEL}
"""By the prefix of SUBSCRIBE or UNSUBSCRIBE."""
_SUBSCRIPTION: Final = ("pubsub", "noscript", "loading", "stale")
_PER_CHANNEL: Final = "O(N) where N is the number of channels."
_PUBLICATION: Final = ("pubsub", "loading", "stale", "fast")
_PUBLISH_COST: Final = "O(N+M) where N is the number of subscribers and M that of patterns."
_SURVEY: Final = ("pubsub", "loading", "stale")

local: Final = server_commands(group="pubsub")


@local(b"SUBSCRIBE", -2, _SUBSCRIPTION, "2.0.0", "Subscribes to channels.", _PER_CHANNEL,
       traits=Trait.SUBSCRIBES, arguments_max=MANY)  # fmt: skip
@local(b"PSUBSCRIBE", -2, _SUBSCRIPTION, "2.0.0", "Subscribes to channel patterns.", _PER_CHANNEL,
       traits=Trait.SUBSCRIBES, arguments_max=MANY)  # fmt: skip
@local(b"SSUBSCRIBE", -2, _SUBSCRIPTION, "7.0.0", "Subscribes to shard channels.", _PER_CHANNEL,
       positions=EACH, traits=Trait.SUBSCRIBES, arguments_max=MANY)  # fmt: skip
def _subscribe(connection: ClientConnection, command: list[bytes]) -> Result:
    kind = _KINDS[command[0].removesuffix(b"SUBSCRIBE")]
    confirmation = command[0].lower()
    names = command[1:]
    refusal = _refuse(connection, kind, names)
    if refusal is not None:
        return refusal
    hub, slot = connection.front_end.messages, connection.own_slot()
    reply = bytearray()
    for name in names:
        hub.subscribe(connection, kind, name)
        reply += _confirm(connection, kind, confirmation, name)
    connection.hold_pushes()
    connection.choose_commands()
    return hub.confirm(_as_reply(connection, bytes(reply)), slot, connection.current_position)


@local(b"UNSUBSCRIBE", -1, _SUBSCRIPTION, "2.0.0", "Unsubscribes from channels.", _PER_CHANNEL,
       traits=Trait.WHILE_SUBSCRIBED, arguments_max=MANY)  # fmt: skip
@local(b"PUNSUBSCRIBE", -1, _SUBSCRIPTION, "2.0.0", "Unsubscribes from channel patterns.",
       _PER_CHANNEL, traits=Trait.WHILE_SUBSCRIBED, arguments_max=MANY)  # fmt: skip
@local(b"SUNSUBSCRIBE", -1, _SUBSCRIPTION, "7.0.0", "Unsubscribes from shard channels.",
       _PER_CHANNEL, positions=EACH, traits=Trait.WHILE_SUBSCRIBED, arguments_max=MANY)  # fmt: skip
def _unsubscribe(connection: ClientConnection, command: list[bytes]) -> Result:
    kind = _KINDS[command[0].removesuffix(b"UNSUBSCRIBE")]
    confirmation = command[0].lower()
    hub, own = connection.front_end.messages, connection.subscriptions
    names: Sequence[bytes | None] = command[1:]
    if not names:
        names = [None] if own is None else [*own.names[kind]] or [None]
    reply = bytearray()
    for name in names:
        if name is not None:
            hub.unsubscribe(connection, kind, name)
        reply += _confirm(connection, kind, confirmation, name)
    if own is not None:
        connection.hold_pushes()
        connection.choose_commands()
    return _as_reply(connection, bytes(reply))


def _as_reply(connection: ClientConnection, confirmations: bytes) -> Result:
    """Return confirmations as a reply. If CLIENT REPLY drops that, push them, as Redis does."""
    slot = connection.own_slot()
    if isinstance(slot, SilentSlot) and connection.current_position < slot.silent_count:
        connection.hold_pushes()
        connection.push(confirmations)
        connection.pause_commands()  # later replies must not overtake the push
    return Encoded(confirmations)


def _confirm(
    connection: ClientConnection, kind: int, confirmation: bytes, name: bytes | None
) -> bytes:
    own = connection.subscriptions
    count = 0 if own is None else own.confirmed_count(kind)
    return encode_push([confirmation, name, count], connection.protocol)


def _refuse(connection: ClientConnection, kind: int, names: list[bytes]) -> str | None:
    """Return why a connection cannot subscribe to these names, if so."""
    limits, own = connection.front_end.limits, connection.subscriptions
    if max(map(len, names)) > limits.key_bytes_max:
        return f"-ERR channel exceeds the limit of {limits.key_bytes_max} bytes"
    if own is None:
        total = len(set(names))
    else:
        total = own.total + len(set(names).difference(own.names[kind]))
    if total > limits.subscriptions_max:
        return f"-ERR too many subscriptions: the limit is {limits.subscriptions_max}"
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


@local(b"PUBSUB|NUMSUB", -2, _SURVEY, "2.8.0", "Counts the subscribers of channels.", _PER_CHANNEL,
       arguments_max=MANY)  # fmt: skip
@local(b"PUBSUB|SHARDNUMSUB", -2, _SURVEY, "7.0.0", "Counts the subscribers of shard channels.",
       _PER_CHANNEL, arguments_max=MANY)  # fmt: skip
def _count_subscribers(connection: ClientConnection, command: list[bytes]) -> Result:
    kind = SHARD_CHANNEL if command[1].upper().startswith(b"SHARD") else CHANNEL
    slot = connection.own_slot()
    hub = connection.front_end.messages
    return hub.count_subscribers(kind, command[2:], slot, connection.current_position)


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
