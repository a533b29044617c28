"""The messages about the cluster's map that shards exchange on the channel CLUSTER_MAP."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from rafter_core import DecodeError
from rafter_core.features import FEATURE_LEVEL
from rafterd.cluster_map.layout import (
    Group,
    GroupReport,
    LayoutCommand,
    LayoutRecord,
    MapRecord,
    NodeId,
    Placement,
    Uint64,
)
from rafterd.cluster_map.records import (
    MapState,
    NodeRecord,
    Replacement,
    ReplacementProgress,
)
from rafterd.cluster_map.settings_changes import NO_SETTINGS, ChangeSettings, Settings
from rafterd.cluster_map.sharding import (
    NEVER_RESHARDED,
    MigrationProgress,
    OperatorCommand,
    Sharding,
)
from rafterd.multiraft.settings import GROUPS_MAX, NODES_MAX

Row = dict[bytes, int | bytes]


class Publication(MapRecord, frozen=True, tag="map"):
    """The part of the map that shards need. Shard 0 sends it to its node's other shards.

    Shard 0 also sends them to shard 0 of each node that connects. `sharding` is always committed,
    even while the rest is not.
    """

    version: Uint64
    nodes: Annotated[list[NodeRecord], Meta(max_length=NODES_MAX)]
    # msgspec copies the default.
    replacements: Annotated[list[Replacement], Meta(max_length=NODES_MAX)] = []  # noqa: RUF012
    feature_level: Annotated[int, Meta(ge=0, le=FEATURE_LEVEL)] = 0
    layout: LayoutRecord = LayoutRecord()
    sharding: Sharding = NEVER_RESHARDED
    settings: Settings = NO_SETTINGS


class ReplaceRequest(MapRecord, frozen=True, tag="replace"):
    """Ask the leader of the system group to replace a node.

    The requesting shard chooses `number`, and finds its request by it when the reply comes.
    """

    number: Uint64
    node: NodeId
    incarnation: Uint64


class ChangeRequest(MapRecord, frozen=True, tag="change"):
    """Ask the leader of the system group to change the layout of the cluster.

    A `ReplaceReply` answers it too; see `ReplaceRequest` for the number.
    """

    number: Uint64
    command: LayoutCommand


class FinalizeRequest(MapRecord, frozen=True, tag="finalize"):
    """Ask the leader of the system group to raise a held level.

    A `ReplaceReply` answers it too.
    """

    number: Uint64


class ReplaceReply(MapRecord, frozen=True, tag="replaced"):
    """Reply to a `ReplaceRequest`. `refusal` is None if the map has recorded the replacement."""

    number: Uint64
    refusal: Annotated[str, Meta(max_length=1024)] | None


class ShardingQuery(MapRecord, frozen=True, tag="query"):
    """Requests the migrations for this many even groups; with 0, the current state."""

    groups: Group = 0


class ReshardRequest(MapRecord, frozen=True, tag="reshard"):
    """RAFTER.RESHARD, for the leader of the system group.

    A `QueryReply` answers a query that succeeds, and a `ReplaceReply` everything else.
    """

    number: Uint64
    command: OperatorCommand | ShardingQuery


class QueryReply(MapRecord, frozen=True, tag="answer"):
    """Reply to a `ShardingQuery`, with the fields of each row as pairs: links carry no maps."""

    number: Uint64
    rows: list[list[tuple[bytes, int | bytes]]]
    is_one_row: bool


Request = ReplaceRequest | ChangeRequest | ReshardRequest | FinalizeRequest
Report = ReplacementProgress | GroupReport | MigrationProgress | ChangeSettings
Message = Publication | Report | Request | ReplaceReply | QueryReply


def message_from_wire(item: object) -> Message:
    """Decode an item that a shard has sent. Raises DecodeError."""
    try:
        message: Message = msgspec.convert(item, Message)
    except msgspec.ValidationError as error:
        raise DecodeError(f"not a cluster map message: {error}") from error
    return message


_COMPARED: Final = 256
"""Placements are compared in blocks of this size; one by one is as slow as decoding them."""


class MessageReader:
    """Decodes the messages for one shard, and of a map only the placements that have changed.

    There may be thousands, and the map is sent again with each change.
    """

    def __init__(self) -> None:
        # The placements of the last map, as they came and decoded.
        self._rows: list[object] = []
        self._placements: list[Placement] = []

    def read(self, item: object) -> Message:
        """Like `message_from_wire`. Raises DecodeError."""
        match item:
            case ["map", _, _, _, _, [_, _, list(rows), *_], *_] if len(rows) <= GROUPS_MAX:
                return self._read_map([*item], rows)
        return message_from_wire(item)

    def _read_map(self, item: list[Any], rows: list[object]) -> Message:
        start = end = 0
        shorter = min(len(rows), len(self._rows))
        while start + _COMPARED <= shorter and _is_same(rows, self._rows, start):
            start += _COMPARED
        while start + end + _COMPARED <= shorter and _is_same(rows, self._rows, -end - _COMPARED):
            end += _COMPARED
        item[5] = [*item[5]]
        item[5][2] = rows[start : len(rows) - end]
        message = message_from_wire(item)
        assert isinstance(message, Publication), "it has the tag of a map"
        self._placements = [
            *self._placements[:start],
            *message.layout.placements,
            *self._placements[len(self._placements) - end :],
        ]
        self._rows = rows
        return replace(message, layout=replace(message.layout, placements=self._placements))


def _is_same(rows: list[object], known: list[object], start: int) -> bool:
    """Compare some rows from `start` on, which counts from the end if it is negative."""
    end = start + _COMPARED or None
    return rows[start:end] == known[start:end]


def publication_of(state: MapState) -> Publication:
    """Return the message that publishes a map."""
    nodes, replacements = list(state.nodes.values()), list(state.replacements.values())
    return Publication(
        state.version,
        nodes,
        replacements,
        state.feature_level,
        state.layout.record(),
        state.sharding,
        state.settings,
    )
