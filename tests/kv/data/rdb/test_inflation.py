"""What a payload expands to, in each encoding, and nodes that would take too long to unpack."""

import struct

import lzf
import pytest

from rafter_core.slices import finish
from rafter_kv.data.commands.newer_payloads import permitted
from rafter_kv.data.machine.effects import begin_command
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.inflation import Inflation, glance_at
from rafter_kv.data.rdb.packed import unpack_listpack
from rafter_kv.data.rdb.payload import dump
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import SetData, StreamData, StreamEntry
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import OK, LongResult
from tests.kv.data.machine.budgets import refusals
from tests.kv.data.rdb import old_forms
from tests.kv.data.rdb.kit import compressed, listpack, sealed


def listpack_of_ones(count: int, told: int) -> bytes:
    header = (2 * count + 7).to_bytes(4, "little") + told.to_bytes(2, "little")
    return header + b"\1\1" * count + b"\xff"


@pytest.mark.parametrize(
    "head", [(ValueType.SET_LISTPACK,), (ValueType.QUICKLIST_2, 1, 2), (ValueType.STREAM, 1, 0)]
)
@pytest.mark.parametrize("count", [10**5, 10**6])
def test_only_a_huge_compressed_listpack_is_refused(head: tuple[int, ...], count: int) -> None:
    node = listpack_of_ones(count, 0xFFFF)
    data = lzf.compress(node)
    payload = bytes(head) + b"\xc3" + write_length(len(data)) + write_length(len(node)) + data
    assert bool(refusals([b"RESTORE", b"k", b"0", payload])) == (count == 10**6)


def test_a_listpack_that_understates_its_count_is_not_read_to_its_end() -> None:
    with pytest.raises(RdbError, match="more than 65535 elements"):
        unpack_listpack(listpack_of_ones(10**6, 1))


def payloads(count: int, member_bytes: int) -> dict[ValueType, bytes]:
    """Return compressed payloads with this many members, in each encoding that has text."""
    texts = [b"%d" % number + bytes(member_bytes) for number in range(count)]
    pairs = [word for text in texts for word in (text, b"1")]
    triples = [word for text in texts for word in (text, b"1", b"0")]

    def members(before: bytes, after: bytes) -> bytes:
        return write_length(count) + b"".join(before + compressed(text) + after for text in texts)

    bodies = {
        ValueType.STRING: compressed(b"".join(texts)),
        ValueType.LIST: members(b"", b""),
        ValueType.SET: members(b"", b""),
        ValueType.HASH: members(b"", b"\1v"),
        ValueType.SORTED_SET: members(b"", b"\0011"),
        ValueType.SORTED_SET_2: members(b"", struct.pack("<d", 1)),
        ValueType.VALKEY_EXPIRING_HASH: members(b"", b"\1v" + struct.pack("<q", 1 << 44)),
        ValueType.EXPIRING_HASH: struct.pack("<q", 1 << 44) + members(b"\1", b"\1v"),
        ValueType.EXPIRING_HASH_LISTPACK: bytes(8) + compressed(listpack(triples)),
        ValueType.HASH_ZIPMAP: compressed(old_forms.zipmap([(text, b"1") for text in texts])),
        ValueType.LIST_ZIPLIST: compressed(old_forms.ziplist(texts)),
        ValueType.SORTED_SET_ZIPLIST: compressed(old_forms.ziplist(pairs)),
        ValueType.HASH_ZIPLIST: compressed(old_forms.ziplist(pairs)),
        ValueType.QUICKLIST: b"\1" + compressed(old_forms.ziplist(texts)),
        ValueType.HASH_LISTPACK: compressed(listpack(pairs)),
        ValueType.SORTED_SET_LISTPACK: compressed(listpack(pairs)),
        ValueType.SET_LISTPACK: compressed(listpack(texts)),
        ValueType.QUICKLIST_2: members(b"\1", b""),
    }
    return {
        kind: sealed(bytes([kind]) + body, 80 if kind == ValueType.VALKEY_EXPIRING_HASH else 12)
        for kind, body in bodies.items()
    }


def restored_bytes(payload: bytes) -> int:
    keyspace = KeySpace()
    result = begin_command(keyspace, [*permitted([b"RESTORE", b"k", b"0", payload])], 1)
    assert (result.whole() if isinstance(result, LongResult) else result) == OK
    return keyspace.used_bytes


@pytest.mark.slow
@pytest.mark.parametrize(("count", "member_bytes"), [(5, 4000), (600, 40)])
def test_every_encoding_is_measured_in_full_and_bounded_at_a_glance(
    count: int, member_bytes: int
) -> None:
    for kind, payload in payloads(count, member_bytes).items():
        inflation = Inflation(payload)
        finish(inflation.measure())
        assert 1 < inflation.size_bytes / (count * member_bytes) < 1.6, kind
        assert glance_at(payload).memory_bytes_max >= inflation.memory_bytes_max, kind
        assert inflation.memory_bytes_max >= restored_bytes(payload), kind


def test_the_bound_covers_short_members_and_repeated_field_names() -> None:
    entries = [StreamEntry((number, 0), [bytes(100_000), b"1"]) for number in range(1, 50)]
    stream = StreamData(entries)
    stream.last_id, stream.entries_added = entries[-1].id, len(entries)
    numbers = sealed(
        bytes([ValueType.SET_INTSET]) + old_forms.string(old_forms.intset(range(999), 2))
    )
    for payload in (dump(stream), dump(SetData([b"%d" % n for n in range(999)])), numbers):
        assert glance_at(payload).memory_bytes_max >= restored_bytes(payload)
