"""The cluster's map: records of nodes, groups and replacements, and commands that change them.

The same encoding serves the log of the system group and its snapshots: msgpack arrays after a
format number. Decoding refuses an array that does not match its type.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from enum import IntEnum
from typing import Annotated, Literal, NamedTuple

import msgspec
from msgspec import Meta

from rafter_core import DecodeError
from rafter_core.features import FEATURE_LEVEL
from rafter_core.newer_data import level_too_high, mark_newer
from rafter_kv.slots import slot_ranges
from rafter_transport.handshake import Hello
from rafter_transport.registry import NodeInfo
from rafterd.cluster_map.layout import (
    AS_FOUNDED,
    Group,
    Layout,
    LayoutCommand,
    LayoutRecord,
    MapRecord,
    NodeId,
    Uint64,
)
from rafterd.cluster_map.settings_changes import (
    NO_SETTINGS,
    ChangeSettings,
    PatchSettings,
    Settings,
)
from rafterd.cluster_map.sharding import NEVER_RESHARDED, Sharding, ShardingCommand, Slot
from rafterd.config.schema import Config
from rafterd.multiraft.settings import GROUPS_MAX, NODES_MAX

FORMAT: Literal[1] = 1
SNAPSHOT_NAME: Literal["rafter-map"] = "rafter-map"

Port = Annotated[int, Meta(ge=0, le=65535)]
Host = Annotated[str, Meta(max_length=255)]
RaisedLevel = Annotated[int, Meta(ge=1, le=FEATURE_LEVEL)]
"""Raises the feature level. This version cannot apply the commands of an unknown level."""


class NodeRecord(MapRecord, frozen=True):
    """One node of the cluster.

    `incarnation` is 0 until the node has connected: the map then has only its configured address.
    Other nodes dial shard 0 at `host` and `base_port`. Clients connect to `client_host` and
    `client_port`.
    """

    node: NodeId
    incarnation: Uint64
    host: Host
    base_port: Port
    shards: Annotated[int, Meta(ge=0, le=1024)] = 0
    client_host: Host = ""
    client_port: Port = 0

    def info(self) -> NodeInfo:
        """Convert this record for the transport's registry."""
        return NodeInfo(
            self.node,
            self.host,
            self.base_port,
            self.shards or None,
            self.incarnation or None,
            self.client_host or None,
            self.client_port or None,
        )


class GroupRecord(MapRecord, frozen=True):
    """One data group at bootstrap: its slots and its members, preferred leader first.

    Both ends of the range are included. It is empty for a group that was created later.
    """

    group: Group
    first_slot: Slot
    last_slot: Slot
    members: Annotated[list[NodeId], Meta(max_length=NODES_MAX)]


class CreateMap(MapRecord, frozen=True, tag="found"):
    """Create the map from the configuration of the first leader."""

    nodes: Annotated[list[NodeRecord], Meta(max_length=NODES_MAX)]
    groups: Annotated[list[GroupRecord], Meta(max_length=GROUPS_MAX)]


class UpdateNode(MapRecord, frozen=True, tag="announce"):
    """Store the incarnation and the addresses that a node announced in its hello."""

    record: NodeRecord


class ReplaceNode(MapRecord, frozen=True, tag="replace"):
    """Retire an incarnation of a node, so that a new one can replace it."""

    node: NodeId
    incarnation: Uint64


class RaiseLevel(MapRecord, frozen=True, tag="level"):
    """Raise the cluster's feature level to one that all nodes support."""

    level: RaisedLevel


class Phase(IntEnum):
    """The phase of a node's replacement. The numbers are on disk.

    LEAVING: the leaders remove the node from its groups, and no new incarnation may join yet.
    JOINING: the old incarnation has left all groups. The new incarnation may connect, and the
    leaders add it to the same groups, with the same role.
    """

    LEAVING = 1
    JOINING = 2


class Replacement(MapRecord, frozen=True):
    """A replacement that is in progress.

    `incarnation` is the old incarnation, which the cluster gives up. `pending` are the groups that
    have not completed the phase, in ascending order. `admissions` counts the new incarnations that
    were allowed to join since the replacement began.
    """

    node: NodeId
    incarnation: Uint64
    phase: Phase
    pending: Annotated[list[Group], Meta(max_length=GROUPS_MAX + 1)]
    admissions: Annotated[int, Meta(ge=0)] = 0


class ReplacementProgress(MapRecord, frozen=True, tag="progress"):
    """Report that `groups` have completed a phase of a replacement: their leaders applied it."""

    node: NodeId
    incarnation: Uint64
    phase: Phase
    groups: Annotated[list[Group], Meta(max_length=GROUPS_MAX + 1)]


Command = (
    CreateMap
    | UpdateNode
    | ReplaceNode
    | ReplacementProgress
    | RaiseLevel
    | LayoutCommand
    | ShardingCommand
    | ChangeSettings
    | PatchSettings
)


