"""SUBSCRIBE, PUBLISH and their relatives.

A subscription holds from when its command is executed. It is confirmed when all shards that can be
reached know of it, so a message that is published after the confirmation is heard.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.command_spec import CommandSpec
from rafter_kv.front_end.message_hub import CHANNEL, PATTERN, SHARD_CHANNEL
from rafter_kv.front_end.reply_slot import SilentSlot
from rafter_kv.resp.marked_values import encoded
from rafter_kv.resp.push_encoding import encode_push
from rafter_kv.results import unfit_subcommand
from rafter_kv.server_commands.local_command import container

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rafter_kv.command_spec import Handler
    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.results import Result

_PREFIXES: Final = (b"", b"p", b"s")
"""Of subscribe and unsubscribe, by kind."""


def _subscribe(kind: int) -> Handler:
    confirmation = _PREFIXES[kind] + b"subscribe"

    def answer(connection: ClientConnection, command: list[bytes]) -> Result:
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

    return answer


def _unsubscribe(kind: int) -> Handler:
    confirmation = _PREFIXES[kind] + b"unsubscribe"

    def answer(connection: ClientConnection, command: list[bytes]) -> Result:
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

    return answer


def _as_reply(connection: ClientConnection, confirmations: bytes) -> Result:
    """Return confirmations as a reply. If CLIENT REPLY drops that, push them, as Redis does."""
    slot = connection.own_slot()
    if isinstance(slot, SilentSlot) and connection.current_position < slot.silent_count:
        connection.hold_pushes()
        connection.push(confirmations)
        connection.pause_commands()  # later replies must not overtake the push
    return encoded(confirmations)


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


def _publish(kind: int) -> Handler:
    def answer(connection: ClientConnection, command: list[bytes]) -> Result:
        limits, slot = connection.front_end.limits, connection.own_slot()
        _, channel, message = command
        if len(channel) > limits.key_bytes_max:
            return f"-ERR channel exceeds the limit of {limits.key_bytes_max} bytes"
        hub = connection.front_end.messages
        return hub.publish(kind, channel, message, slot, connection.current_position)

    return answer


def _list_names(kind: int) -> Handler:
    def answer(connection: ClientConnection, command: list[bytes]) -> Result:
        if len(command) > 3:
            return unfit_subcommand("PUBSUB", command[1])
        slot = connection.own_slot()
        pattern = command[2] if len(command) == 3 else b"*"
        hub = connection.front_end.messages
        return hub.find_names(kind, pattern, slot, connection.current_position)

    return answer


def _count_subscribers(kind: int) -> Handler:
    def answer(connection: ClientConnection, command: list[bytes]) -> Result:
        slot = connection.own_slot()
        hub = connection.front_end.messages
        return hub.count_subscribers(kind, command[2:], slot, connection.current_position)

    return answer


def _count_patterns(connection: ClientConnection, _command: list[bytes]) -> Result:
    slot = connection.own_slot()
    return connection.front_end.messages.count_names(PATTERN, slot, connection.current_position)


_SUBSCRIPTION: Final = ("pubsub", "noscript", "loading", "stale")
_PUBLICATION: Final = ("pubsub", "loading", "stale", "fast")
_SURVEY: Final = ("pubsub", "loading", "stale")


def _spec(
    name: str,
    arity: int,
    handler: Handler,
    summary: str,
    *,
    since: str,
    flags: tuple[str, ...] = _SUBSCRIPTION,
    complexity: str = "O(N) where N is the number of channels.",
    last_key: int = 0,
) -> CommandSpec:
    """Declare one command. Cluster clients choose the node for shard channels as for keys."""
    return CommandSpec(
        name=name.encode(),
        arity=arity,
        flags=flags,
        positions=(1, last_key, 1) if last_key else (0, 0, 0),
        handler=handler,
        summary=summary,
        since=since,
        group="pubsub",
        complexity=complexity,
    )


_PUBLISH_COST: Final = "O(N+M) where N is the number of subscribers and M that of patterns."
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

SPECS: Final[tuple[CommandSpec, ...]] = (
    _spec("SUBSCRIBE", -2, _subscribe(CHANNEL), "Listens to channels.", since="2.0.0"),
    _spec("PSUBSCRIBE", -2, _subscribe(PATTERN), "Listens to the channels that match patterns.",
          since="2.0.0"),
    _spec("SSUBSCRIBE", -2, _subscribe(SHARD_CHANNEL), "Listens to shard channels.",
          since="7.0.0", last_key=-1),
    _spec("UNSUBSCRIBE", -1, _unsubscribe(CHANNEL), "Stops listening to channels, or to all.",
          since="2.0.0"),
    _spec("PUNSUBSCRIBE", -1, _unsubscribe(PATTERN), "Gives up patterns, or all of them.",
          since="2.0.0"),
    _spec("SUNSUBSCRIBE", -1, _unsubscribe(SHARD_CHANNEL),
          "Stops listening to shard channels, or to all.", since="7.0.0", last_key=-1),
    _spec("PUBLISH", 3, _publish(CHANNEL), "Sends a message to a channel.", since="2.0.0",
          flags=_PUBLICATION, complexity=_PUBLISH_COST),
    _spec("SPUBLISH", 3, _publish(SHARD_CHANNEL), "Sends a message to a shard channel.",
          since="7.0.0", flags=_PUBLICATION, last_key=1,
          complexity="O(N) where N is the number of subscribers."),
    container(
        "PUBSUB",
        "A container for commands about subscriptions.",
        _HELP,
        (
            _spec("PUBSUB|CHANNELS", -2, _list_names(CHANNEL), "Lists channels with subscribers.",
                  since="2.8.0", flags=_SURVEY),
            _spec("PUBSUB|NUMPAT", 2, _count_patterns, "Counts the patterns with subscribers.",
                  since="2.8.0", flags=_SURVEY, complexity="O(N) where N is their number."),
            _spec("PUBSUB|NUMSUB", -2, _count_subscribers(CHANNEL),
                  "Counts the subscribers of channels.", since="2.8.0", flags=_SURVEY),
            _spec("PUBSUB|SHARDCHANNELS", -2, _list_names(SHARD_CHANNEL),
                  "Lists shard channels with subscribers.", since="7.0.0", flags=_SURVEY),
            _spec("PUBSUB|SHARDNUMSUB", -2, _count_subscribers(SHARD_CHANNEL),
                  "Counts the subscribers of shard channels.", since="7.0.0", flags=_SURVEY),
        ),
        since="2.8.0",
        group="pubsub",
    ),
)  # fmt: skip
