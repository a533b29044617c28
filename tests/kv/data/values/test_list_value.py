import gc
from collections.abc import Callable
from itertools import chain
from random import Random

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafter_core.slices import finish
from rafter_kv.data.values.list_value import CHUNK_MEMBERS, ELEMENT_BYTES, EMPTY_BYTES, ListValue

Step = Callable[[ListValue, list[bytes]], None]


def filled(count: int, size_bytes: int = 5) -> ListValue:
    elements = ListValue()
    for number in range(count):
        elements.push(b"%0*d" % (size_bytes, number), at_left=False)
    return elements


def content(elements: ListValue) -> list[bytes]:
    return elements.range(0, len(elements)) if len(elements) else []


def push(count: int, at_left: bool, salt: int) -> Step:
    def step(elements: ListValue, model: list[bytes]) -> None:
        for number in range(count):
            value = b"%d" % ((number * salt) % 7)
            elements.push(value, at_left)
            model.insert(0 if at_left else len(model), value)

    return step


def pop(count: int, at_left: bool) -> Step:
    def step(elements: ListValue, model: list[bytes]) -> None:
        for _ in range(min(count, len(model))):
            assert elements.pop(at_left) == model.pop(0 if at_left else -1)

    return step


def cut(count: int, at_left: bool) -> Step:
    def step(elements: ListValue, model: list[bytes]) -> None:
        at = min(count, len(model)) if at_left else max(len(model) - count, 0)
        parts = model[:at], model[at:]
        removed = [element for chunk in elements.cut(count, at_left) for element in chunk]
        assert removed == parts[0 if at_left else 1]
        model[:] = parts[1 if at_left else 0]

    return step


def remove(value: bytes, count: int, from_left: bool) -> Step:
    def step(elements: ListValue, model: list[bytes]) -> None:
        places = [at for at, element in enumerate(model) if element == value]
        places = places[:count] if from_left else places[::-1][:count]
        assert finish(elements.remove(value, count, from_left)) == len(places)
        for at in sorted(places, reverse=True):
            del model[at]

    return step


def change(place: float, value: bytes, times: int) -> Step:
    def step(elements: ListValue, model: list[bytes]) -> None:
        for _ in range(times):
            at = int(place * len(model))
            elements.insert(at, value)
            model.insert(at, value)
            elements.put(at, value * 2)
            model[at] = value * 2

    return step


COUNT = st.one_of(st.integers(1, 9), st.integers(1, 3 * CHUNK_MEMBERS))
VALUE = st.sampled_from([b"0", b"1", b"5", b"55", b"none"])
STEP = st.one_of(
    st.builds(push, COUNT, st.booleans(), st.integers(0, 3)),
    st.builds(push, COUNT, st.booleans(), st.integers(0, 3)),
    st.builds(pop, COUNT, st.booleans()),
    st.builds(cut, COUNT, st.booleans()),
    st.builds(remove, VALUE, COUNT, st.booleans()),
    st.builds(change, st.floats(0, 1), VALUE, COUNT),
)


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(st.lists(STEP, min_size=3, max_size=12), st.integers(0, 9))
def test_it_holds_what_a_python_list_would_and_a_fork_leaves_the_original_alone(
    steps: list[Step], fork_before: int
) -> None:
    elements, model = ListValue(), list[bytes]()
    original, kept = elements, list[bytes]()
    for number, step in enumerate(steps):
        if number == fork_before:
            original, kept = elements, [*model]
            elements = elements.fork()
        step(elements, model)
        assert len(elements) == len(model)
        assert content(elements) == model
        sizes = [len(chunk) for chunk in elements.allocations()]
        assert max(sizes) < 2 * CHUNK_MEMBERS
        assert all(sizes) or sizes == [0]
    assert [elements.get(at) for at in range(len(model))] == model
    assert elements.size_bytes == EMPTY_BYTES + ELEMENT_BYTES * len(model) + sum(map(len, model))
    if fork_before < len(steps):
        assert content(original) == kept


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(COUNT, VALUE, st.booleans(), COUNT, st.floats(0, 1), st.floats(0, 1))
def test_ranges_and_positions_are_those_of_a_python_list(
    count: int, value: bytes, from_left: bool, length_max: int, begin: float, end: float
) -> None:
    elements, model = ListValue(), list[bytes]()
    push(count, False, 3)(elements, model)
    push(count, True, 2)(elements, model)
    first = int(begin * (len(model) - 1))
    last = first + 1 + int(end * (len(model) - 1 - first))
    assert elements.range(first, last) == model[first:last]
    order = range(len(model)) if from_left else range(len(model))[::-1]
    expected = [at for at in order[:length_max] if model[at] == value]
    assert [*chain(*elements.positions(value, from_left, length_max))] == expected


@pytest.mark.parametrize(("count", "size_bytes"), [(1, 1), (30_000, 6), (20, 100_000)])
def test_a_list_round_trips_through_snapshot_parts(count: int, size_bytes: int) -> None:
    elements = filled(count, size_bytes)
    copy = ListValue()
    for part in elements.image_parts():
        packed = msgpack.packb(part)
        assert len(packed) < 400_000
        assert len(part) < 10_000
        copy.take_part(msgpack.unpackb(packed))
    assert content(copy) == content(elements)
    assert copy.size_bytes == elements.size_bytes