class MapState(NamedTuple):
    """The cluster's map at one version. Immutable: each command makes a new state.

    `version` counts the changes. The mappings are sorted by id. `feature_level` says which commands
    the entries of all groups may have (`rafter_core.features`); it only grows.
    """

    version: int = 0
    nodes: Mapping[int, NodeRecord] = {}
    groups: Mapping[int, GroupRecord] = {}
    replacements: Mapping[int, Replacement] = {}
    feature_level: int = 0
    layout: Layout = AS_FOUNDED
    sharding: Sharding = NEVER_RESHARDED
    settings: Settings = NO_SETTINGS


class _Image(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """The encoded form of a snapshot of the map.

    Trailing fields that have their default are left out. Replicas compare its checksum.
    """

    name: Literal["rafter-map"]
    format: Literal[1]
    version: Uint64
    nodes: list[NodeRecord]
    groups: list[GroupRecord]
    replacements: list[Replacement]
    feature_level: RaisedLevel = 0
    layout: LayoutRecord = LayoutRecord()
    sharding: Sharding = NEVER_RESHARDED
    settings: Settings = NO_SETTINGS


_encode = msgspec.msgpack.Encoder().encode
_command_decoder = msgspec.msgpack.Decoder(tuple[Literal[1], Command])
_image_decoder = msgspec.msgpack.Decoder(_Image)
_MALFORMED = (msgspec.MsgspecError, RecursionError, TypeError, UnicodeError)
"""Older versions of msgspec raise the last two for an unhashable key and for invalid text."""


def refuse_higher_level(data: bytes, failure: str) -> None:
    """Raise DecodeError if a command, snapshot or `Publication` names an unknown feature level.

    Only the level is read, as a newer version may have changed the other fields. `failure` begins
    the text of the error.
    """
    with contextlib.suppress(*_MALFORMED):
        match msgspec.msgpack.decode(data):
            case (
                [_, ["level", int(level), *_], *_]
                | ["rafter-map", _, _, _, _, _, int(level), *_]
                | ["map", _, _, _, int(level), *_]
            ) if level > FEATURE_LEVEL:
                raise mark_newer(DecodeError(f"{failure}: {level_too_high('it', level)}"))


def pack_command(command: Command) -> bytes:
    """Encode a command as the payload of a log entry."""
    return _encode((FORMAT, command))


def unpack_command(payload: bytes) -> Command:
    """Decode the payload of a log entry.

    Raises DecodeError if the payload is damaged, or was written by a later version.
    """
    try:
        return _command_decoder.decode(payload)[1]
    except _MALFORMED as error:
        failure = "a command for the cluster's map cannot be read"
        refuse_higher_level(payload, failure)
        raise DecodeError(f"{failure}: {error}") from error


def pack_image(state: MapState) -> bytes:
    """Encode a map as a snapshot. Equal maps have equal snapshots."""
    later: list[object] = [state.feature_level] if state.feature_level else []
    if state.layout != AS_FOUNDED or state.sharding.version or state.settings.version:
        assert later, "the layout does not change at level 0"
        later.append(state.layout.record())
    if state.sharding.version or state.settings.version:
        later.append(state.sharding)
    if state.settings.version:
        later.append(state.settings)
    image = (
        SNAPSHOT_NAME,
        FORMAT,
        state.version,
        list(state.nodes.values()),
        list(state.groups.values()),
        list(state.replacements.values()),
        *later,
    )
    return _encode(image)


def unpack_image(data: bytes) -> MapState:
    """Decode the map from a snapshot. Raises DecodeError."""
    try:
        image = _image_decoder.decode(data)
    except _MALFORMED as error:
        failure = "a snapshot of the cluster's map cannot be read"
        refuse_higher_level(data, failure)
        raise DecodeError(f"{failure}: {error}") from error
    nodes = {record.node: record for record in image.nodes}
    groups = {record.group: record for record in image.groups}
    replacements = {item.node: item for item in image.replacements}
    return MapState(
        image.version,
        nodes,
        groups,
        replacements,
        image.feature_level,
        image.layout.layout(),
        image.sharding,
        image.settings,
    )


def create_map_command(config: Config) -> CreateMap:
    """Return the command that creates the map of a configuration."""
    nodes = [
        NodeRecord(node, 0, address.host, address.port) for node, address in config.nodes.items()
    ]
    groups = [
        GroupRecord(group, first, last, list(config.members(group)))
        for group, first, last in slot_ranges(config.cluster.groups)
    ]
    return CreateMap(nodes, groups)


def record_from_hello(hello: Hello, known: NodeRecord) -> NodeRecord:
    """Build a node's record from its hello. `known` supplies a missing address."""
    has_address = hello.peer_port != 0
    return NodeRecord(
        hello.node_id,
        hello.incarnation,
        hello.peer_host if has_address else known.host,
        hello.peer_port if has_address else known.base_port,
        hello.shards,
        hello.client_host,
        hello.client_port,
    )
