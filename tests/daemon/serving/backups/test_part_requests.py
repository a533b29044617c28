"""Requests for parts, between two nodes whose links the test carries."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from rafter_transport.payload import Channel, PayloadError, pack_item, unpack
from rafterd.rpc import REQUESTS_MAX
from rafterd.serving.backups.part_requests import WAIT_SECONDS, PartRequests
from tests.daemon.admin_kit import receive
from tests.daemon.fakes import FakeConnection
from tests.daemon.serving.kit import Shard


class Nodes:
    """Nodes 1 and 2 with one shard each; node 2 keeps an image of group 1."""

    def __init__(self, directory: Path) -> None:
        self.mail: deque[tuple[int, int, Any]] = deque()
        self.timers: list[Callable[[], None]] = []
        self.is_linked = True
        self.shards = {node: Shard(directory) for node in (1, 2)}
        self.shards[2].keep()
        self.requests = {node: self._make(node) for node in (1, 2)}

    def _make(self, own: int) -> PartRequests:
        nodes = self

        class Links:
            def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
                assert (shard, channel) == (0, Channel.ADMIN)
                if nodes.is_linked:
                    nodes.mail.append((own, node, unpack(pack_item(item))))
                return nodes.is_linked

            def pending_bytes(self, node: int, shard: int) -> int:
                return 0

        def call_later(seconds: float, action: Callable[..., None], *arguments: Any) -> None:
            assert seconds == WAIT_SECONDS
            self.timers.append(lambda: action(*arguments))

        return PartRequests(
            place=(own, 0),
            readers={"image": self.shards[own].images.answer},
            links=Links(),
            shard_counts=self,
            call_later=call_later,
            schedule=lambda: None,
        )

    def shard_count(self, node: int) -> int | None:
        return 1 if node in self.shards else None

    def ask(self, node: int, offset: int = 0) -> list[Any]:
        """Ask at node 1 for what a node keeps; return what is filled with the reply."""
        slot = FakeConnection().slot()
        self.requests[1].request(1, node, ["image", b"name", offset], slot, 0)
        return slot.replies

    def carry(self, replies: list[Any]) -> Any:
        def is_answered() -> bool:
            while self.mail:
                sender, to, item = self.mail.popleft()
                receive(self.requests[to], sender, 0, [item])
            return replies[0] is not None

        self.shards[2].wait(is_answered)
        return replies[0]


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    made = Nodes(tmp_path)
    yield made
    for shard in made.shards.values():
        shard.images.close()


def test_any_node_relays_the_data_of_another(nodes: Nodes) -> None:
    nodes.shards[2].wait(lambda: not nodes.shards[2].lent)
    data, size_bytes, is_complete, _ = nodes.carry(nodes.ask(2))
    assert data == nodes.shards[2].read(0)[0]
    assert size_bytes > len(data) > 0
    assert is_complete == 1
    assert str(nodes.carry(nodes.ask(1))).startswith("-NOIMAGE "), "this node has none"


def test_unreachable_or_unanswered_requests_can_be_retried(nodes: Nodes) -> None:
    assert nodes.ask(3) == ["-TRYAGAIN node 3 has not been heard of"]
    nodes.is_linked = False
    assert nodes.ask(2) == ["-TRYAGAIN there is no link to node 2 yet"]
    nodes.is_linked = True
    waiting = [nodes.ask(2) for _ in range(REQUESTS_MAX)]
    assert nodes.ask(2) == ["-TRYAGAIN too many snapshot and log chunks are being read"]
    nodes.timers[0]()
    assert waiting[0] == ["-TRYAGAIN node 2 did not answer in time"]
    assert nodes.ask(2) == [None], "there is room again"


def test_malformed_items_are_refused_and_others_left_alone(nodes: Nodes) -> None:
    receive(nodes.requests[1], 2, 0, [["status", 1]])
    for item in (
        ["part-asks", 1, 2],
        ["part-says", 1, 5],
        ["part-asks", 1, 1, [5]],
        ["part-asks", 1, 1, ["image", "name", 0]],
    ):
        with pytest.raises(PayloadError):
            receive(nodes.requests[1], 2, 0, [item])
