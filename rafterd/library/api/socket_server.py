"""Serves a node's calls to other processes of the same user; see `socket_protocol`."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections import defaultdict
from pathlib import Path
from typing import Any, Final

from rafter_storage.portable import bind_private
from rafterd.library.api.calls import call_by_name, in_time
from rafterd.library.api.errors import GroupFailed, NotExecuted
from rafterd.library.api.group import Group, GroupNode
from rafterd.library.api.socket_protocol import (
    LENGTH,
    LINEAGES,
    REQUEST_BYTES_MAX,
    error_frame,
    frame,
    is_own_user,
)
from rafterd.library.api.targets import REPLACED
from rafterd.library.api.values import unpack_value

CONNECTIONS_MAX = 512
_NODE_CALLS: Final = frozenset(
    {
        "status", "stored_groups", "metrics", "find_group", "delete_group", "drop_replica",
        "rebuild_group", "replace_node", "reload_certificates",
    }
)  # fmt: skip
_GROUP_CALLS: Final = frozenset(
    {
        "leader", "members", "status", "propose", "read", "add", "remove", "move", "transfer",
        "snapshot", "export", "check", "_next_answer", "_wait_elected", "_wait_deposed",
    }
)  # fmt: skip


class SocketServer:
    """Use it on the node's loop."""

    def __init__(self, node: GroupNode) -> None:
        self._node = node
        self._listening: tuple[asyncio.Server, Path] | None = None
        self._connections: dict[asyncio.StreamWriter, asyncio.Task[None]] = {}
        # By group: held by the one connection whose process runs the leader's task.
        self._leading: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def start(self, path: Path) -> None:
        """Listen, in place of the socket that a crash has left. Raises OSError."""
        listener = _bind(path)
        server = await asyncio.start_unix_server(
            self._accept, sock=listener, backlog=CONNECTIONS_MAX, start_serving=False
        )
        self._listening = server, path.absolute()  # noqa: ASYNC240 - no I/O
        await server.start_serving()

    async def close(self) -> None:
        """Remove the socket and end all connections."""
        if self._listening is not None:
            (server, path), self._listening = self._listening, None
            path.unlink(missing_ok=True)
            server.close()
        for writer in self._connections:
            writer.transport.abort()
        await asyncio.gather(*self._connections.values(), return_exceptions=True)

    def descriptors(self) -> list[int]:
        """Return the descriptors of all sockets."""
        sockets = [writer.get_extra_info("socket") for writer in self._connections]
        sockets += self._listening[0].sockets if self._listening else ()
        return [each.fileno() for each in sockets]

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not is_own_user(writer.get_extra_info("socket")):
            refusal = "the node belongs to another user"
        elif len(self._connections) >= CONNECTIONS_MAX:
            refusal = f"the node has {CONNECTIONS_MAX} local connections already"
        else:
            writer.write(frame("", LINEAGES))
            task = self._connections[writer] = asyncio.create_task(self._serve(reader, writer))
            task.add_done_callback(lambda _: self._connections.pop(writer))
            return
        writer.write(error_frame(NotExecuted(refusal)))
        writer.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        call: asyncio.Task[None] | None = None
        async with contextlib.AsyncExitStack() as held:
            try:
                while True:
                    (size,) = LENGTH.unpack(await reader.readexactly(LENGTH.size))
                    if size > REQUEST_BYTES_MAX or not (call is None or call.done()):
                        break
                    request = await reader.readexactly(size)
                    await writer.drain()
                    call = asyncio.create_task(self._answer(request, writer, held))
            except (OSError, EOFError):
                pass
            finally:
                writer.transport.abort()
                if call is not None and call.cancel():
                    await asyncio.wait([call])

    async def _answer(
        self, request: bytes, writer: asyncio.StreamWriter, held: contextlib.AsyncExitStack
    ) -> None:
        try:
            name, number, arguments, *lineage = unpack_value(request)
            if name not in (_GROUP_CALLS if number else _NODE_CALLS):
                raise NotExecuted(f"this node does not know the call {name!r}")
            if name == "_wait_elected":
                await held.enter_async_context(self._leading[number])
            target = await self._group(number, arguments, *lineage) if number else self._node
            result = await call_by_name(target, name, arguments)
            own = [target._life.lineage] if lineage and isinstance(target, Group) else []
            reply = frame("", None if isinstance(result, Group) else result, *own)
        except Exception as error:  # noqa: BLE001 - the caller gets it
            reply = error_frame(error)
        if not writer.is_closing():
            writer.write(reply)

    async def _group(self, number: int, arguments: dict[str, Any], lineage: int = 0) -> Group:
        """Wait within the call's timeout for a group that the program has yet to open."""
        runtime = self._node.runtime
        if not self._is_ready(number, lineage):
            start_seconds = runtime.loop.time()
            absent = GroupFailed(f"group {number}: it is not open here")
            async with in_time(arguments.get("timeout", 5.0), absent):
                while not self._is_ready(number, lineage):
                    await runtime.next_look()
            if "timeout" in arguments:
                arguments["timeout"] -= runtime.loop.time() - start_seconds
        life = self._node.lives.of(number)
        if lineage not in (0, life.lineage) and not life.end:
            failure = "" if life.lineage else runtime.status(number).failure
            raise GroupFailed(f"group {number}: {failure or REPLACED}")
        return Group(self._node, number)

    def _is_ready(self, number: int, lineage: int) -> bool:
        runtime, life = self._node.runtime, self._node.lives.of(number)
        replicas = runtime.replicas
        if number in replicas.failures or (lineage and life.end):
            return True
        if number not in replicas.targets.identities or (lineage and not life.lineage):
            return False
        return number in runtime.host.engine.replicas or not replicas.is_changing(number)


def _bind(path: Path) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    try:
        if path.is_socket():
            with socket.socket(socket.AF_UNIX) as probe:
                probe.setblocking(False)
                try:
                    probe.connect(str(path))
                except ConnectionRefusedError:
                    path.unlink()
        bind_private(listener, path)
    except OSError as error:
        listener.close()
        raise OSError(f"cannot listen on the socket {path}: {error}") from error
    return listener
