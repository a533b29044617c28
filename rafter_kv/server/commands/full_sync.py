"""SYNC, for `redis-cli --rdb`: an export of the whole cluster, without a replication stream.

A child process reads backup images and converts them. The shard only passes bytes on, as fast as
the client takes them.
"""

from __future__ import annotations

import os
import secrets
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import cache, partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from rafter_core.slices import Incremental
from rafter_kv.data.command_spec import Trait
from rafter_kv.resp.marked_values import Encoded
from rafter_kv.results import OK, SYNTAX_ERROR, CommandError
from rafter_kv.server.commands.dialogues import (
    POLL_SECONDS,
    Dialogue,
    asyncio,
    connect_to_shard,
    is_connected,
    run_as_task,
)
from rafter_kv.server.commands.local_command import ADMIN, quoted, server_commands
from rafter_kv.server.commands.long_handlers import incremental
from rafter_kv.server.commands.permissions import require_permission
from rafter_kv.server.front_end.gateway import NEEDS_NODE

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

_CLIENT_SECONDS: Final = 30.0
"""How long a client may take for one chunk. Unread images are dropped after a minute."""
_PROCESS_SECONDS: Final = 3600.0
"""How long the child may be silent: it reads a whole value before it writes any of it."""
_EXIT_SECONDS: Final = 10.0
_OPTIONS: Final = (b"capa", b"rdb-only", b"listening-port", b"ip-address", b"version")
_FLAGS: Final = ("admin", "noscript", "no_async_loading", "no_multi")
_NEEDS_ALL_KEYS: Final = "-NOPERM An export contains all keys, so it requires the ACL rule allkeys"

local: Final = server_commands(group="server")


@cache
def _exporting() -> asyncio.Lock:
    return asyncio.Lock()


@local(b"SYNC", 1, _FLAGS, "1.0.0", "Sends an RDB file of the whole cluster.",
       "O(N) where N is the size of the data.", traits=Trait.USES_DATA,
       differs="For [`redis-cli --rdb`](migrating.md#exporting-to-redis): no commands follow the "
               "file.")  # fmt: skip
def _sync(connection: ClientConnection, _command: list[bytes]) -> Result:
    if connection.front_end.clients.gateway is not None:
        return NEEDS_NODE
    if connection.user.matches_key is not None:
        return _NEEDS_ALL_KEYS
    if connection.current_position:
        return "-ERR SYNC and PSYNC are invalid with pending output"
    return run_as_task(connection, partial(_export, connection))


async def _export(connection: ClientConnection) -> Result:
    if _exporting().locked():
        return "-BUSY Another export is in progress"
    mark = secrets.token_hex(20).encode()
    head = b"$EOF:%b\r\n" % mark
    try:
        async with _exporting(), _export_process(connection) as child:
            while isinstance(chunk := await child.reply(), bytes):
                _check_permissions(connection)
                connection.push(head + chunk)
                head = b""
                await _drain(connection)
    except (CommandError, OSError) as error:
        reason = (
            error.line if isinstance(error, CommandError) else f"-ERR the export failed: {error!r}"
        )
        if head:
            return reason
        connection.front_end.report(connection, reason.removeprefix("-ERR "))
        mark = b""  # without it, the client knows that the file is incomplete
    if is_connected(connection):
        connection.close_after_replies()
    return Encoded(mark)


def _check_permissions(connection: ClientConnection) -> None:
    require_permission(connection, [b"SYNC"])
    if connection.user.matches_key is not None:
        raise CommandError(_NEEDS_ALL_KEYS)


async def _drain(connection: ClientConnection) -> None:
    await asyncio.sleep(0)
    async with asyncio.timeout(_CLIENT_SECONDS):
        while connection.write_buffer_bytes:
            await asyncio.sleep(POLL_SECONDS / 5)
    if not is_connected(connection):
        raise ConnectionError("the client has gone")


@asynccontextmanager
async def _export_process(connection: ClientConnection) -> AsyncIterator[Dialogue]:
    """Run the child. When its output is closed, it releases the images and exits."""
    ours, theirs = socket.socketpair()
    with (
        theirs,
        closing(Dialogue(await asyncio.open_connection(sock=ours), _PROCESS_SECONDS)) as child,
    ):
        with await connect_to_shard(connection) as shard:
            process = _start(shard, theirs)
        theirs.close()
        try:
            yield child
        finally:
            child.close()
            await asyncio.to_thread(_reap, process)


def _start(shard: socket.socket, output: socket.socket) -> subprocess.Popen[bytes]:
    """Popen uses vfork. The event loop would fork, and pause to copy the shard's page tables."""
    return subprocess.Popen(
        [sys.executable, "-P", "-m", "rafter_kv.tools.backup.rdb_export"],
        stdin=shard.fileno(),
        stdout=output.fileno(),
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
    )


def _reap(process: subprocess.Popen[bytes]) -> None:
    try:
        process.wait(_EXIT_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


@local(b"REPLCONF", -1, (*ADMIN, "allow_busy"), "3.0.0", "Accepts the options that precede SYNC.")
@incremental
def _configure(_connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    if not len(command) % 2:
        return SYNTAX_ERROR
    for option in islice(command, 1, None, 2):
        if option.lower() not in _OPTIONS:
            return f"-ERR Unrecognized REPLCONF option: {quoted(option)}"
        yield 1
    return OK


@local(b"PSYNC", -3, _FLAGS, "2.8.0", "Refused: there is no replication stream.",
       traits=Trait.USES_DATA)  # fmt: skip
def _refuse_replica(_connection: ClientConnection, _command: list[bytes]) -> Result:
    # After other error codes a replica falls back to SYNC, and would load exports in a loop.
    return (
        "-NOMASTERLINK rafter has no replication stream; use redis-cli --rdb or rafter-cli export"
    )
