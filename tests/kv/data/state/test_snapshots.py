"""Snapshots load whole or are refused, and old formats stay readable."""

from typing import Any

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from xxhash import xxh3_64_intdigest

from rafter_core.sessions.served_machine import SnapshotError
from rafter_core.sessions.session import Sessions
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state import giving_way
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.image_frames import CHUNK_BYTES, FrameKind
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.snapshots import ImageReader, PreparedSnapshot, read_frames, write_image
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.long_string import LongString
from rafter_kv.data.values.packed_collection import PackedCollection, type_of
from tests.kv.data.state.kit import keys_of, stored_values
from tests.kv.server.script_effects.kit import State

# Written by format version 1; it must stay readable for good.
FIXTURE_VERSION_1 = (
    "0e000000000000002f23c370790ff0f29400a97261667465722d6b76016313000000000000002c06351c086e"
    "f8d196010401014d9194a32b4f4bc005c4036f6c6408000000000000003cffbb53b20977b796010902024e91"
    "901200000000000000faecd75908949ac0920293c4056b65793a32c40576616c7565c0120000000000000095"
    "e2673a52e8d799920293c4056b65793a30c40576616c7565c0140000000000000002d9ce3d95dcdd68920293"
    "c4056b65793a31c40576616c7565cd1388050000000000000012ca1e861a44b8d89403020301"
)

HEADER = [FrameKind.HEADER, "rafter-kv", 1, 99]
END = [FrameKind.END, 0, 0, 0]


def state() -> tuple[KeySpace, Sessions]:
    keyspace, sessions = Databases().first, Sessions()
    for number in range(3):
        keyspace.put(b"key:%d" % number, b"value")
    keyspace.set_deadline(b"key:1", 5000)
    for identity in (9, 4):
        _, session = sessions.admit(identity, 1, 1, 77)
        assert session is not None
        session.record(1, ["+OK", None, 5, b"old"])
    _, session = sessions.admit(9, 2, 2, 78)
    assert session is not None
    session.record(2, [])
    return keyspace, sessions


def image(keyspace: KeySpace, sessions: Sessions) -> bytes:
    prepared = PreparedSnapshot(databases_of(keyspace), sessions, 99)
    try:
        return b"".join(write_image(prepared))
    finally:
        prepared.close()


def databases_of(keyspace: KeySpace) -> Databases:
    assert isinstance(keyspace.databases, Databases)
    return keyspace.databases


def frames(*bodies: object) -> bytes:
    packed = [msgpack.packb(body) for body in bodies]
    return b"".join(
        len(body).to_bytes(8, "little")
        + xxh3_64_intdigest(body, seed=number).to_bytes(8, "little")
        + body
        for number, body in enumerate(packed)
    )


def assert_is_the_state(reader: ImageReader) -> None:
    assert reader.timestamp_ms == 99
    assert sorted(keys_of(reader.databases.first, 0)) == [b"key:0", b"key:1", b"key:2"]
    assert reader.databases.first.get(b"key:0", 0) == b"value"
    assert reader.databases.first.deadline_ms(b"key:1") == 5000
    assert reader.databases.first.expires_count == 1
    four, nine = (session for _, session in reader.sessions.items())
    assert [identity for identity, _ in reader.sessions.items()] == [4, 9]
    assert four.results == {1: ["+OK", None, 5, b"old"]}
    assert four.result_bytes == 3
    assert (nine.last_sequence, nine.acknowledged_below, nine.last_timestamp_ms) == (2, 2, 78)


@pytest.mark.parametrize("size", [1, 7, 1 << 20])
def test_an_image_can_be_read_in_pieces_of_any_size(size: int) -> None:
    whole = image(*state())
    reader = ImageReader()
    reader.read(whole[start : start + size] for start in range(0, len(whole), size))
    assert_is_the_state(reader)


def test_an_image_of_format_1_is_still_readable() -> None:
    reader = ImageReader()
    reader.read([bytes.fromhex(FIXTURE_VERSION_1)])
    assert_is_the_state(reader)


def test_chunks_are_bounded_even_for_large_values() -> None:
    keyspace = Databases().first
    keyspace.put(b"large", b"x" * (3 * CHUNK_BYTES))
    for number in range(50):
        keyspace.put(b"%d" % number, b"y" * 20_000)
    prepared = PreparedSnapshot(databases_of(keyspace), Sessions(), 0)
    chunks = list(write_image(prepared))
    assert max(map(len, chunks)) <= CHUNK_BYTES
    reader = ImageReader()
    reader.read(chunks)
    assert reader.databases.first.key_count == 51


