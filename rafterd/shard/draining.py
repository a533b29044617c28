"""The graceful stop of a shard."""

from typing import TYPE_CHECKING, Final

from rafter_kv.server.front_end.front_end import ClientRegistry
from rafterd.boot import ShardBoot
from rafterd.counters import Counter, ShardState
from rafterd.kv_service.kv_routing import KvRouting
from rafterd.serving.front import ClientFront
from rafterd.serving.listeners import ClientListeners

if TYPE_CHECKING:
    from rafterd.kv_service.kv_host import KvHost

UNUSED_SECONDS: Final = 1.0
"""Some applications connect anew for each request."""


class ClientDrain:
    """Finishes the commands in flight."""

    def __init__(
        self, boot: ShardBoot, host: KvRouting, front: ClientFront, listeners: ClientListeners
    ) -> None:
        self._shared = boot.shared
        self._counters = boot.shared.counter_words(boot.shard)
        self._host = host
        self._front = front
        self._listeners = listeners
        self._has_begun = False

    def begin(self) -> None:
        """Stop accepting clients, and close each connection after its pending replies."""
        self._has_begun = True
        self._listeners.close()
        for connection in list(self._front.clients.connections.values()):
            connection.close_after_replies()
        self._host.scheduler.schedule()
        self._count_busy_clients()
        self._counters[Counter.STATE] = ShardState.DRAINING

    def _close_latecomers(self) -> None:
        """Close the connections that were being accepted, or in a TLS handshake, at `begin`."""
        for connection in list(self._front.clients.connections.values()):
            if connection.state.is_open:
                connection.close_after_replies()

    def hand_over_leadership(self) -> None:
        """Transfer the groups that this shard leads, if it can have any."""

    def is_drained(self) -> bool:
        """Whether the shard is idle, and the delivery of its messages is confirmed."""
        return self._is_idle() and self._front.messages.may_stop([*self._host.services])

    def _is_idle(self) -> bool:
        """Whether no client of this node waits for a reply.

        Clients of the node's other shards count too: their commands may need a group of this shard.
        A shard's count is exact only once it drains; before, it may lack the newest clients.
        """
        if self._has_begun:
            self._close_latecomers()
        self._count_busy_clients()
        shared = self._shared
        return (
            all(shared.get(at, Counter.STATE) != ShardState.SERVING for at in range(shared.shards))
            and not shared.total(Counter.CLIENTS)
            and self._host.router.is_idle
        )

    def _count_busy_clients(self) -> None:
        """Publish the number of clients that wait for a reply. Idle ones are being closed."""
        self._counters[Counter.CLIENTS] = sum(
            connection.unanswered_commands > 0 or connection.write_buffer_bytes > 0
            for connection in self._front.clients.connections.values()
        )


class ShardDrain(ClientDrain):
    """Also transfers leaderships."""

    def __init__(
        self, boot: ShardBoot, host: "KvHost", front: ClientFront, listeners: ClientListeners
    ) -> None:
        super().__init__(boot, host, front, listeners)
        self._leadership = host.leadership

    def begin(self) -> None:
        """Also stop taking leaderships."""
        self._leadership.begin_stop()
        super().begin()

    def hand_over_leadership(self) -> None:
        """Transfer each group that this node leads to its best follower."""
        self._leadership.hand_over()

    def _is_idle(self) -> bool:
        """Also whether no leadership can be transferred."""
        return super()._is_idle() and not self._leadership.has_successors()


class Lingering:
    """The time after SIGTERM in which a gateway still serves an application that is stopping."""

    def __init__(self, clients: ClientRegistry, now_seconds: float, seconds_max: float) -> None:
        self._clients = clients
        self._end_seconds = now_seconds + seconds_max
        self._used_seconds = now_seconds
        self._connections_total = clients.connections_total

    def is_over(self, now_seconds: float) -> bool:
        """Return whether the time is up, or no client has been connected for UNUSED_SECONDS."""
        clients = self._clients
        if clients.connections or clients.connections_total != self._connections_total:
            self._used_seconds, self._connections_total = now_seconds, clients.connections_total
        return now_seconds >= min(self._end_seconds, self._used_seconds + UNUSED_SECONDS)
