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
from rafter_kv.data.values.packed_collection import PackedCollection, pack
from rafter_kv.data.values.set_value import SetValue

MEMBERS = [b"%d" % number for number in range(100_000, 100_020)]


def rested() -> Databases:
    databases = Databases()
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


def test_a_keyspace_packs_numbers_densely_and_digests_do_not_show_the_form() -> None:
    plain, dense = pack(SetValue(MEMBERS)), stored(rested())
    assert plain is not None
    assert (is_dense(plain.data), is_dense(dense.data)) == (False, True)
    assert collection_digest(plain, 1) == collection_digest(dense, 1)


def test_a_dense_array_survives_a_snapshot() -> None:
    reader = ImageReader()
    reader.read([image(rested())])
    assert [*stored(reader.databases).image_parts()] == [[1, *MEMBERS]]
