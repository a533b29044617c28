import pytest

from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.packed_collection import pack
from rafter_kv.results import finish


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


def test_a_fork_and_its_source_do_not_see_the_changes_of_each_other() -> None:
    fields = filled(5000)
    image, fork = [*fields.image_parts()], fields.fork()
    assert fields.remove_expired(3000, 2500) == 2500
    assert ([*fork.image_parts()], fork.expired_count(3000)) == (image, 3000)
    assert len(finish(fork.without_expired(4000))) == 1000
    assert [*fork.image_parts()] == image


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
