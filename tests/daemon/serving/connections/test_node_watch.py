"""The watches of two shards of a node, over shared memory and links that the test carries."""

from __future__ import annotations

from collections import deque
from typing import Any

from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.monitoring.command_watch import (
    ALWAYS,
    SLOW_COMMANDS_COUNT,
    WatchSettings,
)
from rafter_transport import Channel
from rafter_transport.payload import pack_item, unpack
from rafterd.multiraft.shared import SharedState
from rafterd.serving.connections.node_watch import MONITOR_BYTES_MAX, NodeWatch
from tests.daemon.admin_kit import receive
from tests.daemon.serving.kit import Monitor
from tests.kv.fake_front_end import FakeFrontEnd

CONFIGURED = WatchSettings(500)


class Node:
    def __init__(self) -> None:
        self.shared = SharedState(2, 1)
        self.mail: deque[tuple[int, int, Any]] = deque()
        self.waiting_bytes = 0
        self.watches = [self.start(shard) for shard in range(2)]

    def start(self, shard: int) -> NodeWatch:
        node = self

        class Links:
            def post(self, number: int, to: int, channel: Channel, item: Any) -> bool:
                assert (number, channel) == (1, Channel.ADMIN)
                node.mail.append((shard, to, unpack(pack_item(item))))
                return True

            def pending_bytes(self, number: int, to: int) -> int:
                return node.waiting_bytes

        return NodeWatch(
            node=1,
            shard=shard,
            shared=self.shared,
            clients=ClientRegistry(10),
            settings=CONFIGURED,
            links=Links(),
            call_later=lambda *_: None,
            schedule=lambda: None,
        )

    def carry(self) -> None:
        while self.mail:
            sender, to, item = self.mail.popleft()
            receive(self.watches[to], 1, sender, [item])

    @property
    def thresholds(self) -> list[int]:
        return [watch.statistics.watched_microseconds for watch in self.watches]


def slot_of_one() -> ReplySlot:
    return ReplySlot(RespConnection(FakeFrontEnd()), 1, 0)


def test_a_monitor_sees_the_commands_of_all_shards_until_it_goes() -> None:
    node = Node()
    monitor = Monitor()
    node.watches[0].begin_monitor(monitor, slot_of_one(), 0)
    node.carry()
    assert node.thresholds == [ALWAYS, ALWAYS]
    node.watches[0].show(b"a")
    node.watches[1].show(b"b")
    node.carry()
    assert monitor.seen == b"ab"
    node.waiting_bytes = MONITOR_BYTES_MAX
    node.watches[1].show(b"too much")
    assert not node.mail
    node.watches[0].end_monitor(monitor)
    node.watches[1].poll()
    assert node.thresholds == [500, 500]


def test_the_answers_of_all_shards_are_merged() -> None:
    node = Node()
    for watch in node.watches:
        watch.slow_log.add([b"GET"], 1, "", b"")
    slot = slot_of_one()
    node.watches[0].ask([SLOW_COMMANDS_COUNT], sum, slot, 0)
    node.carry()
    assert slot.replies == [2]


def test_dead_shards_are_not_awaited_and_other_nodes_are_ignored() -> None:
    node = Node()
    slot = slot_of_one()
    node.watches[0].ask([SLOW_COMMANDS_COUNT], sum, slot, 0)
    ((_, _, question),) = node.mail
    receive(node.watches[1], 2, 0, [question])
    assert len(node.mail) == 1
    node.watches[0].link_changed(2, 1, is_up=False)
    assert slot.waiting == 1
    node.watches[0].link_changed(1, 1, is_up=False)
    assert slot.replies == [0]
