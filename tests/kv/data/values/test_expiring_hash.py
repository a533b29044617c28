from random import Random

import pytest

from rafter_core.slices import finish
from rafter_kv.data.values.expiring_hash import (
    DEADLINE_MAX,
    ExpiringHash,
    first_packed_deadline,
    with_packed_deadline,
)
from rafter_kv.data.values.packed_collection import pack


def filled(count: int) -> ExpiringHash:
    """Return a hash whose field n expires at time n, and field 0 never."""
    fields = ExpiringHash()
    for number in range(count):
        fields.put(b"%d" % number, b"v")
        if number:
            fields.set_deadline(b"%d" % number, number)
    return fields


def test_a_hash_expires_with_the_last_of_its_fields() -> None:
    fields = filled(10)
    assert (fields.expired_count(4), fields.is_expired(99)) == (4, False)
    fields.remove(b"0")
    assert (fields.is_expired(8), fields.is_expired(9)) == (False, True)


@pytest.mark.slow
def test_a_fork_and_its_source_do_not_see_the_changes_of_each_other() -> None:
    fields = filled(5000)
    image, fork = [*fields.image_parts()], fields.fork()
    assert fields.remove_expired(3000, 2500) == 2500
    assert ([*fork.image_parts()], fork.expired_count(3000)) == (image, 3000)
    assert len(finish(fork.without_expired(4000))) == 1000
    assert [*fork.image_parts()] == image


@pytest.mark.slow
def test_an_image_keeps_deadlines_order_and_size() -> None:
    fields, read = filled(3000), ExpiringHash()
    for part in fields.image_parts():
        read.take_part(part)
    assert [*read.image_parts()] == [*fields.image_parts()]
    assert (read.size_bytes, read.expired_count(70)) == (fields.size_bytes, 70)
    packed = pack(filled(5))
    assert packed is not None
    assert packed.first_deadline_ms() == 1


@pytest.mark.parametrize("part", [[b"f", b"v"], [1, b"f", b"v", b"1"], [1, b"f", b"v", -1]])
def test_a_malformed_image_is_refused(part: list[object]) -> None:
    with pytest.raises((TypeError, ValueError)):
        ExpiringHash().take_part(part)


def observed(fields: ExpiringHash, field: bytes, now_ms: int) -> tuple[object, ...]:
    return (
        fields.size_bytes, fields.first_deadline_ms(), fields.deadline_ms(field),
        fields.get_at(field, now_ms), fields.is_expired(now_ms), fields.expired_count(now_ms),
    )  # fmt: skip


@pytest.mark.slow
def test_a_draft_behaves_like_a_fork_and_leaves_its_source_alone() -> None:
    fields, random = filled(2200), Random(1)
    fields.remove_expired(5, 5)
    image = [*fields.image_parts()]
    for spread in (8, 12, 40, 2200) * 3:
        fork, draft = fields.fork(), fields.draft()
        for _ in range(100):
            field, deadline_ms = b"%d" % random.randrange(spread), random.randint(1, spread)
            action, now_ms = random.randrange(5), spread * (random.random() < 0.02)
            if action == 0:
                assert draft.persist(field) == fork.persist(field)
            elif action == 1:
                assert draft.remove(field) == fork.remove(field)
            else:
                for each in (draft, fork):
                    each.put(field, b"w")
                    each.set_deadline(field, deadline_ms)
            assert observed(draft, field, now_ms) == observed(fork, field, now_ms)
        assert [*draft.image_parts()] == [*fork.image_parts()]
    assert [*fields.image_parts()] == image


@pytest.mark.slow
def test_a_draft_keeps_the_fields_that_expire_in_its_source() -> None:
    fields = filled(2500)
    for now_ms in (100, 200):
        image, draft = [*fields.image_parts()], fields.draft()
        assert fields.remove_expired(now_ms, 500) == 100
        assert ([*draft.image_parts()], draft.expired_count(now_ms)) == (image, 100)


def test_a_deadline_changes_in_a_draft_and_then_in_its_source_without_a_copy() -> None:
    fields = filled(2500)
    before = fields.allocations()
    for each in (fields.draft(), fields):
        each.set_deadline(b"700", 800)
        assert [*map(id, each.allocations())] == [*map(id, before)]


def test_a_deadline_changes_in_a_packed_hash_as_in_an_unpacked_one() -> None:
    fields, random = ExpiringHash(), Random(1)
    names = [b"", b"a1", b"b1", b"\xcf", b"n" * 300, b"last"]
    for count, name in enumerate(names, 1):
        fields.put(name, name + b"v")
        for deadline_ms in (DEADLINE_MAX, 1 << 32, 1 << 16, 256, 204, 127, 1, DEADLINE_MAX) * 2:
            data, field = fields.as_array() or b"", random.choice(names[:count])
            assert first_packed_deadline(data) == fields.first_deadline_ms()
            assert with_packed_deadline(data, b"v", 5) is None
            fields.set_deadline(field, deadline_ms)
            assert with_packed_deadline(data, field, deadline_ms) == (
                fields.as_array(),
                field + b"v",
            )
