"""Moves client connections to the shard that has the only group, and back.

The kernel spreads new connections over all shards. While one group owns all slots, the other shards
would only forward their commands, which nearly doubles the CPU time of each. So the group's shard
*gathers*: the others pass it their active connections, between two requests. When it stops, each
connection returns to the shard that accepted it. It stops when the slots spread, when it is
saturated, and when the node has more than half as many connections as one shard may have.

TLS connections never move, since their session cannot leave its process.
"""

import asyncio
import logging
import time
from collections.abc import Callable
from functools import partial
from typing import cast

from rafter_core.log_event import LogEvent
from rafter_kv.connection.connection import RespConnection
from rafter_kv.connection.moved_state import pack_state, restore_state
from rafter_kv.front_end.front_end import ClientConnection, FrontEnd
from rafterd.library.counters import Counter, ShardState
from rafterd.library.placement import shard_of_group
from rafterd.library.shared import SharedState
from rafterd.mailboxes import Mailboxes
from rafterd.serving.saturation import Saturation, idle_seconds

logger = logging.getLogger(f"rafter.{__name__}")

MOVES_PER_POLL = 64
COMMANDS_PER_POLL_MIN = 10
"""A shard with fewer commands keeps its connections."""
ACTIVE_SECONDS = 0.2
"""A connection is gathered if it is older than this, and has sent a request within this time."""
SAMPLE_SECONDS = 1.0


class ConnectionMover:
    """Sends and receives the connections of one shard, on its event loop.

    No connection leaves while `is_delivering()`: messages that it has published may still be on
    their way, and later ones from another shard could overtake them.
    """

    def __init__(
        self,
        shard: int,
        shared: SharedState,
        mailboxes: Mailboxes,
        front: FrontEnd,
        is_delivering: Callable[[], bool],
    ) -> None:
        self._shard = shard
        self._shared = shared
        self._mailboxes = mailboxes
        self._front = front
        self._is_delivering = is_delivering
        self._loop = asyncio.get_running_loop()
        self._arriving: set[asyncio.Task[object]] = set()
        self._is_open = True
        self._has_guests = False
        self._commands_total = 0
        self.saturation = Saturation()
        self._sampled = (time.monotonic(), time.thread_time(), idle_seconds())
        mailboxes.gathers[shard] = 0
        self._loop.add_reader(mailboxes.inbox(shard).fileno(), self._receive)

    def close(self) -> None:
        """Move no further connection. Calling it again does nothing."""
        self._is_open = False
        self._mailboxes.gathers[self._shard] = 0
        self._loop.remove_reader(self._mailboxes.inbox(self._shard).fileno())

    def poll(self, now_seconds: float) -> None:
        """Start the moves that are due. Call it ten times a second, with `time.monotonic()`."""
        if not self._is_open:
            return
        if now_seconds >= self._sampled[0] + SAMPLE_SECONDS:
            self._sample(now_seconds)
        clients = self._front.clients
        self._mailboxes.gathers[self._shard] = (
            self._group_shard() == self._shard
            and not self.saturation.is_saturated
            and self._shared.total(Counter.CLIENTS) <= clients.connections_max // 2
        )
        commands = clients.commands_total - self._commands_total
        self._commands_total = clients.commands_total
        gatherer, connections = self._gatherer(), clients.connections.values()
        if gatherer is None and self._has_guests:
            guests = [each for each in connections if self._origin(each) != self._shard]
            self._has_guests = bool(guests)
            self._move([each for each in guests if self._has_space(self._origin(each))])
        elif gatherer not in (None, self._shard) and commands >= COMMANDS_PER_POLL_MIN:
            since = now_seconds - ACTIVE_SECONDS
            self._move([c for c in connections if c.connected_seconds < since < c.last_seconds])

    def _sample(self, now_seconds: float) -> None:
        then_seconds, cpu_before, idle_before = self._sampled
        has_group = self._group_shard() == self._shard
        cpu, idle = time.thread_time(), idle_seconds() if has_group else None
        self._sampled = (now_seconds, cpu, idle)
        seconds, busy = now_seconds - then_seconds, self._mailboxes.busy_percent
        busy[self._shard] = round(100 * (cpu - cpu_before) / seconds)
        free_cores = 1.0 if idle is None or idle_before is None else (idle - idle_before) / seconds
        self.saturation.sample(busy[self._shard], busy.tolist(), free_cores)

    def _group_shard(self) -> int | None:
        groups = self._front.groups
        return shard_of_group(groups[0], self._shared.shards) if len(groups) == 1 else None

    def _gatherer(self) -> int | None:
        shard = self._group_shard()
        return shard if shard is not None and self._mailboxes.gathers[shard] else None

    def _origin(self, connection: ClientConnection) -> int:
        """Return the shard that accepted a connection: the ids of the shards interleave."""
        return connection.client_id % self._shared.shards

    def _has_space(self, shard: int) -> bool:
        return (
            self._shared.get(shard, Counter.STATE) == ShardState.SERVING
            and self._shared.get(shard, Counter.CLIENTS) < self._front.clients.connections_max
        )

    def _move(self, connections: list[ClientConnection]) -> None:
        count = 0
        for connection in connections:
            count += cast("RespConnection", connection).leave(self._send)
            if count == MOVES_PER_POLL:
                return

    def _send(self, connection: ClientConnection) -> bool:
        """Pass a connection on. The target is chosen now: its last command may have taken long."""
        gatherer = self._gatherer()
        target = self._origin(connection) if gatherer is None else gatherer
        if target == self._shard or not self._has_space(target) or self._is_delivering():
            return False
        highest = self._mailboxes.highest_id
        highest[self._shard] = max(highest[self._shard], connection.client_id)
        return self._mailboxes.send(target, connection.file_number, pack_state(connection))

    def _receive(self) -> None:
        for _ in range(MOVES_PER_POLL):
            received = self._mailboxes.receive(self._shard)
            if received is None:
                return
            stream, state = received
            connecting = self._loop.connect_accepted_socket(partial(self._connect, state), stream)
            task = self._loop.create_task(connecting)
            self._arriving.add(task)
            task.add_done_callback(self._arrived)

    def _connect(self, state: bytes) -> asyncio.Protocol:
        connection = RespConnection(self._front)
        connection.restore = partial(self._restore, state)
        return cast("asyncio.Protocol", connection)

    def _restore(self, state: bytes, connection: RespConnection) -> None:
        restore_state(state, connection)
        self._has_guests = True
        if not self._is_open:
            connection.close_after_replies()

    def _arrived(self, task: asyncio.Task[object]) -> None:
        self._arriving.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            logger.warning(LogEvent("client connection lost between shards", error=error))