@pytest.mark.parametrize("deadline_ms", [None, 5000])
@pytest.mark.parametrize("size", [CHUNK_BYTES + 1, 3 * CHUNK_BYTES, 3 * CHUNK_BYTES + 7])
def test_a_large_value_has_a_frame_like_any_other(size: int, deadline_ms: int | None) -> None:
    value = bytes(range(251)) * (size // 251) + bytes(size % 251)
    keyspace = Databases().first
    keyspace.put(b"large", value)
    if deadline_ms is not None:
        keyspace.set_deadline(b"large", deadline_ms)
    expected = frames(
        [FrameKind.HEADER, "rafter-kv", 5, 99],
        [FrameKind.KEYS, [b"large", value, deadline_ms]],
        [FrameKind.END, 0, 1, 0 if deadline_ms is None else 1],
    )
    assert image(keyspace, Sessions()) == expected


@pytest.mark.slow
@pytest.mark.parametrize("piece_bytes", [1000, CHUNK_BYTES - 1, CHUNK_BYTES, 1 << 30])
@pytest.mark.parametrize(
    "items",
    [
        [b"k", b"v" * (2 * CHUNK_BYTES), None],
        [b"k", b"v" * (2 * CHUNK_BYTES), 5000],
        [b"a", b"b", None, b"k", b"v" * (2 * CHUNK_BYTES), 5000],
        [b"k" * (2 * CHUNK_BYTES), b"v" * (2 * CHUNK_BYTES), None],
        [b"k" * (2 * CHUNK_BYTES), b"v", None],
        [b"k", b"v" * (2 * CHUNK_BYTES), None, b"c", b"d", None],
    ],
)
def test_a_large_frame_is_read_whatever_is_in_it(items: list[Any], piece_bytes: int) -> None:
    keys = items[::3]
    expires = sum(deadline is not None for deadline in items[2::3])
    whole = frames(HEADER, [FrameKind.KEYS, items], [FrameKind.END, 0, len(keys), expires])
    reader = ImageReader()
    reader.read(whole[start : start + piece_bytes] for start in range(0, len(whole), piece_bytes))
    for key, value, deadline_ms in zip(keys, items[1::3], items[2::3], strict=True):
        assert reader.databases.first.get(key, 0) == value
        assert reader.databases.first.deadline_ms(key) == deadline_ms


LARGE = b"\x92\x02\x93" + msgpack.packb(b"k") + b"\xc6"


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (LARGE + b"\xff" * 4 + bytes(2 * CHUNK_BYTES), "malformed"),
        (LARGE + (2 * CHUNK_BYTES).to_bytes(4) + bytes(2 * CHUNK_BYTES), "malformed"),
        (LARGE + (2 * CHUNK_BYTES).to_bytes(4) + bytes(2 * CHUNK_BYTES) + b"\xc0\xc0", "malformed"),
        (b"\x92\x02\x93\x01\xc6" + (1 << 19).to_bytes(4) + bytes(1 << 19) + b"\xc0", "are bytes"),
        (b"\x92\x02\x93" + b"\xc5\xff\xff" + b"k" * (2 * CHUNK_BYTES), "malformed"),
        (b"\x05" * (2 * CHUNK_BYTES + 1), "malformed"),
    ],
)
def test_a_malformed_large_frame_is_refused(body: bytes, message: str) -> None:
    first = frames(HEADER)
    checksum = xxh3_64_intdigest(body, seed=1).to_bytes(8, "little")
    frame = len(body).to_bytes(8, "little") + checksum + body
    with pytest.raises(SnapshotError, match=message):
        ImageReader().read([first, frame])


@pytest.mark.slow
@settings(max_examples=200)
@given(st.data())
def test_a_damaged_image_is_refused(data: st.DataObject) -> None:
    whole = image(*state())
    at = data.draw(st.integers(0, len(whole) - 1))
    damage = data.draw(st.sampled_from(["flip", "cut", "drop", "repeat"]))
    if damage == "flip":
        damaged = (
            whole[:at] + bytes([whole[at] ^ 1 << data.draw(st.integers(0, 7))]) + whole[at + 1 :]
        )
    elif damage == "cut":
        damaged = whole[:at]
    elif damage == "drop":
        damaged = whole[:at] + whole[at + 1 :]
    else:
        damaged = whole[: at + 1] + whole[at:]
    with pytest.raises(SnapshotError):
        ImageReader().read([damaged])


