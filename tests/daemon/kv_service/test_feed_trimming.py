"""A replica that is behind trims only the stream of a feed that still exists."""

import pytest

from rafter_core.sessions.completion import deliver
from rafter_kv.data.commands.feeds import CREATE, DROP
from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.slot_table import initial_table
from rafterd.kv_service.feed_trimming import FeedTrimming
from tests.daemon.script_bench import COORDINATOR, ScriptBench


def with_a_large_stream():
    bench, definition = ScriptBench(), FeedDefinition(0, b"s", maxbytes=1000).pack()
    bench.send("create", [CREATE, definition, b"7", b"0", b"1", initial_table(1).pack()])
    bench.send("fill", *["SET a 1"] * 100)
    bench.settle()
    return bench


class LanesTo(TransactionLanes):
    def __init__(self, leader):
        super().__init__()
        self.leader, self.taken = leader, 0

    def take(self):
        self.taken += 1
        return 1

    def give_back(self, _lane):
        self.taken -= 1

    def submit(self, _lane, _group, commands, slot):
        self.leader.send("step", *commands, origin=COORDINATOR)
        deliver([slot, slot], [0, 1], ["+OK", self.leader.settle()["step"]])


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_stale_replica_leaves_the_stream_of_a_dropped_feed_alone(is_dropped):
    leader, stale = with_a_large_stream(), with_a_large_stream()
    stale.depose()
    if is_dropped:
        leader.send("drop", [DROP, b"s"])
        leader.settle()
    lanes = LanesTo(leader)
    FeedTrimming(lanes, {1: stale.service}).poll(1)
    leader.send("length", "XLEN s", sequence=0)
    assert (leader.settle()["length"] == 100, lanes.taken) == (is_dropped, 0)
