"""Lets the workers of a web server, or any process of the same user, use one local node."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Self, TypeVar, cast

import msgspec

from rafter_storage.portable import MSG_NOSIGNAL
from rafterd.library.api.blocking import BlockingGroup, BlockingNode
from rafterd.library.api.config import check_group
from rafterd.library.api.errors import GroupError, NodeClosed, NotExecuted, OutcomeUnknown
from rafterd.library.api.machine import Result
from rafterd.library.api.socket_protocol import LENGTH, LINEAGES, error_of, frame, is_own_user
from rafterd.library.api.values import pack_value, unpack_value

T = TypeVar("T")

CALL_SECONDS: Final = 5.0
"""The timeout of calls that have none of their own."""
GRACE_SECONDS: Final = 1.0
"""How long after a call's timeout the node's own, more precise error is awaited."""
RECONNECT_SECONDS: Final = 0.05
IDLE_CONNECTIONS_MAX: Final = 16
_READS: Final = frozenset(
    {"read", "_next_answer", "leader", "members", "status", "stored_groups", "metrics"}
)


class NodeClient(BlockingNode):
    """Calls the node that listens on `path`, its `NodeConfig.socket`.

    It is thread-safe, may be made before a fork, and connects when needed. While the node restarts,
    calls wait for it within their timeouts, and then raise NodeClosed.
    """

    def __init__(self, path: Path | str) -> None:
        self.path = Path(path).absolute()
        self._idle: list[tuple[int, socket.socket]] = []
        self._has_lineages = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the idle connections."""
        while connection := self._reuse():
            connection.close()

    def group(self, number: int) -> ClientGroup:
        """Return a group that the node's program opens. Its first call ties it to that group."""
        check_group(number)
        return ClientGroup(self, number)

    def find_group(self, number: int, *, timeout: float = 60.0) -> ClientGroup:
        """See `Node.find_group`."""
        self._call(object, "find_group", number=number, timeout=timeout)
        return self.group(number)

    def rebuild_group(self, number: int, *, timeout: float = 60.0) -> ClientGroup:
        self._call(object, "rebuild_group", number=number, timeout=timeout)
        return self.group(number)

    def _call(self, returns: type[T], name: str, /, **arguments: object) -> T:
        return self._request(returns, name, None, arguments)

    def _request(
        self, returns: type[T], name: str, group: ClientGroup | None, arguments: dict[str, Any]
    ) -> T:
        connection = self._send(name, group, arguments)
        try:
            reply = _receive(connection)
        except BaseException as failure:
            connection.close()
            if isinstance(failure, OSError):
                kind = NodeClosed if name in _READS else OutcomeUnknown
                raise kind(f"no reply from the node at {self.path}: {failure}") from failure
            raise
        if len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.append((os.getpid(), connection))
        else:
            connection.close()
        value = _value_in(reply, group)
        return cast("T", value if returns is object else msgspec.convert(value, returns))

    def _send(
        self, name: str, group: ClientGroup | None, arguments: dict[str, Any]
    ) -> socket.socket:
        """Send a request, and return its connection. An incomplete one is never executed."""
        pack_value(arguments.get("question"))
        end_seconds = time.monotonic() + min(arguments.get("timeout", CALL_SECONDS), 1e9)
        while True:
            left_seconds = max(0.0, end_seconds - time.monotonic())
            if "timeout" in arguments:
                arguments["timeout"] = left_seconds
            reused = self._reuse()
            connection = reused or socket.socket(socket.AF_UNIX)
            try:
                connection.settimeout(left_seconds + GRACE_SECONDS)
                if reused is None:
                    self._connect(connection)
                connection.sendall(self._frame(name, group, arguments), MSG_NOSIGNAL)
            except BaseException as error:
                connection.close()
                if not isinstance(error, OSError):
                    raise
                may_return = isinstance(
                    error, ConnectionError | FileNotFoundError | BlockingIOError
                )
                if not (may_return and (left_seconds or reused)):
                    raise NodeClosed(f"no node answers at {self.path}: {error}") from error
                time.sleep(0 if reused else min(RECONNECT_SECONDS, left_seconds))
            else:
                return connection

    def _frame(self, name: str, group: ClientGroup | None, arguments: dict[str, Any]) -> bytes:
        if group is not None and self._has_lineages:
            return frame(name, group.number, arguments, group._lineage)
        return frame(name, 0 if group is None else group.number, arguments)

    def _connect(self, connection: socket.socket) -> None:
        connection.connect(str(self.path))
        if os.geteuid() and not is_own_user(connection):
            raise PermissionError("it belongs to another user")
        self._has_lineages = _value(connection) == LINEAGES

    def _reuse(self) -> socket.socket | None:
        while True:
            try:
                process, connection = self._idle.pop()
            except IndexError:
                return None
            if process == os.getpid():
                return connection
            connection.close()


class ClientGroup(BlockingGroup):
    """A group behind a `NodeClient`, with the calls, guarantees and errors of a `SyncGroup`.

    Of all clients of a node, one at a time runs the task of `while_leading`.
    """

    def __init__(self, client: NodeClient, number: int) -> None:
        self._client = client
        self._lineage = 0
        self.number = number

    def _call(self, returns: type[T], name: str, /, **arguments: object) -> T:
        return self._client._request(returns, name, self, arguments)

    def wait_for(
        self, question: object, condition: Callable[[Any], object] = bool, *, timeout: float = 60.0
    ) -> Result:
        """See `Group.wait_for`. `condition` runs in the calling thread."""
        seen, end_seconds = -1, time.monotonic() + timeout
        while True:
            seen, answer = self._call(
                list, "_next_answer", question=question, seen=seen, timeout=timeout
            )
            if condition(answer):
                return cast("Result", answer)
            timeout = end_seconds - time.monotonic()
            if timeout <= 0:
                raise NotExecuted("the condition was not met in time")

    def _lead_once(self, task: Callable[[int, threading.Event], T]) -> tuple[T, bool]:
        lost = threading.Event()
        with self._client._send("_wait_elected", self, {}) as connection:
            connection.settimeout(None)
            try:
                term = _value(connection, self)
                connection.sendall(self._client._frame("_wait_deposed", self, {"term": term}))
            except OSError as error:
                raise NodeClosed(f"the node at {self._client.path} has stopped") from error

            def watch() -> None:
                with contextlib.suppress(OSError, GroupError):
                    _value(connection)
                lost.set()

            watcher = threading.Thread(target=watch, name="rafter-leading", daemon=True)
            watcher.start()
            try:
                return task(term, lost), lost.is_set()
            finally:
                with contextlib.suppress(OSError):  # on macOS, if the node has closed it
                    connection.shutdown(socket.SHUT_RDWR)
                watcher.join()


def _value(connection: socket.socket, group: ClientGroup | None = None) -> Any:  # noqa: ANN401
    return _value_in(_receive(connection), group)


def _value_in(reply: list[Any], group: ClientGroup | None) -> Any:  # noqa: ANN401
    """Return the value of a reply, and tie the handle to the group that has answered."""
    error, value, *lineage = reply
    if error:
        raise error_of(error, value)
    if group is not None and lineage:
        group._lineage = group._lineage or lineage[0]
    return value


def _receive(connection: socket.socket) -> list[Any]:
    data = bytearray()
    while len(data) < LENGTH.size or len(data) < LENGTH.size + LENGTH.unpack_from(data)[0]:
        chunk = connection.recv(64 << 10)
        if not chunk:
            raise ConnectionResetError("the connection was closed")
        data += chunk
    reply: list[Any] = unpack_value(bytes(data[LENGTH.size :]))
    return reply
