"""The messages about the map, and their encoding."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_core import DecodeError
from rafter_core.features import FEATURE_LEVEL
from rafter_transport.payload import pack_item, unpack
from rafterd.cluster_map.layout import LayoutRecord, NodePlan, Placement
from rafterd.cluster_map.messages import (
    Message,
    MessageReader,
    Publication,
    ReplaceReply,
    ReplaceRequest,
    message_from_wire,
    publication_of,
)
from rafterd.cluster_map.records import MapState, Phase, Replacement, ReplacementProgress
from tests.daemon.cluster_map.strategies import RECORD, group_lists, node_ids, records, words

replacements = st.builds(
    Replacement, node_ids, words, st.sampled_from(Phase), group_lists, st.integers(0, 9)
)
messages = (
    st.builds(ReplacementProgress, node_ids, words, st.sampled_from(Phase), group_lists)
    | st.builds(ReplaceRequest, words, node_ids, words)
    | st.builds(ReplaceReply, words, st.none() | st.text(max_size=20))
)


publications = st.builds(
    Publication,
    words,
    st.lists(records, max_size=3),
    st.lists(replacements, max_size=2),
    st.integers(0, FEATURE_LEVEL),
)


@pytest.mark.slow
@given(messages)
def test_a_message_is_the_same_after_encoding_and_decoding(message: Message) -> None:
    assert message_from_wire(unpack(pack_item(message))) == message


@pytest.mark.slow
@given(publications)
def test_a_publication_is_the_same_after_encoding_and_decoding(publication: Publication) -> None:
    assert message_from_wire(unpack(pack_item(publication))) == publication


@pytest.mark.slow
@given(
    st.lists(st.dictionaries(st.integers(1, 12), st.sampled_from([[1], [2, 3]])), max_size=6),
    st.integers(1, 4),
)
def test_decoding_a_map_does_not_depend_on_earlier_maps(
    maps: list[dict[int, list[int]]], compared: int
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("rafterd.cluster_map.messages._COMPARED", compared)
        reader = MessageReader()
        for version, places in enumerate(maps):
            placements = [Placement(group, 5, nodes) for group, nodes in sorted(places.items())]
            layout = LayoutRecord(1, 0, placements, [NodePlan(2, "a")])
            publication = Publication(version, [], [], 1, layout)
            assert reader.read(unpack(pack_item(publication))) == publication


def test_a_reader_refuses_an_invalid_placement_and_stays_usable() -> None:
    reader = MessageReader()
    for rows in ([[1, 5, [1]]], [[1, 5, [1]], "x"], [[1, 5, [1], [], 7]], [[1, 5, [2]]]):
        item = ["map", 1, [], [], 1, [1, 0, rows]]
        if len(rows) == 1 and len(rows[0]) == 3:
            assert reader.read(item) == message_from_wire(item)
        else:
            with pytest.raises(DecodeError):
                reader.read(item)


def test_a_publication_is_read_without_trailing_defaults() -> None:
    """So 0.9.0 sends it, and stores it as the spare map."""
    assert MessageReader().read(["map", 3, [], []]) == Publication(3, [])
    assert MessageReader().read(["map", 3, [], [], 1]) == Publication(3, [], [], 1)


def test_a_layout_is_sent_before_its_level_is_known_to_be_committed() -> None:
    publication = Publication(3, [], layout=LayoutRecord(3, 4))
    assert MessageReader().read(unpack(pack_item(publication))) == publication


@pytest.mark.parametrize(
    "item",
    [
        5, [], ["map"], ["map", 1], ["map", -1, []], ["map", 1.0, []], ["map", True, []],
        ["map", 1, [[1]]], ["map", 1, [], [], -1], ["map", 1, [], [], 1, 2], ["other", 1], [1, []],
        ["replace", 1, 0, 5], ["replaced", 1, 5], ["replaced", 1, "x" * 1025],
        ["progress", 1, 5, 1, ["x"]],
    ],
)  # fmt: skip
def test_malformed_messages_are_refused(item: object) -> None:
    assert isinstance(message_from_wire(["map", 1, [RECORD]]), Publication)
    with pytest.raises(DecodeError, match="not a cluster map message"):
        message_from_wire(item)


def test_a_publication_has_the_nodes_and_the_replacements() -> None:
    publication = message_from_wire(["map", 1, [RECORD], [[2, 5, 1, [0], 0]]])
    assert isinstance(publication, Publication)
    (record,) = publication.nodes
    (item,) = publication.replacements
    assert item == Replacement(2, 5, Phase.LEAVING, [0])
    assert publication_of(MapState(1, {1: record}, {}, {2: item})) == publication
    raised = publication_of(MapState(1, {1: record}, {}, {2: item}, 1))
    assert raised == Publication(1, [record], [item], 1)
