"""Which missing links count as closed ports, in virtual time."""

import pytest

from rafter_transport.handshake import Hello
from rafter_transport.registry import Registry
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.serving.status.port_watch import CLOSED_SECONDS, ClosedPort, PortWatch
from tests.transport.support import make_hello

HELLO = make_hello(2, shards=2)


class Links:
    """The links of node 1 to node 2, which come up when an open port is dialed."""

    def __init__(self, open_shards: set[int], is_heard: bool) -> None:
        self.open, self.dialed, self.is_heard = open_shards, {0}, is_heard

    def is_up(self, node: int, shard: int) -> bool:
        return shard in self.open & self.dialed

    def pulse(self, node: int, shard: int) -> None:
        self.dialed.add(shard)

    def present_hellos(self) -> dict[int, Hello]:
        return {2: HELLO} if self.is_heard else {}


@pytest.mark.parametrize(
    ("open_shards", "is_heard", "expected"),
    [
        ({0, 1}, True, None),
        (set(), False, None),  # the node is down
        ({0}, True, ClosedPort(1, 2, 1)),
        ({1}, True, ClosedPort(1, 2, 0)),
        ({0, 1}, False, ClosedPort(2, 1, 0)),
    ],
)
def test_a_port_is_closed_if_its_link_stays_down_while_the_node_runs(
    open_shards: set[int], is_heard: bool, expected: ClosedPort | None
) -> None:
    shared, registry = SharedState(1, 1), Registry(1, {1: ("a", 1), 2: ("b", 1)})
    registry.learn(HELLO)
    watch = PortWatch(0, shared, registry, Links(open_shards, is_heard))
    for _ in range(CLOSED_SECONDS + 1):
        assert not shared.get(0, Counter.CLOSED_PORT)
        watch.housekeep()
    word = shared.get(0, Counter.CLOSED_PORT)
    assert (ClosedPort.unpack(word) if word else None) == expected
