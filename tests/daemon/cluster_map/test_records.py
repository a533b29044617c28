"""The records of the cluster's map, and their encoding."""

from __future__ import annotations

from typing import Any

import msgpack
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from rafter_core import DecodeError
from rafter_core.features import FEATURE_LEVEL
from rafter_transport import NodeInfo
from rafterd.cluster_map.layout import AS_FOUNDED, Layout, NodePlan, Placement, Stage
from rafterd.cluster_map.records import (
    Command,
    CreateMap,
    GroupRecord,
    MapState,
    NodeRecord,
    Phase,
    RaiseLevel,
    Replacement,
    ReplacementProgress,
    ReplaceNode,
    UpdateNode,
    create_map_command,
    pack_command,
    pack_image,
    record_from_hello,
    unpack_command,
    unpack_image,
)
from rafterd.cluster_map.settings_changes import NO_SETTINGS
from rafterd.cluster_map.sharding import Sharding
from rafterd.config.loading import load_config
from tests.daemon.cluster_map.strategies import (
    RECORD,
    group_lists,
    node_ids,
    records,
    words,
)
from tests.transport.support import make_hello

THREE = "1@127.0.0.1:17379,2@127.0.0.1:17479,3@127.0.0.1:17579"
groups = st.builds(
    GroupRecord,
    group=st.integers(1, 16383),
    first_slot=st.integers(0, 16383),
    last_slot=st.integers(0, 16383),
    members=st.lists(st.integers(1, 65535), max_size=5),
)
commands = (
    st.builds(UpdateNode, records)
    | st.builds(CreateMap, st.lists(records, max_size=4), st.lists(groups, max_size=4))
    | st.builds(ReplaceNode, node_ids, words)
    | st.builds(ReplacementProgress, node_ids, words, st.sampled_from(Phase), group_lists)
    | st.builds(RaiseLevel, st.integers(1, FEATURE_LEVEL))
)
LAYOUT = Layout(
    replication=3,
    last_node=5,
    placements={7: Placement(7, 9, [9 << 16 | 5, 2], [3], is_settled=False)},
    plans={2: NodePlan(2, "cellar", Stage.DRAINING)},
)
states = st.builds(
    MapState,
    version=st.integers(0, 1 << 60),
    settings=st.just(NO_SETTINGS),
    nodes=st.dictionaries(st.integers(1, 9), records).map(
        lambda found: {node: replaced(record, node) for node, record in sorted(found.items())}
    ),
    groups=st.lists(groups, max_size=4).map(
        lambda found: {record.group: record for record in found}
    ),
    replacements=st.lists(
        st.builds(
            Replacement, node_ids, words, st.sampled_from(Phase), group_lists, st.integers(0, 9)
        ),
        max_size=3,
    ).map(lambda found: {item.node: item for item in found}),
    feature_level=st.integers(1, FEATURE_LEVEL),
    layout=st.sampled_from((AS_FOUNDED, LAYOUT)),
    sharding=st.sampled_from((Sharding(), Sharding(9, created=[[2, 1]]))),
)


def replaced(record: NodeRecord, node: int) -> NodeRecord:
    return NodeRecord(
        node, record.incarnation, record.host, record.base_port, record.shards,
        record.client_host, record.client_port,
    )  # fmt: skip


@pytest.mark.slow
@given(commands)
def test_a_command_is_the_same_after_encoding_and_decoding(command: Command) -> None:
    assert unpack_command(pack_command(command)) == command


@pytest.mark.slow
@given(states)
def test_a_map_is_the_same_after_encoding_and_decoding(state: MapState) -> None:
    assert unpack_image(pack_image(state)) == state
    oldest = state._replace(feature_level=0, layout=AS_FOUNDED, sharding=Sharding())
    assert unpack_image(pack_image(oldest)) == oldest


@pytest.mark.slow
@given(st.binary(max_size=60))
@example(b"\xa1\x80")
@example(b"\x81\x90\x01")
@example(b"\x91" * 100_000 + b"\x01")
def test_random_bytes_are_refused_as_command_and_as_snapshot(data: bytes) -> None:
    for decode in (unpack_command, unpack_image):
        with pytest.raises(DecodeError):
            decode(data)


