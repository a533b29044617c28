import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.values.packed_collection import pack
from rafter_kv.data.values.sorted_set import UNSORTED_MAX, SortedSet


def filled(count: int) -> SortedSet:
    members = SortedSet()
    for number in range(count):
        members.put(b"m%d" % number, float(7 * number % 1000))
    return members


def restored(members: SortedSet) -> SortedSet:
    """Do what an image does."""
    copy = SortedSet()
    for part in members.image_parts():
        packed = msgpack.packb(part)
        assert len(packed) < 600_000
        copy.take_part(msgpack.unpackb(packed))
    return copy


@pytest.mark.slow
@settings(max_examples=80, deadline=None)
@given(
    st.lists(
        st.tuples(
            st.sampled_from(["put", "put", "remove", "cut", "fork", "image"]),
            st.integers(0, 3 * UNSORTED_MAX),
            st.integers(0, UNSORTED_MAX),
        ),
        max_size=40,
    )
)
def test_the_order_is_that_of_the_scores_whatever_has_happened(
    steps: list[tuple[str, int, int]],
) -> None:
    members, model = SortedSet(), dict[bytes, float]()
    for step, first, count in steps:
        if step == "put":
            for number in range(first, first + count):
                members.put(b"m%d" % number, number * count % 17 - 8.5)
                model[b"m%d" % number] = number * count % 17 - 8.5
        elif step == "remove":
            for number in range(first, first + count):
                there = model.pop(b"m%d" % number, None) is not None
                assert members.remove(b"m%d" % number) == there
        elif step == "cut":
            for score, member in members.remove_between(first, first + count):
                assert model.pop(member) == score
        else:
            members = members.fork() if step == "fork" else restored(members)
        entries = sorted((score, member) for member, score in model.items())
        assert list(members.order()) == entries
        assert len(members) == len(model)
    assert members.size_bytes == restored(members).size_bytes


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, UNSORTED_MAX, 5000])
def test_two_clones_continue_from_the_same_members(count: int) -> None:
    members = filled(count)
    parts, entries = list(members.image_parts()), list(members.order())
    first, second = members.fork(), members.fork()
    for number in range(count + 1):
        first.put(b"m%d" % number, -1.0)
    assert list(members.image_parts()) == parts
    assert list(second.order()) == entries
    second.remove(b"m0")
    assert first.score(b"m0") == -1.0


def test_minus_zero_becomes_zero_in_a_small_set() -> None:
    members = SortedSet()
    members.put(b"a", -0.0)
    assert str(members.score(b"a")) == "0.0"


@pytest.mark.parametrize("members", [[b"x" * 65], [b"%d" % number for number in range(128)]])
def test_a_set_that_was_beyond_a_listpack_once_keeps_minus_zero(members: list[bytes]) -> None:
    shrunk = filled(1)
    for member in members:
        shrunk.put(member, 1.0)
    assert not restored(shrunk).is_compact
    for member in members:
        shrunk.remove(member)
    packed = pack(shrunk)
    assert packed is not None
    for each in (restored(shrunk), packed.unpack(), shrunk.fork()):
        assert isinstance(each, SortedSet)
        each.put(b"a", -0.0)
        assert str(each.score(b"a")) == "-0.0"


@pytest.mark.parametrize("part", [[1, b"a", 5], [1, b"a", float("nan")], [1, "a", 5.0]])
def test_an_invalid_sorted_set_part_is_refused(part: list[object]) -> None:
    with pytest.raises(TypeError):
        SortedSet().take_part(part)


@pytest.mark.slow
def test_a_change_of_a_clone_of_a_large_set_copies_only_a_few_short_chunks() -> None:
    members = filled(20_000)
    members.readers = 1
    clone, shared = members.fork(), {*map(id, members.allocations())}
    clone.put(b"m7", 5.5)
    assert 2 <= sum(id(chunk) not in shared for chunk in clone.allocations()) <= 4
    assert max(map(len, clone.allocations())) < 5000
    assert sum(map(len, clone.allocations())) == 2 * len(clone)


@pytest.mark.slow
def test_an_image_made_while_the_set_changes_holds_what_was_there() -> None:
    machine, index = KeyValueMachine(), 0

    def write(to: KeyValueMachine, *commands: list[bytes]) -> None:
        batch = Batch(1, 7, index, index, list(commands))
        to.update([Update(index, pack_payload(1, [batch]), None)])

    index = 1
    write(machine, *([b"ZADD", b"large", b"%d" % (n % 99), b"m%d" % n] for n in range(3000)))
    before = machine.hash()
    chunks = machine.save_snapshot(machine.prepare_snapshot())
    index = 2
    write(machine, [b"ZADD", b"large", b"500", b"m1"], [b"ZPOPMIN", b"large", b"50"])
    other = KeyValueMachine()
    other.recover_from_snapshot(chunks)
    assert other.hash() == before
    write(other, [b"ZADD", b"large", b"500", b"m1"], [b"ZPOPMIN", b"large", b"50"])
    index = 3
    for each in (machine, other):
        write(each, [b"ZREMRANGEBYSCORE", b"large", b"10", b"20"], [b"ZPOPMAX", b"large"])
    assert other.hash() == machine.hash() != before
