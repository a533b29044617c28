"""One node's Sentinel view. Several nodes are in tests/cluster/clients/test_redis_habits.py."""

from pathlib import Path

import msgspec
import pytest

from rafter_kv.server.front_end.discovery.sentinel_view import (
    SWITCH_CHANNEL,
    SentinelNode,
    SentinelView,
)
from rafter_kv.server.front_end.message_hub import CHANNEL
from rafter_transport.payload import PayloadError
from rafterd.counters import Counter, ShardState
from rafterd.sentinel.service import ANNOUNCE_POLLS, MasterChoice
from tests.daemon.engine_bench import run
from tests.daemon.serving.kit import Monitor
from tests.daemon.shard_kit import RunningServices, make_config


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_node_names_itself_only_while_it_serves_with_a_quorum(tmp_path: Path, nodes: int) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path, nodes=nodes)) as running:
            for state in ShardState:
                running.shared.set_counter(0, Counter.STATE, state)
                running.services.publish()
                running.services.keep_time()
                is_usable = state == ShardState.SERVING and nodes == 1
                assert running.services.front.clients.sentinel.is_down != is_usable

    run(main())


def test_a_malformed_report_is_refused(tmp_path: Path) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path)) as running:
            for content in (0, b"", b"\x90", "text"):
                with pytest.raises(PayloadError, match="invalid sentinel-report"):
                    running.services.host.admin.receive(2, 0, [["sentinel-report", 0, content]])

    run(main())


def test_a_switch_is_announced_once_after_the_new_master_has_lasted(tmp_path: Path) -> None:
    async def main() -> None:
        running = RunningServices(make_config(tmp_path, shards=2), shard=1)
        services, subscriber = running.services, Monitor()
        services.front.messages.subscriptions.add(CHANNEL, SWITCH_CHANNEL, subscriber)
        for port in (1, 2, 3, 3):
            assert subscriber.seen == b""
            view = SentinelView(master=SentinelNode("id", "host", port), is_down=False, epoch=port)
            services.host.admin.receive(1, 0, [["sentinel-view", 0, msgspec.msgpack.encode(view)]])
            assert services.front.clients.sentinel == view
            for _ in range(ANNOUNCE_POLLS - 1):
                services.publish()
                services.keep_time()
        await running.__aexit__()
        assert subscriber.seen.count(b"mymaster") == 1
        assert b"mymaster host 1 host 3" in subscriber.seen

    run(main())


class Nodes:
    def __init__(self) -> None:
        self.loads = {1: 10, 2: 20, 3: 15}
        self.choices = {node: MasterChoice(node, lambda: self.loads) for node in (1, 2, 3)}
        self.broken: list[set[int]] = []
        assert self.run(5) == [2, 2, 2]

    def run(self, polls: int) -> list[int]:
        for _ in range(polls):
            votes = {node: choice.vote for node, choice in self.choices.items()}
            for node, choice in self.choices.items():
                ready = {other: votes[other] for other in votes if {node, other} not in self.broken}
                choice.update(ready, 2)
        return [choice.vote.master for choice in self.choices.values()]


def test_a_lost_master_is_replaced_at_once_and_follows_when_it_returns() -> None:
    nodes = Nodes()
    nodes.broken = [{1, 2}, {2, 3}]
    assert nodes.run(1) == nodes.run(3) == [3, 2, 3]
    nodes.broken = []
    assert nodes.run(1) == nodes.run(60) == [3, 3, 3]


def test_a_node_that_alone_misses_the_master_does_not_overrule_the_others() -> None:
    nodes = Nodes()
    nodes.broken = [{2, 3}]
    assert all(nodes.run(1) == [2, 2, 3] for _ in range(30))
    nodes.broken = []
    assert nodes.run(1) == [2, 2, 2]


def test_a_healthy_master_stays_when_another_node_leads_all_the_load() -> None:
    nodes = Nodes()
    nodes.loads = {1: 100_000}
    assert all(nodes.run(1) == [2, 2, 2] for _ in range(1000))


def test_there_is_no_master_while_no_node_is_ready() -> None:
    choice = Nodes().choices[2]
    choice.update({}, 2)
    assert choice.vote.master == 0
