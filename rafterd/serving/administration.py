"""The commands with which operators inspect and change a cluster, as a shard serves them."""

from collections.abc import Callable
from typing import NamedTuple

from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafterd.cluster_map.node_requests import NodeRequests
from rafterd.cluster_map.requests import MapRequests
from rafterd.serving.backups.part_requests import PartRequests
from rafterd.serving.status.leader_moves import LeaderMoves
from rafterd.serving.status.node_status import StatusGatherer
from rafterd.serving.status.quorum_guard import QuorumGuard


class Administration(NamedTuple):
    """The methods `request_…` of `rafter_kv.server.front_end.front_end.FrontEnd`."""

    status: Callable[[ReplySlot, int], None]
    replacement: Callable[[int, int | None, bool, ReplySlot, int], None]
    node_change: Callable[[str, str, bool, ReplySlot, int], None]
    resharding: Callable[[list[bytes], ReplySlot, int], None]
    leader: Callable[[int, int, ReplySlot, int], None]
    part: Callable[[int, int, list[Result], ReplySlot, int], None]


def node_administration(
    status: StatusGatherer,
    map_requests: MapRequests,
    node_requests: NodeRequests,
    leader_moves: LeaderMoves,
    part_requests: PartRequests,
) -> Administration:
    """Return the commands of a node."""
    guard = QuorumGuard(status, map_requests, node_requests)
    return Administration(
        status.request,
        guard.replace,
        guard.change,
        map_requests.reshard,
        leader_moves.request,
        part_requests.request,
    )
