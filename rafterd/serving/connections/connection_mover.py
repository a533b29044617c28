"""Passes client connections between the shards of a node, as `connection_placement.py` decides.

A new connection is passed on before anything is read from it. An established one moves between two
requests, unless it uses TLS, whose session cannot leave its process.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from rafter_core.log_event import LogEvent
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.connection.endpoints import address, file_number
from rafter_kv.server.connection.moved_state import pack_state, restore_state
from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd
from rafterd.config.schema import Config
from rafterd.counters import Counter, ShardState
from rafterd.mailboxes import Load, Mailboxes
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.shared import SharedState
from rafterd.serving.connections.client_search import Moves
from rafterd.serving.connections.connection_placement import (
    BUSY,
    BUSY_SAMPLES,
    Placement,
    first_shard,
)
from rafterd.serving.connections.load_gauge import LoadGauge

logger = logging.getLogger(f"rafter.{__name__}")

MOVES_PER_POLL: Final = 64
COMMANDS_PER_POLL_MIN: Final = 10
"""A shard with fewer commands keeps its connections while another gathers."""
ACTIVE_SECONDS: Final = 0.2
"""A connection is gathered if it is older than this, and has sent a request within this time."""
SAMPLE_SECONDS: Final = 1.0
SILENT_SECONDS: Final = 2.0
"""A shard that has not published its load for this long gets no connections."""
SPREAD_COST: Final = 1.5
"""Forwarding adds work, so ending the gathering needs more idle cores than a split does."""
ARRIVALS_MAX: Final = 4096
"""More connections than a mailbox holds."""
RESTLESS: Final = "connections.move"
"""The `buggify` point at which every connection moves, whatever the load."""
_NEW: Final = {True: b"tcp", False: b"unix"}
"""The states of new connections, by whether they use TCP."""


class ConnectionMover(Moves):
    """Sends and receives the connections of one shard, on its event loop.

    `serve(is_tcp)` returns the protocol of a new connection. No connection leaves while
    `is_delivering()`: messages that it has published may still be on their way, and later ones from
    another shard could overtake them. `publish_counts()` runs before one leaves, so that the INFO
    of the next shard includes its commands.
    """

    def __init__(
        self,
        *,
        config: Config,
        shard: int,
        shared: SharedState,
        mailboxes: Mailboxes,
        front: FrontEnd,
        environment: Environment,
        serve: Callable[[bool], asyncio.Protocol],
        is_delivering: Callable[[], bool],
        publish_counts: Callable[[], None],
    ) -> None:
        self._config = config
        self._shard = shard
        self._shared = shared
        self._mailboxes = mailboxes
        self._front = front
        self._buggify = environment.buggify
        self._serve = serve
        self._is_delivering = is_delivering
        self._publish_counts = publish_counts
        self._loop = asyncio.get_running_loop()
        self._arriving: set[asyncio.Task[object]] = set()
        self._arrived_ids: deque[int] = deque(maxlen=ARRIVALS_MAX)
        self._is_open = True
        self._commands_total = 0
        self._now_seconds = self._sampled_seconds = time.monotonic()
        self._gauge = LoadGauge(shard, shared, front, environment, self._is_movable)
        self._placement = Placement()
        self._load = Load()
        # A quarter of each shard's limit is kept for the clients of its own port.
        self._clients_max = front.clients.connections_max * 3 // 4
        # One entry for each connection that should leave, and when that plan ends.
        self._targets: list[int] = []
        self._targets_end_seconds = 0.0
        # The connections that were sent to each shard since the last poll.
        self._sent = [0] * shared.shards
        self._publish()
        mailboxes.watch(shard, self._loop, self._receive)

    def close(self) -> None:
        """Move no further connection. Calling it again does nothing."""
        self._is_open = False
        self._targets = []
        self._mailboxes.publish(self._shard, Load(takes=False))
        self._mailboxes.watch(self._shard, self._loop, None)

    # Deciding ---------------------------------------------------------------------------------

    def accept(self, is_tcp: bool) -> asyncio.Protocol:
        """Return the protocol for a new connection, which may pass it to another shard."""
        return _Passing(partial(self._place, is_tcp), partial(self._serve, is_tcp))

    def _place(self, is_tcp: bool, descriptor: int) -> bool:
        """Return whether a new connection was passed on.

        One that can move later stays, unless this shard is busy or full.
        """
        own, placement = self._shard, self._placement
        is_busy = not placement.gathers and (self._load.busy >= BUSY or not placement.takes)
        is_final = is_tcp and self._config.client.has_tls
        target = own
        if self._buggify(RESTLESS):
            target = (own + 1) % self._shared.shards
        elif is_busy or is_final or self._space(own) <= 0:
            loads = self._other_loads() | {own: self._load}
            loads = {shard: load for shard, load in loads.items() if self._space(shard) > 0}
            counts = {shard: self._clients(shard) for shard in loads}
            target = first_shard(own, loads, counts, self._group_shards(), self._shared.shards)
        return target != own and self._pass(target, _NEW[is_tcp], descriptor)

    def poll(self, now_seconds: float) -> None:
        """Start the moves that are due. Call it ten times a second, with `time.monotonic()`."""
        if not self._is_open:
            return
        self._now_seconds, self._sent = now_seconds, [0] * self._shared.shards
        clients = self._front.clients
        commands = clients.commands_total - self._commands_total
        self._commands_total = clients.commands_total
        if now_seconds >= self._targets_end_seconds:
            self._targets = []
        groups = self._front.groups
        home = shard_of_group(groups[0], self._shared.shards) if len(groups) == 1 else None
        self._placement.may_gather(
            home == self._shard
            and self._shared.total(Counter.CLIENTS) <= clients.connections_max // 2
        )
        if now_seconds >= self._sampled_seconds + SAMPLE_SECONDS:
            self._sample()
        self._publish()
        if self._buggify(RESTLESS):
            self._plan([*self._other_loads()] * len(clients.connections), ACTIVE_SECONDS)
        elif home is not None and home != self._shard and self._mailboxes.load(home).gathers:
            self._targets = []
            if commands >= COMMANDS_PER_POLL_MIN:
                since = now_seconds - ACTIVE_SECONDS
                active = [
                    c for c in self._movable() if c.connected_seconds < since < c.last_seconds
                ]
                self._plan([home] * len(active), 0.0)
                self._move(active)
            return
        if self._targets:
            # The active ones first. Among them the oldest, so that none moves on and on.
            since = now_seconds - SAMPLE_SECONDS
            self._move(sorted(self._movable(), key=lambda each: each.last_seconds < since))

    def _sample(self) -> None:
        since, self._sampled_seconds = self._sampled_seconds, self._now_seconds
        others = self._other_loads()
        load, count = self._gauge.read(since, self._now_seconds, others.values())
        self._load, has_free_core = load, False
        if self._placement.gathers and load.busy >= BUSY:
            free_cores = self._gauge.free_cores(self._now_seconds)
            has_free_core = free_cores >= SPREAD_COST * self._config.sharding.free_cores_min
        roomy = {
            shard: each if self._space(shard) > 0 else each._replace(takes=False)
            for shard, each in others.items()
        }
        targets = self._placement.sample(load, roomy, count, has_free_core)
        if targets and len(targets) == count:  # the idle ones too
            targets = targets * (1 + len(self._movable()) // count)
        elif not targets and others and self._space(self._shard) < 0:
            emptiest = max(others, key=self._space)
            targets = [emptiest] * min(-self._space(self._shard), self._space(emptiest))
        if targets:
            self._plan(targets, BUSY_SAMPLES * SAMPLE_SECONDS)

    def _plan(self, targets: list[int], seconds: float) -> None:
        self._targets, self._targets_end_seconds = targets[::-1], self._now_seconds + seconds

    def _publish(self) -> None:
        takes, gathers = self._placement.takes, self._placement.gathers
        load = self._load._replace(
            published_seconds=self._now_seconds, takes=takes, gathers=gathers
        )
        self._mailboxes.publish(self._shard, load)

    def _other_loads(self) -> dict[int, Load]:
        """Return the loads of the other shards that serve."""
        return {
            shard: self._mailboxes.load(shard)
            for shard in range(self._shared.shards)
            if shard != self._shard and self._serves(shard)
        }

    def _serves(self, shard: int) -> bool:
        return (
            self._shared.get(shard, Counter.STATE) == ShardState.SERVING
            and self._mailboxes.load(shard).published_seconds > self._now_seconds - SILENT_SECONDS
        )

    def _group_shards(self) -> set[int]:
        return {shard_of_group(group, self._shared.shards) for group in self._front.groups}

    def _clients(self, shard: int) -> int:
        if shard == self._shard:
            return len(self._front.clients.connections)
        return self._shared.get(shard, Counter.CLIENTS) + self._sent[shard]

    def _space(self, shard: int) -> int:
        return self._clients_max - self._clients(shard)

    def _is_movable(self, connection: ClientConnection) -> bool:
        client = self._config.client
        if client.has_tls:
            return bool(client.unixsocket) and connection.local_address == address(
                client.unixsocket
            )
        return not connection.answers_for_shard

    def _movable(self) -> list[ClientConnection]:
        return [*filter(self._is_movable, self._front.clients.connections.values())]

    # Moving -----------------------------------------------------------------------------------

    def _move(self, connections: list[ClientConnection]) -> None:
        left = min(MOVES_PER_POLL, len(self._targets))
        for connection in connections:
            left -= cast("RespConnection", connection).departure.begin(connection, self._send)
            if left <= 0:
                return

    def _send(self, connection: ClientConnection) -> bool:
        """Pass a connection on, if one should still leave: its last command may have taken long."""
        if not self._targets or self._is_delivering():
            return False
        if max(self._mailboxes.stopped_until) > time.monotonic():
            return False
        version = partial(self._shared.get, counter=Counter.SETTINGS_VERSION)
        if version(self._targets[-1]) < version(self._shard):
            return False  # that shard may not know the connection's user yet
        self._publish_counts()
        highest = self._mailboxes.highest_id
        highest[self._shard] = max(highest[self._shard], connection.client_id)
        # The next shard may count it at once.
        self._shared.counter_words(self._shard)[Counter.CLIENTS] = self._clients(self._shard) - 1
        is_sent = self._pass(self._targets.pop(), pack_state(connection), connection.file_number)
        if is_sent:
            self._front.clients.remove(connection.client_id)
        else:
            self._publish_counts()
        return is_sent

    def _pass(self, target: int, state: bytes, descriptor: int) -> bool:
        is_possible = self._serves(target) and self._space(target) > 0
        is_sent = is_possible and self._mailboxes.send(target, descriptor, state)
        self._sent[target] += is_sent
        return is_sent

    def stop_moves(self, seconds: float) -> None:
        self._mailboxes.stopped_until[self._shard] = seconds and time.monotonic() + seconds

    def find_arrivals(self, since: int, finish: Callable[[list[int]], object]) -> None:
        def report(_: object = None) -> None:
            count = self.arrivals_total - since
            finish([*self._arrived_ids][-count:] if count > 0 else [])

        if self._is_open:
            self._receive(ARRIVALS_MAX)
        if self._arriving:
            asyncio.gather(*self._arriving, return_exceptions=True).add_done_callback(report)
        else:
            report()

    def _receive(self, count_max: int = MOVES_PER_POLL) -> None:
        for _ in range(count_max):
            received = self._mailboxes.receive(self._shard)
            if received is None:
                return
            stream, state = received
            connecting = self._loop.connect_accepted_socket(partial(self._connect, state), stream)
            task = self._loop.create_task(connecting)
            self._arriving.add(task)
            task.add_done_callback(self._arrived)

    def _connect(self, state: bytes) -> asyncio.Protocol:
        if state in _NEW.values():
            return self._serve(state == _NEW[True])
        connection = RespConnection(self._front)
        connection.restore = partial(self._restore, state)
        return cast("asyncio.Protocol", connection)

    def _restore(self, state: bytes, connection: RespConnection) -> None:
        restore_state(state, connection)
        self._arrived_ids.append(connection.client_id)
        self.arrivals_total += 1
        if not self._is_open:
            connection.close_after_replies()

    def _arrived(self, task: asyncio.Task[object]) -> None:
        self._arriving.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            logger.warning(LogEvent("client connection lost between shards", error=error))


class _Passing(asyncio.Protocol):
    """Offers a new connection to `send`, and otherwise hands it to the protocol from `serve`."""

    def __init__(self, send: Callable[[int], bool], serve: Callable[[], asyncio.Protocol]) -> None:
        self._send = send
        self._serve = serve

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        stream = cast("asyncio.Transport", transport)
        if self._send(file_number(stream)):
            stream.abort()  # closes this descriptor only
        else:
            protocol = self._serve()
            stream.set_protocol(protocol)
            protocol.connection_made(stream)
