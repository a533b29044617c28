"""The dedicated Sentinel port, which shard 0 serves.

It usually has no password even if the client port has one. So it shares no command table and no
channels with the client port: no data can be reached from here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.password import Password
from rafter_kv.resp.marked_values import Verbatim
from rafter_kv.resp.reply_encoding import encode, encode_push
from rafter_kv.resp.request_parser import RequestParser
from rafter_kv.resp.slow_parser import ParserLimits, ProtocolError
from rafter_kv.results import OK, SYNTAX_ERROR, Result, wrong_arity
from rafter_kv.server.commands.authentication import DENIED, is_denied
from rafter_kv.server.commands.local_command import (
    find_subcommand,
    unknown_command,
    unknown_subcommand,
)
from rafter_kv.server.commands.sentinel import HELP, is_unanswerable, sentinel_reply
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.connection.endpoints import address
from rafter_kv.server.front_end.acl.user import DEFAULT_USER
from rafter_kv.server.front_end.discovery.sentinel_view import EVENT_CHANNELS
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.overload.turns import Turns
from rafter_kv.version import REDIS_VERSION
from rafterd.serving.front import ClientFront

SUBSCRIPTIONS_MAX: Final = 64
_LIMITS: Final = ParserLimits(1024, 1024, 16 * 1024)
_CHUNK_BYTES: Final = 1024
_REFUSAL_SECONDS: Final = 0.1
_BEFORE_LOGIN: Final = frozenset((b"AUTH", b"HELLO", b"QUIT"))
_HANDSHAKE: Final = frozenset((b"HELLO", b"PING", b"PSUBSCRIBE", b"SUBSCRIBE"))
"""These fail without a master too: Lettuce stays with the first sentinel that it can connect to."""
_NO_AUTH: Final = "-NOAUTH Authentication required."
_LOGIN_REFUSED: Final = "-WRONGPASS invalid username-password pair or user is disabled."


class SentinelPort:
    """The connections of the port. `clients` supplies the view and the connection limit.

    Without a password of its own, it refuses the addresses that `is_denied` at the client ports.
    """

    def __init__(
        self, clients: ClientRegistry, password: str, turns: Turns, is_denied: Callable[[str], bool]
    ) -> None:
        self.is_denied = is_denied
        self.clients = clients
        self.turns = turns
        self.password = Password(password.encode("utf-8", "surrogateescape")) if password else None
        self.connections: set[_Connection] = set()
        self._last_id = 0

    def connect(self) -> asyncio.Protocol:
        """Return the protocol object for a new connection."""
        self._last_id += 1
        return _Connection(self, self._last_id)

    def publish(self, channel: bytes, message: bytes) -> None:
        """Send a message to the subscribers of one of EVENT_CHANNELS."""
        for connection in [*self.connections]:
            connection.notify(channel, message)

    def close(self) -> None:
        """Close all connections."""
        for connection in [*self.connections]:
            connection.transport.close()


def sentinel_port(front: ClientFront, password: str) -> SentinelPort:
    """Return the Sentinel port beside these client ports."""
    return SentinelPort(front.clients, password, Turns(front.slices), partial(is_denied, front))


class _Connection(asyncio.Protocol):
    transport: asyncio.Transport

    def __init__(self, port: SentinelPort, client_id: int) -> None:
        self._port = port
        self._id = client_id
        self._parser = RequestParser(_LIMITS)
        self._input = bytearray()
        self._protocol = 2
        self._is_logged_in = port.password is None
        self._is_denied = False
        self._is_ending = False
        # By whether it is a pattern, and its name: the channels that a subscription matches.
        self._subscriptions: dict[tuple[bool, bytes], list[bytes]] = {}

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        peer_address = address(transport.get_extra_info("peername"))
        self._is_denied = self._port.password is None and self._port.is_denied(peer_address)
        if len(self._port.connections) >= self._port.clients.connections_max:
            self._end("-ERR max number of clients reached")
        else:
            self._port.connections.add(self)

    def connection_lost(self, _error: Exception | None) -> None:
        self._is_ending = True
        self._port.connections.discard(self)

    def pause_writing(self) -> None:
        """Drop a client that does not read: no reply is long."""
        self._is_ending = True
        self.transport.abort()

    def data_received(self, data: bytes) -> None:
        if self._is_ending:
            return
        is_scheduled = bool(self._input)
        self._input += data
        if not is_scheduled:
            self._serve(is_paused=False)

    def _serve(self, is_paused: bool) -> None:
        """Answer the next chunk of input. The rest waits behind that of other connections."""
        if not self._is_ending and (is_paused or not self._port.turns.is_over()):
            self._answer_chunk()
        if self._is_ending or self.transport.is_closing():
            return
        if self._input:
            self.transport.pause_reading()
            self._port.turns.wait(partial(self._serve, is_paused=True))
        elif is_paused:
            self.transport.resume_reading()

    def _answer_chunk(self) -> None:
        chunk = bytes(self._input[:_CHUNK_BYTES])
        del self._input[:_CHUNK_BYTES]
        try:
            for command in self._parser.feed(chunk):
                if not self._is_ending:
                    self._execute(command)
        except ProtocolError as error:
            self._end(f"-ERR {error.text}")

    def _execute(self, command: list[bytes]) -> None:
        if self._is_denied:  # not said earlier, since a TLS handshake comes first
            self._end(DENIED)
            return
        name = command[0].upper()
        view = self._port.clients.sentinel
        if (view.is_down and name in _HANDSHAKE) or is_unanswerable(view, command):
            self._is_ending = True
            self.transport.close()
            return
        reply: Result
        if name not in _HANDLERS:
            reply = unknown_command(command)
        elif not COMMANDS[name].accepts(len(command)):
            reply = wrong_arity(name)
        elif self._is_logged_in or name in _BEFORE_LOGIN:
            reply = _HANDLERS[name](self, command)
        else:
            reply = _NO_AUTH
        if reply is _LOGIN_REFUSED:
            self._is_ending = True
            asyncio.get_running_loop().call_later(_REFUSAL_SECONDS, self._end, reply)
        elif name == b"QUIT":
            self._end(reply)
        elif reply is not None:
            self._write(encode(reply, self._protocol))

    def _write(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.write(data)

    def _push(self, *parts: Result) -> None:
        self._write(encode_push([*parts], self._protocol))

    def _end(self, reply: Result) -> None:
        self._is_ending = True
        self._write(encode(reply, self._protocol))
        self.transport.close()

    def notify(self, channel: bytes, message: bytes) -> None:
        for (is_pattern, name), channels in self._subscriptions.items():
            if channel in channels and is_pattern:
                self._push(b"pmessage", name, channel, message)
            elif channel in channels:
                self._push(b"message", channel, message)

    # Commands. One that returns None has written its replies.

    def auth(self, command: list[bytes]) -> Result:
        """Accept any credentials if there is no password: some clients send those of the master."""
        if len(command) > 3:
            return SYNTAX_ERROR
        password, user = self._port.password, command[1] if len(command) == 3 else DEFAULT_USER
        if password is not None and not (password.matches(command[-1]) and user == DEFAULT_USER):
            return _LOGIN_REFUSED
        self._is_logged_in = True
        return OK

    def hello(self, command: list[bytes]) -> Result:
        version = command[1] if len(command) > 1 else b"%d" % self._protocol
        if version not in (b"2", b"3"):
            return "-NOPROTO unsupported protocol version"
        rest = command[2:]
        while rest:
            if rest[0].upper() == b"AUTH" and len(rest) > 2:
                if self.auth(rest[:3]) != OK:
                    return _LOGIN_REFUSED
                rest = rest[3:]
            elif rest[0].upper() == b"SETNAME" and len(rest) > 1:
                rest = rest[2:]
            else:
                return SYNTAX_ERROR
        if not self._is_logged_in:
            return _NO_AUTH
        self._protocol = int(version)
        return {
            b"server": b"redis",
            b"version": REDIS_VERSION.encode(),
            b"proto": self._protocol,
            b"id": self._id,
            b"mode": b"sentinel",
            b"modules": [],
        }

    def client(self, command: list[bytes]) -> Result:
        replies: dict[bytes, Result] = {b"ID": self._id, b"SETINFO": OK, b"SETNAME": OK}
        return replies.get(command[1].upper()) or unknown_subcommand("CLIENT", command[1])

    def ping(self, command: list[bytes]) -> Result:
        if self._subscriptions and self._protocol == 2:
            return [b"pong", b"".join(command[1:2])]
        return command[1] if len(command) > 1 else "+PONG"

    def role(self, _command: list[bytes]) -> Result:
        return [b"sentinel", [self._port.clients.sentinel.name.encode()]]

    def info(self, _command: list[bytes]) -> Result:
        view = self._port.clients.sentinel
        text = (
            f"# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\n"
            f"run_id:{view.run_id}\r\n\r\n"
            f"# Sentinel\r\nsentinel_masters:{int(view.master is not None)}\r\nsentinel_tilt:0\r\n"
        )
        if view.master is not None:
            text += (
                f"master0:name={view.name},status={'sdown' if view.is_down else 'ok'},"
                f"address={view.master.host}:{view.master.port},slaves=0,"
                f"sentinels={len(view.others) + 1}\r\n"
            )
        return Verbatim(text.encode())

    def sentinel(self, command: list[bytes]) -> Result:
        spec = find_subcommand(COMMANDS[b"SENTINEL"], command)
        if isinstance(spec, str):
            return spec
        if spec.name == b"SENTINEL|HELP":
            return [f"+{line}" for line in HELP]
        return sentinel_reply(self._port.clients.sentinel, command, is_dedicated=True)

    def subscribe(self, command: list[bytes]) -> Result:
        kind, subscriptions = command[0].lower(), self._subscriptions
        is_pattern = kind.startswith(b"p")
        if len({*subscriptions, *((is_pattern, name) for name in command[1:])}) > SUBSCRIPTIONS_MAX:
            return f"-ERR too many subscriptions: the limit is {SUBSCRIPTIONS_MAX}"
        for name in command[1:]:
            matches = compile_pattern(name) if is_pattern else name.__eq__
            subscriptions[is_pattern, name] = [each for each in EVENT_CHANNELS if matches(each)]
            self._push(kind, name, len(subscriptions))
        return None

    def unsubscribe(self, command: list[bytes]) -> Result:
        kind, subscriptions = command[0].lower(), self._subscriptions
        is_pattern = kind.startswith(b"p")
        names = command[1:] or [name for each, name in subscriptions if each == is_pattern]
        for name in names:
            subscriptions.pop((is_pattern, name), None)
            self._push(kind, name, len(subscriptions))
        if not names:
            self._push(kind, None, len(subscriptions))
        return None


_HANDLERS: Final[dict[bytes, Callable[[_Connection, list[bytes]], Result]]] = {
    b"AUTH": _Connection.auth,
    b"CLIENT": _Connection.client,
    b"HELLO": _Connection.hello,
    b"INFO": _Connection.info,
    b"PING": _Connection.ping,
    b"PSUBSCRIBE": _Connection.subscribe,
    b"PUNSUBSCRIBE": _Connection.unsubscribe,
    b"QUIT": lambda _connection, _command: OK,
    b"ROLE": _Connection.role,
    b"SENTINEL": _Connection.sentinel,
    b"SUBSCRIBE": _Connection.subscribe,
    b"UNSUBSCRIBE": _Connection.unsubscribe,
}
