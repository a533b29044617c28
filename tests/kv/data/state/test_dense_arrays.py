"""Dense arrays reach only the formats of feature level 4, and no digest."""

from rafter_core.sessions.session import Sessions
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.snapshots import (
    ImageReader,
    PreparedSnapshot,
    collection_digest,
    write_image,
)
from rafter_kv.data.values.packed_array import is_dense
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.data.values.set_value import SetValue

MEMBERS = [b"%d" % number for number in range(100_000, 100_020)]


def rested(may_pack_densely: bool) -> Databases:
    databases = Databases()
    databases.first.may_pack_densely = may_pack_densely
    databases.first.put(b"key", SetValue(MEMBERS))
    while databases.first.rest():
        pass
    return databases


def stored(databases: Databases) -> PackedCollection:
    value = databases.first.table.get(b"key")
    assert isinstance(value, PackedCollection)
    return value


def image(databases: Databases) -> bytes:
    prepared = PreparedSnapshot(databases, Sessions(), 0)
    data = b"".join(write_image(prepared))
    prepared.close()
    return data


def test_a_keyspace_packs_densely_only_once_it_may() -> None:
    assert not Databases().first.may_pack_densely
    assert [is_dense(stored(rested(each)).data) for each in (False, True)] == [False, True]


def test_digests_do_not_show_the_form() -> None:
    plain, dense = rested(False), rested(True)
    assert collection_digest(stored(plain), 1) == collection_digest(stored(dense), 1)


def test_a_dense_array_survives_a_snapshot() -> None:
    reader = ImageReader()
    reader.read([image(rested(True))])
    assert [*stored(reader.databases).image_parts()] == [[1, *MEMBERS]]
