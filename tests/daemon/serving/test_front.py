"""The front end of a shard, over real shared memory and a real registry."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest

from rafter_core.slices import Slices
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.caching.tracked_keys import TrackedKeys
from rafter_kv.server.front_end.in_flight.key_waiter import KeyWaits
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.slot_table import initial_table
from rafter_kv.slots import SLOT_COUNT, slot_of
from rafter_transport import Registry
from rafterd.cluster_map.messages import Publication
from rafterd.cluster_map.node_requests import NodeRequests
from rafterd.cluster_map.places import Places
from rafterd.cluster_map.requests import MapRequests
from rafterd.counters import Counter, GroupCounter
from rafterd.kv_service.router.kv_router import KvRouter
from rafterd.kv_service.router.rerouter import Rerouter
from rafterd.kv_service.router_errors import REPLIES
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.serving.administration import node_administration
from rafterd.serving.backups.part_requests import PartRequests
from rafterd.serving.front import CONNECTING_SECONDS, ClientFront, client_limits
from rafterd.serving.status.leader_moves import LeaderMoves
from rafterd.serving.status.node_status import StatusGatherer
from tests.daemon.fakes import FakeScheduler, lone_hub
from tests.daemon.serving.kit import MapView
from tests.daemon.shard_kit import make_config
from tests.transport.support import make_hello


class NoLinks:
    """The `PeerLinks` of a node that no link leads from."""

    def post(self, node: int, shard: int, channel: Any, item: Any) -> bool:
        return False

    def pending_bytes(self, node: int, shard: int) -> int:
        return 0

    def flush(self) -> None:
        """There is nothing to send."""


class Alone:
    """The `Leadership` of a node that reaches no other node."""

    def request_takeover(self, node: int, group: int) -> bool:
        return False


class Bench:
    def __init__(self, directory: Path, *, nodes: int = 1, shards: int = 2, shard: int = 1) -> None:
        self.config = config = make_config(directory, nodes=nodes, shards=shards, groups=4)
        self.shared = SharedState(shards, 4)
        addresses = {n: (a.host, a.port) for n, a in config.nodes.items()}
        self.registry = Registry(1, addresses)
        own = make_hello(1, shards=shards, client_host="here", client_port=config.client.port)
        self.registry.learn(own)
        self.scheduler = FakeScheduler()
        self.links: set[tuple[int, int]] = set()
        self.now_seconds = 100.0
        self.router = KvRouter(
            node=1,
            shard=shard,
            routes={group: config.members(group) for group in range(1, 5)},
            services={},
            links=NoLinks(),
            shard_counts=self.registry,
            shared=self.shared,
            request_timeout_seconds=1.0,
            now_seconds=lambda: 0.0,
            scheduler=self.scheduler,
        )
        self.router.errors = REPLIES
        self.turns: list[Callable[[], None]] = []
        status = StatusGatherer(
            config, self.shared, self.registry, NoLinks(), lambda *_: None, self.scheduler.schedule,
            MapView(), Places(config), Slices(self.turns.append, lambda _: None),
        )  # fmt: skip
        map_requests = MapRequests(
            node=1, shard=shard, shared=self.shared, sender=cast("Any", NoLinks()),
            call_later=lambda *_: None, schedule=self.scheduler.schedule,
            publication=lambda: Publication(0, []),
        )  # fmt: skip
        self.front = ClientFront(
            key_waits=KeyWaits(),
            lanes=TransactionLanes(),
            config=config,
            places=Places(config),
            shard=shard,
            shared=self.shared,
            registry=self.registry,
            router=self.router,
            rerouter=Rerouter(self.router, initial_table(4)),
            slices=Slices(lambda _: None, lambda _: None),
            administration=node_administration(
                status,
                map_requests,
                NodeRequests(config, map_requests, lambda: Publication(0, [])),
                LeaderMoves(
                    members=config.members,
                    shared=self.shared,
                    leadership=cast("Any", Alone()),
                    now_seconds=lambda: self.now_seconds,
                    call_later=lambda *_: None,
                    schedule=self.scheduler.schedule,
                ),
                PartRequests(
                    place=(1, shard),
                    readers={},
                    links=NoLinks(),
                    shard_counts=self.registry,
                    call_later=lambda *_: None,
                    schedule=self.scheduler.schedule,
                ),
            ),
            now_seconds=lambda: self.now_seconds,
            messages=lone_hub(),
            tracked_keys=TrackedKeys(lambda _: None),
            links=NoLinks(),
            is_up=lambda node, shard: (node, shard) in self.links,
            call_later=lambda *_: None,
        )


class Touched(RespConnection):
    """A connection that counts its flushes; flushing can touch it again."""

    __slots__ = ("again", "flushes")

    def __init__(self, front: ClientFront, again: int = 0) -> None:
        super().__init__(front)
        self.flushes = 0
        self.again = again

    def flush_replies(self) -> None:
        self.flushes += 1
        if self.flushes <= self.again:
            self.front_end.schedule_flush(self)


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def test_every_slot_has_a_group(bench: Bench) -> None:
    front = bench.front
    assert len(front.group_by_slot) == SLOT_COUNT
    assert sorted(set(front.group_by_slot)) == front.groups == [1, 2, 3, 4]


def test_a_scheduled_connection_is_flushed_once_at_the_end_of_the_round(bench: Bench) -> None:
    connection = Touched(bench.front)
    bench.front.schedule_flush(connection)
    assert bench.scheduler.rounds_asked == 1
    bench.front.flush_replies()
    bench.front.flush_replies()
    assert connection.flushes == 1


def test_a_connection_scheduled_by_a_flush_is_flushed_in_the_same_round(bench: Bench) -> None:
    connection = Touched(bench.front, again=2)
    bench.front.schedule_flush(connection)
    bench.front.flush_replies()
    assert connection.flushes == 3


def test_client_ids_are_unique_across_shards(tmp_path: Path) -> None:
    fronts = [Bench(tmp_path, shards=3, shard=shard).front for shard in range(3)]
    ids = [front.next_client_id() for front in fronts for _ in range(50)]
    assert len(set(ids)) == 150
    assert min(ids) > 0


def test_the_limits_are_those_of_the_configuration(tmp_path: Path) -> None:
    config = make_config(
        tmp_path,
        client__connections_max=7,
        client__key_bytes_max=99,
        client__pipeline_commands_max=55,
        client__output_buffer_bytes_max=20000,
        client__keepalive_seconds=11,
        client__idle_seconds=12,
    )
    limits = client_limits(config)
    assert limits.connections_max == 7
    assert limits.key_bytes_max == 99
    assert limits.unanswered_commands_max == 55
    assert limits.write_buffer_bytes_max == 20000
    assert (limits.keepalive_seconds, limits.idle_seconds) == (11, 12)
    assert limits.value_bytes_max == config.client.value_bytes_max


def test_only_nodes_that_have_connected_are_shown(tmp_path: Path) -> None:
    bench = Bench(tmp_path, nodes=3)
    assert [node.node for node in bench.front.cluster_view().nodes] == [1]
    bench.registry.learn(make_hello(3, shards=2, client_host="there", client_port=6000))
    view = bench.front.cluster_view()
    assert (view.cluster_id, view.node, view.shard) == (bench.config.cluster_id, 1, 1)
    assert [node.node for node in view.nodes] == [1, 3]
    assert view.nodes[1].host == "there"
    assert (view.nodes[1].port, view.nodes[1].shard_ports) == (6000, (6001, 6002))
    assert view.nodes[0].shard_ports == (bench.config.client.port + 1, bench.config.client.port + 2)


def test_groups_are_shown_with_their_slots_and_present_leaders(tmp_path: Path) -> None:
    bench = Bench(tmp_path, nodes=3)
    bench.shared.set_route(2, 3, 9)
    groups = bench.front.cluster_view().groups
    assert [group.group for group in groups] == [1, 2, 3, 4]
    assert (groups[0].slot_first, groups[-1].slot_last) == (0, SLOT_COUNT - 1)
    assert [(group.leader, group.term) for group in groups] == [(0, 0), (3, 9), (0, 0), (0, 0)]
    assert all(group.replicas == (1, 2, 3) for group in groups)


def test_leaders_of_remote_groups_come_from_other_nodes(
    tmp_path: Path,
) -> None:
    bench = Bench(tmp_path, nodes=3)
    bench.shared.set_heard_route(2, 3, 9)
    assert bench.front.cluster_view().groups[1].leader == 3


def test_a_node_without_a_link_is_shown_as_unreachable(tmp_path: Path) -> None:
    bench = Bench(tmp_path, nodes=3)
    for node in (2, 3):
        bench.registry.learn(make_hello(node, client_host="there", client_port=6000))
    bench.links = {(3, 0)}
    assert [node.is_reachable for node in bench.front.cluster_view().nodes] == [True, False, True]


def test_info_has_the_sums_over_the_shards_of_the_node(bench: Bench) -> None:
    shared = bench.shared
    shared.set_counter(0, Counter.CLIENTS, 3)
    shared.set_counter(0, Counter.COMMANDS_TOTAL, 100)
    bench.front.clients.commands_total = 50  # of the shard that answers, not published yet
    for shard in (0, 1):
        shared.set_counter(shard, Counter.MEMORY_BYTES, 4096)
        shared.set_counter(shard, Counter.MEMORY_USED_BYTES, 1000)
    for group in (1, 3):
        shared.group_words(group)[GroupCounter.KEYS_OF_DATABASE] = 5
        shared.group_words(group)[GroupCounter.EXPIRES_OF_DATABASE] = 2
        shared.set_group(group, GroupCounter.STATE, GroupState.SERVING)
        shared.set_route(group, 1, 4)
    info = bench.front.server_info()
    assert info["Clients"]["connected_clients"] == 3
    assert info["Stats"]["total_commands_processed"] == 150
    assert info["Memory"]["used_memory"] == 2000
    assert info["Keyspace"] == {"db0": "keys=10,expires=4,avg_ttl=0"}
    assert bench.front.server_info([3])["Keyspace"] == {"db0": "keys=5,expires=2,avg_ttl=0"}
    raft = info["Raft"]
    assert (raft["groups"], raft["groups_serving"], raft["groups_led"]) == (4, 2, 2)


def test_an_empty_keyspace_is_not_listed(bench: Bench) -> None:
    assert bench.front.server_info()["Keyspace"] == {}


def test_statistics_begin_at_zero_again_after_a_reset(bench: Bench) -> None:
    bench.shared.set_counter(0, Counter.COMMANDS_TOTAL, 100)
    bench.front.reset_statistics()
    bench.shared.add(0, Counter.COMMANDS_TOTAL, 7)
    assert bench.front.server_info()["Stats"]["total_commands_processed"] == 7


def test_statistics_are_never_negative_when_a_shard_was_restarted(bench: Bench) -> None:
    """A restarted shard counts from zero, below the baseline of an earlier reset."""
    bench.shared.set_counter(0, Counter.COMMANDS_TOTAL, 100)
    bench.front.reset_statistics()
    bench.shared.clear_shard(0)
    assert bench.front.server_info()["Stats"]["total_commands_processed"] == 0


def test_the_configuration_lists_only_public_settings(bench: Bench) -> None:
    shown = bench.front.configuration()
    assert shown["port"] == str(bench.config.client.port)
    assert shown["rafter-groups"] == "4"
    assert all(isinstance(value, str) for value in shown.values())


def test_commands_and_status_go_to_router_and_gatherer(bench: Bench) -> None:
    front = bench.front
    slot = ReplySlot(RespConnection(front), 2, 0)
    group = front.group_by_slot[slot_of(b"key")]
    front.submit(group, [b"GET", b"key"], False, slot, 0)
    assert not bench.router.is_idle
    front.request_status(slot, 1)
    while bench.turns:
        bench.turns.pop()()
    assert isinstance(slot.replies[1], dict)
    assert slot.waiting == 1


def test_wrong_passwords_are_logged_once_for_each_host(
    bench: Bench, caplog: pytest.LogCaptureFixture
) -> None:
    for port in (1, 2):
        connection = RespConnection(bench.front)
        connection.peer_address = f"[::1]:{port}"
        bench.front.login_failed(connection)
    assert caplog.messages == ["wrong password client=[::1]"]


def test_the_reason_for_a_disconnect_is_logged_once_per_host(
    bench: Bench, caplog: pytest.LogCaptureFixture
) -> None:
    for address in ("10.0.0.1:5000", "10.0.0.1:5001", "[::1]:5000"):
        connection = RespConnection(bench.front)
        connection.peer_address = address
        bench.front.report(connection, "it speaks HTTP")
    assert caplog.messages == [
        'client connection closed client=10.0.0.1 reason="it speaks HTTP"',
        'client connection closed client=[::1] reason="it speaks HTTP"',
    ]


def test_the_nodes_below_a_level_are_the_older_ones_and_those_that_are_down(
    tmp_path: Path,
) -> None:
    bench = Bench(tmp_path, nodes=4)
    front, registry = bench.front, bench.registry
    registry.learn(make_hello(1, shards=2, feature_level=1))
    assert (front.feature_level, front.nodes_below(1)) == (0, []), "they may yet connect"
    bench.now_seconds += CONNECTING_SECONDS
    assert front.nodes_below(1) == [2, 3, 4]
    for node, level in ((2, 1), (3, 0), (4, 1)):
        registry.learn(make_hello(node, feature_level=level))
    bench.links = {(2, 0), (3, 0)}
    assert front.nodes_below(1) == [3, 4]
    registry.learn(make_hello(3, feature_level=1))
    bench.links.add((4, 0))
    assert front.nodes_below(1) == []
    bench.shared.set_feature_level(1)
    assert front.feature_level == 1
