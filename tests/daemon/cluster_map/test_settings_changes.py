from unittest.mock import Mock

import msgspec
import pytest

from rafterd.cluster_map.distribution import MapDistribution
from rafterd.cluster_map.machine import apply_command
from rafterd.cluster_map.messages import MessageReader, publication_of
from rafterd.cluster_map.records import (
    MapState,
    pack_command,
    pack_image,
    unpack_command,
    unpack_image,
)
from rafterd.cluster_map.settings_changes import ChangeSettings, Settings

CHANGE = ChangeSettings(0, 7, b"users")
STATE = MapState(feature_level=2, settings=Settings(1, (7,), b"users"))


def test_a_change_applies_once_and_only_at_level_two() -> None:
    assert apply_command(MapState(feature_level=1), CHANGE) == MapState(feature_level=1)
    assert apply_command(MapState(feature_level=2), CHANGE) == STATE
    assert apply_command(STATE, CHANGE) == STATE


def test_snapshots_and_publications_have_the_settings() -> None:
    assert unpack_image(pack_image(STATE)) == STATE
    item = msgspec.msgpack.decode(msgspec.msgpack.encode(publication_of(STATE)))
    assert MessageReader().read(item) == publication_of(STATE)


def test_a_replay_brings_back_no_older_users_unless_the_newest_were_discarded() -> None:
    distribution = MapDistribution(1, 0, Mock(guests={}), Mock())
    distribution.publish(STATE, is_committed=False)
    distribution.publish(MapState(feature_level=2), is_committed=True)
    committed = Settings(1, (7,), b"older")
    distribution.publish_settings(committed)
    assert distribution.publication.settings == STATE.settings
    distribution.publish_settings(committed, is_log_end=True)
    assert distribution.publication.settings == committed


@pytest.mark.parametrize("size", [0, 100, 1024, 100_000])
@pytest.mark.parametrize(("old", "new"), [(b"", b""), (b"", b"a"), (b"a", b""), (b"ab", b"ba")])
def test_a_patch_has_the_effect_of_its_change_without_the_users(
    size: int, old: bytes, new: bytes
) -> None:
    state = MapState(feature_level=5, settings=Settings(1, (7,), b"u" * size + old))
    change = ChangeSettings(1, 8, b"u" * size + new)
    entry = pack_command(state.settings.patch(change))
    after = apply_command(state, unpack_command(entry))
    assert after == apply_command(state, change)
    assert len(entry) < 600
    assert isinstance(after, MapState)
    assert apply_command(after, unpack_command(entry)) == after
