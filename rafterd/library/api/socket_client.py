"""Lets the workers of a web server, or any process of the same user, use one local node."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Self, TypeVar, cast

from rafter_storage.portable import MSG_NOSIGNAL
from rafterd.library.api.blocking import BlockingGroup, BlockingNode
from rafterd.library.api.config import check_group
from rafterd.library.api.errors import GroupError, NodeClosed, NotExecuted
from rafterd.library.api.machine import Result
from rafterd.library.api.socket_calls import (
    GRACE_SECONDS,
    POLL_SECONDS,
    RECEIVE_BYTES,
    RECONNECT_SECONDS,
    Connections,
    RemoteGroup,
    Sending,
    must_poll,
    reply_in,
    value_in,
)

T = TypeVar("T")

IDLE_CONNECTIONS_MAX: Final = 16


class NodeClient(Connections, BlockingNode):
    """Calls the node that listens on `path`, its `NodeConfig.socket`.

    It is thread-safe, may be made before a fork, and connects when needed. While the node restarts,
    calls wait for it within their timeouts, and then raise NodeClosed.
    """

    def __init__(self, path: Path | str) -> None:
        super().__init__(path, IDLE_CONNECTIONS_MAX)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the idle connections."""
        self._close_idle()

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
        sending = Sending(self, name, group, arguments)
        connection = self._send(sending)
        with sending.receiving(connection):
            reply = _receive(connection)
        return sending.result(reply, returns)

    def _send(self, sending: Sending) -> socket.socket:
        """Send a request, and return its connection. An incomplete one is never executed."""
        while True:
            connection, is_new = sending.connection()
            try:
                connection.settimeout(sending.left_seconds + GRACE_SECONDS)
                if is_new:
                    self._connect(connection)
                    self._greeted(_receive(connection))
                connection.sendall(sending.frame(), MSG_NOSIGNAL)
            except BaseException as error:  # noqa: BLE001 - it is raised again unless it passes
                time.sleep(sending.pause_after(error, connection, is_new))
            else:
                return connection


class ClientGroup(RemoteGroup, BlockingGroup):
    """A group behind a `NodeClient`, with the calls, guarantees and errors of a `SyncGroup`.

    Of all clients of a node, one at a time runs the task of `while_leading`. Once the node has
    answered, that call continues through its restarts.
    """

    _client: NodeClient

    def _call(self, returns: type[T], name: str, /, **arguments: object) -> T:
        return self._client._request(returns, name, self, arguments)

    def wait_for(
        self, question: object, condition: Callable[[Any], object] = bool, *, timeout: float = 60.0
    ) -> Result:
        """See `Group.wait_for`. `condition` runs in the calling thread."""
        seen, end_seconds = -1, time.monotonic() + timeout
        while True:
            try:
                seen, answer = self._call(
                    list, "_next_answer", question=question, seen=seen, timeout=timeout
                )
            except NotExecuted as error:
                if not must_poll(error):
                    raise
                seen, answer = -1, self.read(question, stale=True, timeout=timeout)
            if condition(answer):
                return cast("Result", answer)
            if seen < 0:
                time.sleep(min(POLL_SECONDS, timeout))
            timeout = end_seconds - time.monotonic()
            if timeout <= 0:
                raise NotExecuted("the condition was not met in time")

    def _campaign(self, held: contextlib.ExitStack) -> tuple[int, socket.socket]:
        """Return the term once elected, and the connection on which its end will be reported."""
        client = self._client
        self.status()  # ties the handle to its group, also on a node that never leads
        connection = held.enter_context(client._send(Sending(client, "_wait_elected", self, {})))
        connection.settimeout(None)
        try:
            term = value_in(_receive(connection), self)
            request = Sending(client, "_wait_deposed", self, {"term": term})
            connection.sendall(request.frame(), MSG_NOSIGNAL)
        except OSError as error:
            raise NodeClosed(f"the node at {client.path} has stopped") from error
        return term, connection

    def _lead_once(self, task: Callable[[int, threading.Event], T]) -> list[T]:
        lost = threading.Event()
        with contextlib.ExitStack() as held:
            try:
                term, connection = self._campaign(held)
            except GroupError as error:
                if not self._may_pass(error):
                    raise
                time.sleep(RECONNECT_SECONDS)
                return []

            def watch() -> None:
                with contextlib.suppress(OSError, GroupError):
                    _receive(connection)
                lost.set()

            watcher = threading.Thread(target=watch, name="rafter-leading", daemon=True)
            watcher.start()
            try:
                result = task(term, lost)
                return [] if lost.is_set() else [result]
            except GroupError as error:
                # A call may notice a restart before the watcher does.
                if self._may_pass(error) and lost.wait(GRACE_SECONDS):
                    return []
                raise
            finally:
                with contextlib.suppress(OSError):  # on macOS, if the node has closed it
                    connection.shutdown(socket.SHUT_RDWR)
                watcher.join()


def _receive(connection: socket.socket) -> list[Any]:
    data = bytearray()
    while (reply := reply_in(data, connection.recv(RECEIVE_BYTES))) is None:
        pass
    return reply