def test_the_parts_of_an_image_do_not_depend_on_insertion_history() -> None:
    """Or replicas with the same elements would have different digests."""
    one, other = filled(20_000), ListValue()
    for element in reversed(content(one)):
        other.push(element, at_left=True)
    assert [len(chunk) for chunk in one.allocations()] != [
        len(chunk) for chunk in other.allocations()
    ]
    assert list(one.image_parts()) == list(other.image_parts())


def test_an_invalid_list_part_is_refused() -> None:
    with pytest.raises(TypeError):
        ListValue().take_part([b"element", 5])


@pytest.fixture(scope="module")
def long_list() -> ListValue:
    return filled(200_000)


@pytest.mark.slow
@pytest.mark.parametrize(
    "use",
    [
        lambda elements: elements.push(b"x", True),
        lambda elements: elements.push(b"x", False),
        lambda elements: elements.pop(True),
        lambda elements: elements.pop(False),
        lambda elements: elements.cut(100, True),
        lambda elements: elements.cut(100, False),
        lambda elements: elements.put(100_000, b"x"),
        lambda elements: elements.insert(100_000, b"x"),
        lambda elements: finish(elements.remove(b"00100", 1, True)),
        lambda elements: elements.fork(),
    ],
)
def test_a_change_of_a_long_list_touches_few_chunks(
    long_list: ListValue, use: Callable[[ListValue], object]
) -> None:
    elements = long_list.fork()
    before = elements.allocations()
    known = set(map(id, before))
    changed = use(elements)
    if not isinstance(changed, ListValue):
        changed = elements
    after = changed.allocations()
    assert len(after) > 300
    assert len([chunk for chunk in after if id(chunk) not in known]) <= 3


def test_pushes_and_pops_in_turns_do_not_split_and_join_each_time() -> None:
    elements = filled(10 * CHUNK_MEMBERS)
    for _ in range(3 * CHUNK_MEMBERS):
        elements.push(b"x", at_left=False)
        count = len(elements.allocations())
        for _ in range(5):
            elements.pop(at_left=False)
            elements.push(b"x", at_left=False)
            assert len(elements.allocations()) == count


@pytest.mark.slow
def test_chunks_are_merged_after_most_elements_are_removed() -> None:
    elements = filled(0)
    for number in range(100 * CHUNK_MEMBERS):
        elements.push(b"%d" % (number % 100 == 0), at_left=False)
    finish(elements.remove(b"0", len(elements), True))
    assert len(elements) == CHUNK_MEMBERS
    assert len(elements.allocations()) <= 2


def test_the_garbage_collector_does_not_track_the_chunks_of_a_long_list() -> None:
    elements = filled(100 * CHUNK_MEMBERS)
    gc.collect()
    tracked = filter(gc.is_tracked, elements.allocations())
    assert sum(len(gc.get_referents(chunk)) > 4 for chunk in tracked) <= 2


def test_a_removal_at_the_end_of_a_fork_does_not_pack_that_end() -> None:
    elements = filled(2000)
    removed, popped = elements.fork(), elements.fork()
    assert finish(removed.remove(popped.pop(at_left=False), 1, from_left=False)) == 1
    assert content(removed) == content(elements)[:-1]
    assert removed.memory_bytes == popped.memory_bytes


@pytest.mark.slow
@pytest.mark.parametrize("at_left", [False, True])
@pytest.mark.parametrize("size_bytes", [1, 8, 200])
def test_the_drafts_of_a_queue_copy_few_elements_and_its_chunks_stay_long(
    at_left: bool, size_bytes: int
) -> None:
    elements = filled(3000, size_bytes)
    before = content(elements)
    elements.draft()
    for turn in range(3000):
        elements.push(elements.pop(at_left), not at_left)
        known = {*map(id, elements.allocations())}
        assert (
            sum(len(each) for each in elements.draft().allocations() if id(each) not in known) < 130
        )
        assert len(known) < 12
        if not turn % 50:
            elements.compact()
    assert content(elements) == before


@pytest.mark.slow
def test_a_list_and_its_drafts_hold_what_a_python_list_would() -> None:
    elements, random = filled(2500), Random(1)
    model = content(elements)
    for _ in range(250):
        count, side = random.choice([1, 1, 31, 70]), random.random() < 0.5
        steps = (
            push(2 * count, side, 3), pop(count, side), cut(count, side),
            remove(model[random.randint(-40, 40)], count, side),
            change(random.choice([0.001, 0.999]), b"text", count),
            lambda each, _: each.compact(),
        )  # fmt: skip
        step, draft = random.choice(steps), elements.draft()
        step(draft, model.copy())
        step(elements, model)
        assert content(draft) == content(elements) == model
        assert elements.size_bytes == EMPTY_BYTES + ELEMENT_BYTES * len(model) + len(
            b"".join(model)
        )
        assert not any(isinstance(each, list) for each in elements.allocations()[1:-1])
