"""MIGRATE: moves keys to another server, without blocking any group while it waits.

Each key is watched, dumped, restored at the target, and deleted unless it has changed. If it has,
it is sent again. So no acknowledged write is lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import cache, partial
from typing import TYPE_CHECKING, Final

from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import VARIES
from rafter_kv.results import NOT_AN_INTEGER, OK, SYNTAX_ERROR, CommandError
from rafter_kv.server.commands.dialogues import Dialogue, asyncio, connect_to_shard, run_as_task
from rafter_kv.server.commands.local_command import quoted, server_commands
from rafter_kv.server.commands.permissions import require_permission

if TYPE_CHECKING:
    from asyncio import StreamReader, StreamWriter

    from rafter_kv.results import Arguments, Result
    from rafter_kv.server.front_end.front_end import ClientConnection
    from rafter_transport.names import Resolver

ATTEMPTS_MAX: Final = 10
_SHARD_SECONDS: Final = 120.0
_TIMEOUT_MS_MAX: Final = 3_600_000
LOGIN_OPTIONS: Final = {b"AUTH": 1, b"AUTH2": 2}
_NOT_EMPTY: Final = (
    "-ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
)

local: Final = server_commands(group="generic")


@dataclass
class _Options:
    key_positions: Sequence[int] = (3,)
    login: Sequence[bytes] = ()
    copies: bool = False
    replaces: bool = False


def _parse(command: Arguments) -> _Options:
    options, at = _Options(), 6
    while at < len(command):
        word = command[at].upper()
        at += 1
        if word == b"COPY":
            options.copies = True
        elif word == b"REPLACE":
            options.replaces = True
        elif word in LOGIN_OPTIONS and at + LOGIN_OPTIONS[word] <= len(command):
            options.login = command[at : at + LOGIN_OPTIONS[word]]
            at += LOGIN_OPTIONS[word]
        elif word == b"KEYS" and not command[3]:
            options.key_positions = range(at, len(command))
            break
        else:
            raise CommandError(_NOT_EMPTY if word == b"KEYS" else SYNTAX_ERROR)
    return options


def _find_keys(command: Arguments) -> Sequence[int]:
    try:
        return _parse(command).key_positions
    except CommandError:
        return (3,)


class _Target:
    """The other server, connected when the first key is found. Raises CommandError."""

    def __init__(self, command: Arguments, login: Sequence[bytes]) -> None:
        database, timeout_ms = map(parse_integer, command[4:6])
        if database is None or timeout_ms is None:
            raise CommandError(NOT_AN_INTEGER)
        self._host, self._port = command[1], parse_integer(command[2]) or 0
        self._seconds = min(timeout_ms, _TIMEOUT_MS_MAX) / 1000 if timeout_ms > 0 else 1.0
        self._greeting = [[b"AUTH", *login]] if login else []
        self._greeting.append([b"SELECT", b"%d" % database])
        self._dialogue: Dialogue | None = None

    def close(self) -> None:
        if self._dialogue is not None:
            self._dialogue.close()

    async def execute(self, command: Sequence[bytes]) -> str | None:
        """Return the error for the client if the target refuses a command."""
        dialogue = self._dialogue or await self._connect()
        try:
            await dialogue.send(command)
            line = await dialogue.line()
        except OSError as error:
            raise CommandError("-IOERR error or timeout reading to target instance") from error
        if line == OK or (command[0] == b"DEL" and line.startswith(":")):
            return None
        if not line.startswith("-"):
            raise CommandError("-IOERR the target does not speak the Redis protocol")
        return f"-ERR Target instance replied with error: {line[1:]}"

    async def _connect(self) -> Dialogue:
        failure = "-IOERR error or timeout connecting to the client"
        if not 0 < self._port < 1 << 16:
            raise CommandError(failure)
        try:
            addresses = await _resolver().look_up(self._host.decode())
            async with asyncio.timeout(self._seconds):  # as in Redis, it excludes the look-up
                streams = await _open_first(addresses, self._port)
        except (OSError, ValueError) as error:
            raise CommandError(failure) from error
        self._dialogue = Dialogue(streams, self._seconds)
        for command in self._greeting:
            if refusal := await self.execute(command):
                raise CommandError(refusal)
        return self._dialogue


@cache
def _resolver() -> Resolver:
    """Return a resolver apart from that of the peers, which clients must not be able to fill."""
    from rafter_transport.names import Resolver  # it loads asyncio

    return Resolver()


async def _open_first(addresses: Sequence[str], port: int) -> tuple[StreamReader, StreamWriter]:
    """Connect to the first address that accepts. Raises the OSError of the last."""
    for address in addresses[:-1]:
        with suppress(OSError):
            return await asyncio.open_connection(address, port)
    return await asyncio.open_connection(addresses[-1], port)


async def _migrate(connection: ClientConnection, command: list[bytes]) -> Result:
    options = _parse(command)
    target = _Target(command, options.login)
    is_found, refusal = False, None
    try:
        streams = await asyncio.open_connection(sock=await connect_to_shard(connection))
        with closing(target), closing(Dialogue(streams, _SHARD_SECONDS)) as shard:
            await shard.call([b"SELECT", b"%d" % connection.database])
            for position in options.key_positions:
                require_permission(connection, [*command[:3], command[position], *command[4:6]])
                result = await _move(shard, target, command[position], options)
                is_found |= result == OK
                refusal = refusal or (None if result == OK else result)
    except OSError:
        return "-IOERR the internal connection failed; some keys may have been moved"
    except CommandError as error:
        if error.line.startswith(("-ERR", "-IOERR")):
            raise
        # Codes such as CLUSTERDOWN would promise that nothing was executed.
        return f"-IOERR some keys may have been moved before this error: {error.line[1:]}"
    return refusal or (OK if is_found else "+NOKEY")


async def _move(shard: Dialogue, target: _Target, key: bytes, options: _Options) -> str | None:
    """Move one key; return OK, an error, or None if it does not exist."""
    for attempt in range(ATTEMPTS_MAX):
        await shard.call([b"UNWATCH"], [b"WATCH", key])
        payload, ttl_ms = await shard.call([b"DUMP", key], [b"PTTL", key])
        assert isinstance(ttl_ms, int)
        if not isinstance(payload, bytes) or ttl_ms == -2:
            return await target.execute([b"DEL", key]) if attempt else None
        restore = [b"RESTORE", key, b"%d" % (0 if ttl_ms < 0 else max(ttl_ms, 1)), payload]
        if options.replaces or attempt:
            restore.append(b"REPLACE")
        if refusal := await target.execute(restore):
            return refusal
        if options.copies or (await shard.call([b"MULTI"], [b"DEL", key], [b"EXEC"]))[-1]:
            return OK
    return (
        f"-IOERR key '{quoted(key)}' keeps changing: it stays here, and the target has an old copy"
    )


@local(b"MIGRATE", -6, ("write", "noscript", "no_multi", "movablekeys"), "2.6.0",
       "Moves keys to another server.", "That of DUMP and DEL for each key.", positions=(3, 3, 1),
       tips=VARIES, categories=("keyspace", "dangerous"), level=1, find_keys=_find_keys,
       differs="Key by key, without TLS, and not in transactions or scripts: see "
               "[migrating](migrating.md#single-keys).")  # fmt: skip
def _begin(connection: ClientConnection, command: list[bytes]) -> Result:
    return run_as_task(connection, partial(_migrate, connection, command))
