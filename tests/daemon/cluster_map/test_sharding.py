"""The stored and sent forms of the slot table and its migrations."""

import msgspec
import pytest

from rafterd.cluster_map.layout import LabelNode
from rafterd.cluster_map.messages import MessageReader, publication_of
from rafterd.cluster_map.records import MapState, pack_image, unpack_image
from rafterd.cluster_map.sharding import MoveSlots, SetAutomatic
from tests.daemon.cluster_map.kit import after, founded, migrating


@pytest.mark.parametrize(
    "state",
    [after(founded(), SetAutomatic()), migrating(), migrating(MoveSlots(2, [(0, 9)]))],
)
def test_sharding_survives_snapshots_and_publications(state: MapState) -> None:
    assert unpack_image(pack_image(state)) == state
    item = msgspec.msgpack.decode(msgspec.msgpack.encode(publication_of(state)))
    assert MessageReader().read(item) == publication_of(state)


def test_a_map_that_was_never_resharded_has_the_fields_of_level_1() -> None:
    state = after(founded(level=1), LabelNode(1, "a"))
    assert len(msgspec.msgpack.decode(pack_image(state))) == 8