@pytest.mark.slow
@pytest.mark.parametrize(
    "item",
    [
        [2, ["announce", RECORD]],
        [1, ["something later", RECORD]],
        [1, ["announce", [*RECORD, "more"]]],
        [1, ["announce", RECORD, 1]],
        [1, ["announce", [0, *RECORD[1:]]]],
        [1, ["announce", [1, -1, *RECORD[2:]]]],
        [1, ["announce", [1, 5, b"host", *RECORD[3:]]]],
        [1, ["announce", [1, 5, "h" * 256, *RECORD[3:]]]],
        [1, ["announce", [1, 5, "host", 65536]]],
        [1, ["found", [RECORD]]],
        [1, ["found", [RECORD], [[1, 0, 16384, [1]]]]],
        [1, ["replace", 0, 5]],
        [1, ["progress", 1, 5, 3, [1]]],
        [1, ["progress", 1, 5, 1, [16384]]],
        [1, ["level", 0]],
        [1, ["level", FEATURE_LEVEL + 1]],
        ["announce", RECORD],
    ],
)
def test_a_command_of_another_shape_is_refused(item: Any) -> None:
    assert unpack_command(msgpack.packb([1, ["announce", RECORD]])).record.node == 1  # type: ignore[union-attr]
    with pytest.raises(DecodeError, match="a command for the cluster's map cannot be read"):
        unpack_command(msgpack.packb(item))


def test_the_image_of_a_map_at_level_0_is_that_of_old_versions() -> None:
    state = MapState(3, {1: NodeRecord(*RECORD)}, {1: GroupRecord(1, 0, 16383, [1])})
    old_image = ["rafter-map", 1, 3, [RECORD], [[1, 0, 16383, [1]]], []]
    assert pack_image(state) == msgpack.packb(old_image)
    assert unpack_image(msgpack.packb(old_image)) == state
    assert pack_image(state._replace(feature_level=1)) == msgpack.packb([*old_image, 1])


@pytest.mark.parametrize("level", [0, FEATURE_LEVEL + 1, "1"])
def test_the_image_of_a_map_at_a_level_of_later_versions_is_refused(level: object) -> None:
    with pytest.raises(DecodeError, match="a snapshot of the cluster's map cannot be read"):
        unpack_image(msgpack.packb(["rafter-map", 1, 3, [RECORD], [], [], level]))


def test_the_map_is_created_from_the_configuration() -> None:
    overrides = {"cluster.initial": THREE, "cluster.groups": "3", "cluster.replication": "2"}
    found = create_map_command(load_config(overrides=overrides).config)
    assert found.nodes == [
        NodeRecord(1, 0, "127.0.0.1", 17379),
        NodeRecord(2, 0, "127.0.0.1", 17479),
        NodeRecord(3, 0, "127.0.0.1", 17579),
    ]
    assert found.groups == [
        GroupRecord(1, 0, 5460, [2, 3]),
        GroupRecord(2, 5461, 10921, [3, 1]),
        GroupRecord(3, 10922, 16383, [1, 2]),
    ]


def test_unknown_facts_of_a_node_are_none_in_the_registry() -> None:
    assert NodeRecord(1, 0, "host", 5).info() == NodeInfo(1, "host", 5)
    assert NodeRecord(1, 7, "host", 5, 2, "c", 6).info() == NodeInfo(1, "host", 5, 2, 7, "c", 6)


def test_a_record_takes_the_hello_and_keeps_an_address_that_the_hello_lacks() -> None:
    known = NodeRecord(2, 0, "seed", 17379)
    older = record_from_hello(make_hello(2, shards=3), known)
    assert older == NodeRecord(2, 102, "seed", 17379, 3, "127.0.0.1", 7379)
    hello = make_hello(2, peer_host="moved", peer_port=9)
    assert record_from_hello(hello, older) == NodeRecord(2, 102, "moved", 9, 1, "127.0.0.1", 7379)
