"""RAFTER.STATUS over links that the test answers: reports, missing nodes and refusals."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import hiredis
import pytest

from rafter_core.slices import Slices
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_transport import Channel, PayloadError, Registry
from rafter_transport.payload import pack_item, unpack
from rafterd.cluster_map.places import Places
from rafterd.cluster_map.records import Phase, Replacement
from rafterd.counters import ShardState
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.rpc import REQUESTS_MAX
from rafterd.serving.status.node_status import WAIT_SECONDS, StatusGatherer
from rafterd.serving.status.status_report import local_report
from tests.daemon.admin_kit import receive
from tests.daemon.serving.kit import MapView
from tests.daemon.shard_kit import make_config
from tests.kv.fake_front_end import FakeFrontEnd

SHARD_ROW = [0, 1, 2, 3, 4, 5, *[0] * 16]
"""As 0.8.0 reports it."""
GROUP_ROW = [1, 1, 4, 9, 8, 10, 3, 2, *[0] * 12]
REST = [7, 0, 0, 0]
"""The fields of a report after its rows."""


class Post:
    """The `PeerLinks` of a gatherer; nodes in `down` have no link."""

    def __init__(self) -> None:
        self.down: set[tuple[int, int]] = set()
        self.posted: list[tuple[int, int, Any]] = []

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        assert channel is Channel.ADMIN
        if (node, shard) in self.down:
            return False
        self.posted.append((node, shard, unpack(pack_item(item))))
        return True

    def flush(self) -> None:
        """Nothing is kept back."""


class Bench:
    def __init__(self, directory: Path, nodes: int = 3) -> None:
        self.config = make_config(directory, nodes=nodes, groups=2)
        self.shared = SharedState(1, 2)
        self.post = Post()
        addresses = {n: (a.host, a.port) for n, a in self.config.nodes.items()}
        self.registry = Registry(1, addresses)
        self.timers: list[tuple[float, Callable[[int], None], int]] = []
        self.scheduled = 0
        self.gatherer = StatusGatherer(
            self.config, self.shared, self.registry, self.post, self._call_later, self._schedule,
            MapView([Replacement(3, 6, Phase.JOINING, [2])]), Places(self.config),
            Slices(lambda turn: turn(), lambda _: None),
        )  # fmt: skip

    def _call_later(self, seconds: float, callback: Callable[[int], None], number: int) -> None:
        self.timers.append((seconds, callback, number))

    def _schedule(self) -> None:
        self.scheduled += 1

    def request(self) -> ReplySlot:
        connection = RespConnection(FakeFrontEnd())
        connection.protocol = 3
        slot = ReplySlot(connection, 1, 0)
        self.gatherer.request(slot, 0)
        return slot

    def answer(self, node: int, number: int = 1, term: int = 4, leader: int = 1) -> None:
        groups = [[1, leader, term, 9, 8, 10, 3, GroupState.SERVING + 0, *GROUP_ROW[8:]]]
        shards = [[0, ShardState.SERVING + 0, 5, 6, 2_500_000, 4096, *SHARD_ROW[6:]]]
        receive(self.gatherer, node, 0, [["status-of", number, "1.2", shards, groups, *REST]])

    def expire(self) -> None:
        timers, self.timers = self.timers, []
        for _, callback, number in timers:
            callback(number)


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def reply_of(slot: ReplySlot) -> Any:
    assert slot.waiting == 0
    reply = slot.replies[0]
    if isinstance(reply, dict):
        reader = hiredis.Reader()
        reader.feed(encode(reply, slot.protocol))
        reply = slot.replies[0] = reader.gets()
    return reply


def states(slot: ReplySlot) -> dict[int, bytes]:
    return {node[b"id"]: node[b"state"] for node in reply_of(slot)[b"nodes"]}


def test_shard_0_of_every_other_node_is_asked(bench: Bench) -> None:
    slot = bench.request()
    assert bench.post.posted == [(2, 0, ["status", 1]), (3, 0, ["status", 1])]
    assert bench.scheduled == 1
    assert slot.waiting == 1


def test_the_reply_comes_when_all_have_answered(bench: Bench) -> None:
    slot = bench.request()
    bench.answer(2)
    assert slot.waiting == 1
    bench.answer(3)
    assert states(slot) == {1: b"up", 2: b"up", 3: b"up"}
    assert reply_of(slot)[b"nodes"][2][b"replacing"] == b"joining, groups left: 2"
    (row,) = [row for row in reply_of(slot)[b"shards"] if row[b"node"] == 2]
    assert dict([*row.items()][:7]) == {
        b"node": 2, b"shard": 0, b"state": b"serving", b"clients": 5, b"commands": 6,
        b"cpu_seconds": 2.5, b"memory_bytes": 4096,
    }  # fmt: skip
    bench.expire()
    assert slot.waiting == 0


def test_a_node_that_does_not_answer_in_time_is_unreachable(bench: Bench) -> None:
    slot = bench.request()
    bench.answer(3)
    assert [seconds for seconds, _, _ in bench.timers] == [WAIT_SECONDS]
    bench.expire()
    assert states(slot) == {1: b"up", 2: b"unreachable", 3: b"up"}
    bench.answer(2)  # too late: there is nobody to tell
    assert states(slot)[2] == b"unreachable"


def test_a_node_without_a_link_is_not_waited_for(bench: Bench) -> None:
    bench.post.down = {(2, 0), (3, 0)}
    slot = bench.request()
    assert states(slot) == {1: b"up", 2: b"unreachable", 3: b"unreachable"}
    assert not bench.timers


def test_a_report_goes_to_the_shard_that_requested_it(bench: Bench) -> None:
    bench.post.down = {(2, 0)}  # which would relay it
    receive(bench.gatherer, 2, 5, [["status", 33]])
    ((node, shard, item),) = bench.post.posted
    assert (node, shard, item[:2]) == (2, 5, ["status-of", 33])
    assert item[2:] == local_report(bench.shared)


def test_a_report_waits_until_the_link_to_the_requesting_shard_is_up(bench: Bench) -> None:
    """The first RAFTER.STATUS of a shard other than 0 called every other node unreachable."""
    bench.post.down = {(2, 0), (2, 1)}
    receive(bench.gatherer, 2, 1, [["status", 7]])
    assert bench.post.posted == []
    bench.post.down = {(2, 0)}
    bench.gatherer.link_changed(2, 1, True)
    bench.gatherer.link_changed(2, 1, True)
    assert [item[:2] for _, _, item in bench.post.posted] == [["status-of", 7]]


def test_unanswered_requests_are_limited_and_dropped_when_the_link_breaks(bench: Bench) -> None:
    bench.post.down = {(2, 0), (2, 1)}
    for number in range(1, 4 * REQUESTS_MAX):
        receive(bench.gatherer, 2, 1, [["status", number]])
    assert len(bench.gatherer._unanswered[2, 1]) == REQUESTS_MAX
    bench.gatherer.link_changed(2, 1, False)
    bench.post.down = set()
    bench.gatherer.link_changed(2, 1, True)
    assert bench.post.posted == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "item",
    [
        None,
        [],
        ["status"],
        ["status", "1"],
        ["status", True],
        ["status-of", 1],
        ["status-of", 1, "1.0", []],
        ["status-of", 1, b"1.0", [], [], *REST],
        ["status-of", 1, "1.0", {}, [], *REST],
        ["status-of", 1, "1.0", [SHARD_ROW[:6]], [], *REST],
        ["status-of", 1, "1.0", [[*SHARD_ROW[:-1], "5"]], [], *REST],
        ["status-of", 1, "1.0", [SHARD_ROW], [GROUP_ROW[:-1]], *REST],
        ["status-of", 1, "1.0", [SHARD_ROW], [[*GROUP_ROW[:-1], None]], *REST],
        ["status-of", 1, "1.0", [SHARD_ROW], [[*GROUP_ROW[:-1], True]], *REST],
        ["status-of", 1, "1.0", [SHARD_ROW], ["text"], *REST],
    ],
)
def test_a_malformed_item_is_the_peers_error(bench: Bench, item: Any) -> None:
    slot = bench.request()
    with pytest.raises(PayloadError):
        receive(bench.gatherer, 2, 0, [item])
    bench.expire()
    assert states(slot)[2] == b"unreachable"


def test_extra_fields_of_later_versions_are_accepted(bench: Bench) -> None:
    slot = bench.request()
    answer = ["status-of", 1, "9.0", [[*SHARD_ROW, 1, 1]], [[*GROUP_ROW, 1]], *REST, "more"]
    receive(bench.gatherer, 2, 0, [["greeting", 1], answer])
    bench.answer(3)
    assert states(slot)[2] == b"up"


def test_an_answer_counts_once_and_from_a_node_that_was_asked(bench: Bench) -> None:
    bench.post.down = {(3, 0)}
    slot = bench.request()
    bench.answer(3)
    bench.answer(2, number=99)
    assert slot.waiting == 1
    bench.answer(2)
    assert states(slot) == {1: b"up", 2: b"up", 3: b"unreachable"}
    bench.answer(2)
    assert slot.waiting == 0


@pytest.mark.slow
def test_too_many_status_requests_are_refused(bench: Bench) -> None:
    slots = [bench.request() for _ in range(REQUESTS_MAX)]
    refused = bench.request()
    assert refused.replies == ["-BUSY Too many status requests in flight; retry later"]
    assert refused.waiting == 0
    bench.expire()
    assert all(slot.waiting == 0 for slot in slots)
    assert bench.request().waiting == 1


def test_a_node_alone_answers_at_once(tmp_path: Path) -> None:
    bench = Bench(tmp_path, nodes=1)
    assert states(bench.request()) == {1: b"up"}