@pytest.mark.parametrize(
    ("bodies", "message"),
    [
        ([], "truncated after 0 frames"),
        ([HEADER], "truncated after 1 frames"),
        ([END], "exactly one header"),
        ([HEADER, HEADER, END], "exactly one header"),
        ([HEADER, END, END], "trailing bytes"),
        ([[FrameKind.HEADER, "other", 1, 99], END], "not the snapshot data of a key-value group"),
        ([[FrameKind.HEADER, "rafter-kv", 6, 99], END], "format 6, this build reads up to 5"),
        ([[FrameKind.HEADER, "rafter-kv", 1], END], "malformed"),
        ([HEADER, [99], END], "unknown kind 99"),
        ([HEADER, [FrameKind.PAGES, 0, 0, [b"cut"]], END], "malformed"),
        ([HEADER, [FrameKind.PAGES, 0, 2, [b""]], END], "out of order"),
        ([HEADER, [FrameKind.PAGES, 1024, 0, [b""]], END], "unexpected pages"),
        ([HEADER, [FrameKind.PACKED, 9, b"k", None, b""], END], "malformed"),
        ([HEADER, [FrameKind.PIECE, 5], END], "a chunk of a batch is bytes"),
        ([HEADER, 5, END], "malformed"),
        ([HEADER, [FrameKind.KEYS, [b"k", b"v"]], END], "malformed"),
        ([HEADER, [FrameKind.KEYS, [b"k", 5, None]], END], "keys and values are bytes"),
        ([HEADER, [FrameKind.KEYS, [b"k", b"v", None]], END], "announced"),
        ([HEADER, [FrameKind.SESSION, 1, 5, 2, 0, []], END], "lacks results"),
    ],
)
def test_frames_that_do_not_form_a_snapshot_are_refused(bodies: list[object], message: str) -> None:
    with pytest.raises(SnapshotError, match=message):
        ImageReader().read([frames(*bodies)])
    reader = ImageReader()
    reader.read([frames(HEADER, END)])
    assert reader.databases.first.key_count == 0


def test_a_string_in_blocks_has_the_image_of_a_string() -> None:
    value = b"x" * (3 * CHUNK_BYTES)
    written, set_whole = Databases().first, Databases().first
    text = written.take_text(b"large", 0)
    written.write_part(b"large", text, len(value) - 1, b"x")
    written.write_part(b"large", written.take_text(b"large", 0), 0, value)
    set_whole.put(b"large", value)
    assert isinstance(written.read_text(b"large", 0), LongString)
    assert image(written, Sessions()) == image(set_whole, Sessions())


def test_parts_written_while_an_image_is_made_are_not_in_it() -> None:
    keyspace = Databases().first
    keyspace.write_part(b"large", None, 3 * CHUNK_BYTES, b"old")
    before = image(keyspace, Sessions())
    prepared = PreparedSnapshot(databases_of(keyspace), Sessions(), 99)
    for at in (0, 3 * CHUNK_BYTES, 4 * CHUNK_BYTES):
        keyspace.write_part(b"large", keyspace.take_text(b"large", 0), at, b"new")
    assert b"".join(write_image(prepared)) == before
    prepared.close()
    value = keyspace.get(b"large", 0)
    assert value is not None
    assert value.count(b"new") == 3


def test_frames_are_read_without_a_state_and_refused_unless_they_are_whole() -> None:
    whole = image(*state())
    found = [*read_frames([whole])]
    assert [found[0][:2], found[-1]] == [[FrameKind.HEADER, "rafter-kv"], [FrameKind.END, 2, 3, 1]]
    for cut in (whole[:-30], whole[:-1], b"", frames(HEADER), frames(5), frames([])):
        with pytest.raises(SnapshotError):
            list(read_frames([cut]))


def test_small_collections_are_packed_when_they_are_read() -> None:
    keyspace = Databases().first
    fields = HashValue()
    fields.put(b"f", b"v")
    keyspace.put(b"h", fields)
    reader = ImageReader()
    reader.read([image(keyspace, Sessions())])
    (found,) = stored_values(reader.databases.first).values()
    assert isinstance(found, PackedCollection)
    assert type_of(found.unpack()).name == "hash"


def test_the_image_thread_can_pause_within_a_bucket(monkeypatch: pytest.MonkeyPatch) -> None:
    databases = Databases()
    databases.first.table.objects[0] = {
        b"%d" % number: b"v" for number in range(20 * STEPS_PER_SLICE)
    }
    rests: list[None] = []
    monkeypatch.setattr(giving_way, "rest", lambda: rests.append(None))
    assert len([*PreparedSnapshot(databases, Sessions(), 0).bodies()]) == 3
    assert len(rests) >= 20


@pytest.mark.parametrize("command", [b"MOVE jobs 1", b"COPY jobs jobs DB 1", b"SWAPDB 0 1"])
def test_a_snapshot_omits_later_writes_to_a_list_from_another_database(command: bytes) -> None:
    live, restored = State(), KeyValueMachine()
    live.machine.prepare_snapshot().close()
    live.run([b"RPUSH", b"jobs", *[b"job"] * 1000])
    live.run(command.split())
    before, prepared = live.machine.hash(), live.machine.prepare_snapshot()
    assert live.run([b"RPUSH", b"jobs", b"later"], 1) == 1001
    restored.recover_from_snapshot(live.machine.save_snapshot(prepared))
    assert restored.hash() == before
