"""A leader and clients with caches, in a `World`."""

from rafter_kv.server.front_end.caching.client_tracking import ClientTracking
from rafterd.multiraft.counters import GroupCounter, GroupState
from tests.daemon.pubsub.kit import NODES, STEPS_PER_SECOND, Listener, World

FORGET_ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"


def forget(key: bytes) -> bytes:
    return b">2\r\n$10\r\ninvalidate\r\n*1\r\n$%d\r\n%b\r\n" % (len(key), key)


class Bench:
    """Shard (1, 1) leads the only group."""

    def __init__(self, nodes=NODES, seed=1):
        self.world = World(nodes, seed)
        for shared in self.world.shared.values():
            shared.set_route(1, 1, 1)
        self.world.shared[1].set_group(1, GroupCounter.STATE, GroupState.SERVING)
        self.leader = self.world.shards[1, 1]
        self.origins = []
        self.owners = self.leader.hub.caches.owners_of(1, lambda: self.origins)

    def cache(self, place, is_broadcast=False):
        client, keys, ready = Listener(), self.world.shards[place].hub.tracked_keys, []
        client.protocol = 3
        if not keys.subscribe(lambda: ready.append(1)):
            self.world.run(until=lambda: ready)
        keys.begin(7, client, ClientTracking("", is_broadcast=is_broadcast, is_noloop=False))
        keys.remember(7, [b"a", b"b"])
        return client

    def wait(self, seconds):
        self.world.run(steps=int(seconds * STEPS_PER_SECOND))
