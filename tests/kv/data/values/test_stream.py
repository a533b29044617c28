from collections.abc import Sequence

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_core.features import FEATURE_LEVEL
from rafter_core.sessions.batch import Batch, pack_payload, with_trailer
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.values.id_table import SEQUENCE_BITS
from rafter_kv.data.values.stream import Stream

LEVEL_3_PART = (
    "939700cd02bd00cd02bc00cd02bd019705c42338119b744481010292a0348c4a8631261de198748431ed0893a5"
    "059c650900cef50a4f02621092630092640092019400cd02bd00c40992c40166c403373031"
)
"""Written by version 0.3.0, with a sealed chunk."""


def filled(count: int, size_bytes: int = 5) -> Stream:
    """Return a stream with a group that has read half of it, and some entries deleted."""
    stream = Stream()
    for number in range(1, count + 1):
        stream.append(number << SEQUENCE_BITS | 7, [b"f", b"v" * size_bytes])
    for number in range(1, count // 2, 9):
        stream.remove(number << SEQUENCE_BITS | 7)
    stream.add_group(b"group", 0, 3)
    stream.add_group(b"empty", 5, -1)
    group = stream.own_group(b"group")
    assert group is not None
    for entry_id in stream.entries.between(0, count << SEQUENCE_BITS - 1)[0]:
        name = b"consumer%d" % (entry_id % 1009 % 7)
        group.meet(name, 50)
        group.deliver(entry_id, name, 1 << 41, 1)
    stream.settle(group)
    return stream


def copied(stream: Stream) -> Stream:
    copy = Stream()
    for part in stream.image_parts():
        packed = msgpack.packb(part)
        assert len(packed) < 400_000
        copy.take_part(msgpack.unpackb(packed))
    return copy


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size_bytes"), [(0, 0), (1, 1), (20_000, 10), (20, 100_000)])
def test_a_stream_round_trips_through_snapshot_parts(count: int, size_bytes: int) -> None:
    stream = filled(count, size_bytes)
    copy = copied(stream)
    assert list(copy.image_parts()) == list(stream.image_parts())
    assert copy.size_bytes == stream.size_bytes
    assert [len(chunk) for chunk in copy.entries.chunks] == [
        len(chunk) for chunk in stream.entries.chunks
    ]
    copied_group, group = copy.group(b"group"), stream.group(b"group")
    assert copied_group is not None
    assert group is not None
    assert len(copied_group.pending) == len(group.pending)


@pytest.mark.parametrize(
    ("part", "error"),
    [
        ([0, 1, 2, 3, 4, 5, 0], ValueError),
        ([0, 1, 1 << 64, 3, 4, 5, 1], ValueError),
        ([0, 1], ValueError),
        ([1, [0]], ValueError),
        ([1, [-1, 1, 1, b"\x90"]], ValueError),
        ([5, b"damaged", 1, 0, 1, [1, 1], [0, 0]], ValueError),
        ([6, [1, 1], [], 0, [0, 0], 0, b"\0\0", b"", [], 0], ValueError),
        ([1, [0, 1, 1, "text"]], TypeError),
        ([2, 5, 1, 1, 1, 1], TypeError),
        ([3, b"consumer", 1, 1], ValueError),
        ([9], ValueError),
    ],
)
def test_an_invalid_stream_part_is_refused(part: list[object], error: type[Exception]) -> None:
    with pytest.raises(error):
        Stream().take_part([part])


def test_a_pending_entry_needs_a_consumer_in_the_image() -> None:
    stream = Stream()
    stream.take_part([[2, b"group", 0, 0, -1, 1]])
    with pytest.raises(ValueError, match="no consumer"):
        stream.take_part([[4, 1, 1, 0, 5, 1]])


def test_the_size_tracks_the_contents() -> None:
    stream = filled(1000)
    before = stream.size_bytes
    stream.add_group(b"x", 0, 0)
    group = stream.own_group(b"x")
    assert group is not None
    group.meet(b"c", 1)
    group.deliver(1, b"c", 1, 1)
    stream.settle(group)
    assert stream.size_bytes > before + 2000
    stream.remove_group(b"x")
    assert stream.size_bytes == before
    stream.append(5000 << SEQUENCE_BITS, [b"v" * 1000])
    assert before + 1000 < stream.size_bytes < before + 1300


def test_a_small_stream_has_one_part_so_that_it_can_be_packed() -> None:
    assert len(list(filled(100).image_parts())) == 1


def test_an_empty_stream_stays() -> None:
    assert Stream().is_to_stay


def test_fields_are_packed_and_come_back_in_order() -> None:
    stream = Stream()
    stream.append(1, (b"b", b"1", b"a", b"2", b"b", b"\xff"))
    assert stream.entries.get(1) == [b"b", b"1", b"a", b"2", b"b", b"\xff"]


# -- as the state machine uses it


def apply(machine: KeyValueMachine, index: int, commands: Sequence[Sequence[bytes]]) -> None:
    payload = pack_payload(1000 * index, [Batch(1, 7, index, index, commands)])
    machine.update([Update(index, with_trailer(payload, [1 << 61, [], FEATURE_LEVEL]), None)])


LINES = st.sampled_from(
    [
        *[b"XADD s * f v", b"XREADGROUP GROUP g a COUNT 3 STREAMS s >"] * 4,
        b"XADD s MAXLEN ~ 200 * f v", b"XADD s MAXLEN 150 * f v", b"XTRIM s MAXLEN 110",
        b"XREADGROUP GROUP g b STREAMS s >", b"XREADGROUP GROUP g a STREAMS s 0",
        b"XREADGROUP GROUP h c COUNT 1 STREAMS s >", b"XACK s g 1000-0 1000-5 2000-1",
        b"XAUTOCLAIM s g b 0 0 COUNT 5", b"XCLAIM s h a 0 1000-3 1000-4 FORCE",
        b"XDEL s 1000-7 2000-0 3000-0", b"XGROUP|CREATE s h 0", b"XGROUP|DESTROY s h",
        b"XGROUP|DELCONSUMER s g a", b"XGROUP|SETID s g 1000-9", b"DEL s",
        b"XGROUP|CREATE s g 0 MKSTREAM", b"XNACK s g FAIL IDS 3 1000-2 1000-1 1000-7 FORCE",
        b"XREADGROUP GROUP g b COUNT 2 CLAIM 2500 STREAMS s >", b"XADD s IDMP p 1 * f v",
        b"XADD s IDMPAUTO q ACKED MAXLEN 240 * f v", b"XCFGSET s IDMP-DURATION 3",
        b"XTRIM s MAXLEN 230 DELREF",
    ]
)  # fmt: skip
PREPARED = [b"XGROUP|CREATE s g 0 MKSTREAM", *[b"XADD s * f v"] * 250, b"XGROUP|CREATE s h 0"]


def arguments_of(line: bytes) -> tuple[bytes, ...]:
    """Split a line; XGROUP|CREATE has its subcommand as an argument, too."""
    name, *rest = line.split()
    return (name, *name.split(b"|")[1:], *rest)


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(st.lists(LINES, max_size=40), st.lists(LINES, min_size=1, max_size=40))
def test_a_replica_restored_from_a_snapshot_behaves_like_the_others(
    before: list[bytes], after: list[bytes]
) -> None:
    """The image is made of the state at one moment, while that changes."""
    machine, other = KeyValueMachine(), KeyValueMachine()
    apply(machine, 1, [arguments_of(line) for line in PREPARED])
    for index, line in enumerate(before, 2):
        apply(machine, index, [arguments_of(line)])
    digest = machine.hash()
    chunks = machine.save_snapshot(machine.prepare_snapshot())
    first = len(before) + 2
    for index, line in enumerate(after, first):
        apply(machine, index, [arguments_of(line)])
    other.recover_from_snapshot(chunks)
    assert other.hash() == digest
    for index, line in enumerate(after, first):
        apply(other, index, [arguments_of(line)])
    assert other.hash() == machine.hash()


@pytest.mark.slow
def test_many_pending_entries_with_gaps_have_the_same_hash_after_a_start_from_an_image() -> None:
    machine, other = KeyValueMachine(), KeyValueMachine()
    lines = [b"XGROUP|CREATE s g 0 MKSTREAM", *[b"XADD s * f v"] * 3000]
    lines += [b"XREADGROUP GROUP g a STREAMS s >", b"XACK s g 1000-0 1000-5"]
    apply(machine, 1, [arguments_of(line) for line in lines])
    other.recover_from_snapshot(machine.save_snapshot(machine.prepare_snapshot()))
    assert other.hash() == machine.hash()


@pytest.mark.slow
def test_a_part_of_an_image_has_some_hundred_entries_however_short_they_are() -> None:
    assert len(list(filled(10_000).image_parts())) >= 10


def test_an_image_keeps_the_deleted_end_of_a_chunk() -> None:
    stream = filled(150)
    end = 100 << SEQUENCE_BITS | 7
    stream.remove(end)
    entries = copied(stream).entries
    assert not entries.trim(0, end, 0, is_exact=False)
    assert entries.trim(0, end + 1, 0, is_exact=False)


def test_a_chunk_of_feature_level_3_is_read() -> None:
    stream = Stream()
    stream.take_packed_part(msgpack.unpackb(bytes.fromhex(LEVEL_3_PART)))
    assert [*stream.entries.items()] == [
        (number << SEQUENCE_BITS, [b"f", b"%d" % number]) for number in (98, 99, 701)
    ]
    assert (stream.entries.chunks[0].removed, stream.size_bytes) == (98, 1255)
    assert stream.entries.chunks[0].popped_id == 100 << SEQUENCE_BITS
