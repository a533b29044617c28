"""The graceful stop of a shard."""

from rafterd.boot import ShardBoot
from rafterd.counters import Counter, ShardState
from rafterd.kv_service.kv_host import KvHost
from rafterd.serving.front import ClientFront
from rafterd.serving.listeners import ClientListeners


class ShardDrain:
    """Finishes the commands in flight, and transfers leaderships."""

    def __init__(
        self, boot: ShardBoot, host: KvHost, front: ClientFront, listeners: ClientListeners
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
        self._host.leadership.begin_stop()
        self._host.engine.schedule()
        self._count_busy_clients()
        self._counters[Counter.STATE] = ShardState.DRAINING

    def _close_latecomers(self) -> None:
        """Close the connections that were being accepted, or in a TLS handshake, at `begin`."""
        for connection in list(self._front.clients.connections.values()):
            if connection.state.is_open:
                connection.close_after_replies()

    def hand_over_leadership(self) -> None:
        """Transfer each group that this node leads to its best follower."""
        self._host.leadership.hand_over()

    def is_drained(self) -> bool:
        """Whether no client of this node waits for a reply, and no leadership can be transferred.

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
            and not self._host.leadership.has_successors()
        )

    def _count_busy_clients(self) -> None:
        """Publish the number of clients that wait for a reply. Idle ones are being closed."""
        self._counters[Counter.CLIENTS] = sum(
            connection.unanswered_commands > 0 or connection.write_buffer_bytes > 0
            for connection in self._front.clients.connections.values()
        )
