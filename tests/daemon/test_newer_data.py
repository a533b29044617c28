"""Each reader tells data of a newer version from damage, and names both levels or formats."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import msgpack
import pytest
from xxhash import xxh3_64_digest

from rafter_core import DecodeError
from rafter_core.features import FEATURE_LEVEL
from rafter_core.newer_data import is_newer_data
from rafter_core.sessions.batch import PayloadError, unpack_payload
from rafter_storage.errors import StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafterd import GroupFailed, Node
from rafterd.cluster_map.records import (
    MapState,
    RaiseLevel,
    pack_command,
    pack_image,
    unpack_command,
    unpack_image,
)
from rafterd.shard.spare_map import load_spare
from tests.daemon.library.api.kit import configs
from tests.daemon.multiraft.machines import Counter

HIGHER = FEATURE_LEVEL + 1
LEVELS = f"needs feature level {HIGHER}: .* supports levels up to {FEATURE_LEVEL}"


@pytest.mark.parametrize("has_new_fields", [False, True])
@pytest.mark.parametrize(
    ("read", "data"),
    [
        (unpack_payload, msgpack.packb([1, [], 0, [], HIGHER])),
        (unpack_command, pack_command(RaiseLevel(HIGHER))),
        (unpack_image, pack_image(MapState(feature_level=HIGHER))),
    ],
    ids=["entry", "command", "image"],
)
def test_a_higher_level_is_named_whatever_else_has_changed(
    read: Callable[[bytes], object], data: bytes, has_new_fields: bool
) -> None:
    if has_new_fields:
        data = msgpack.packb(msgpack.unpackb(data) + ["new"] * 9)
    with pytest.raises((PayloadError, DecodeError), match=LEVELS) as caught:
        read(data)
    assert is_newer_data(caught.value)


@pytest.mark.parametrize("read", [unpack_payload, unpack_command, unpack_image])
@pytest.mark.parametrize("data", [b"\xc1", msgpack.packb([1, ["level", 0]]), msgpack.packb([])])
def test_malformed_data_is_not_taken_for_newer(
    read: Callable[[bytes], object], data: bytes
) -> None:
    with pytest.raises((PayloadError, DecodeError)) as caught:
        read(data)
    assert not is_newer_data(caught.value)


def test_a_spare_map_of_a_higher_level_is_not_taken_for_damaged(tmp_path: Path) -> None:
    body = msgpack.packb(["map", 1, [], [], HIGHER])
    (tmp_path / "map").write_bytes(xxh3_64_digest(body) + body)
    with pytest.raises(DecodeError, match=LEVELS) as caught:
        load_spare(tmp_path, REAL_FILE_SYSTEM)
    assert is_newer_data(caught.value)


@pytest.mark.slow
@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("constant", "refusal"),
    [
        ("rafterd.library.api.session_machine.FORMAT_VERSION", GroupFailed),
        ("rafter_storage.snapshot_manifest.MANIFEST_FORMAT", StorageError),
    ],
)
def test_a_library_node_names_both_formats_and_keeps_the_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, constant: str, refusal: type[Exception]
) -> None:
    config = configs(tmp_path, 1)[1]

    async def add_one() -> object:
        async with Node(config) as node:
            group = await node.open_group(1, Counter)
            total = await group.propose(b"1")
            await group.snapshot()
            return total

    with monkeypatch.context() as newer:
        newer.setattr(constant, 9)
        assert asyncio.run(add_one()) == 1
    with pytest.raises(refusal, match=r"has format 9, this .* reads (format )?1"):
        asyncio.run(add_one())
    monkeypatch.setattr(constant, 9)
    assert asyncio.run(add_one()) == 2
