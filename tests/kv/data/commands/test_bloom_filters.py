"""Bloom filters: their replies, bits and formats. `test_registry` has the features of all types."""

import io
import struct
from collections.abc import Iterable
from random import Random
from typing import Any

import lzf
import pytest

from rafter_core.features import BLOOM_LEVEL
from rafter_kv.data.bloom_shape import FULL, parse_header
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.data.rdb.compression import decompressed_chunks
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.file_reader import MODULE_KEYS, UNREAD_FILTERS, RdbFile
from rafter_kv.data.rdb.inflation import inflated_bytes
from rafter_kv.data.rdb.modules import module_id
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.values.murmur import FACTOR, murmur_word
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import OK, WRONG_TYPE
from rafter_kv.tools.importing.append_only import AppendOnly
from tests.kv.data.slot_transfer.kit import Group
from tests.support.raw_client import request

FIELDS = {
    "count": 0, "layers": 1, "flags": 5, "expansion": 2, "bytes": 8, "bits": 64, "items": 0,
    "rate": 0.01, "per_item": 9.6, "hashes": 7, "capacity": 5, "power": 0,
}  # fmt: skip


@pytest.fixture
def group() -> Group:
    made = Group()
    made.trailer = [0, [], BLOOM_LEVEL]
    return made


def hashes_of(item: bytes) -> tuple[int, int]:
    first = murmur_word(item, FACTOR) % (1 << 64)
    return first, murmur_word(item, first - (first >> 63 << 64)) % (1 << 64)


def bits_of(items: Iterable[bytes], bits: int, hashes: int) -> bytes:
    array = bytearray(bits // 8)
    for first, step in map(hashes_of, items):
        for at in range(hashes):
            position = (first + at * step) % 2**64 % bits
            array[position // 8] |= 1 << position % 8
    return bytes(array)


def chunks_of(group: Group, key: str = "k") -> dict[int, bytes]:
    chunks: dict[int, bytes] = {}
    while (reply := group.run(f"BF.SCANDUMP {key} {max(chunks, default=0)}")) != [0, b""]:
        chunks[reply[0]] = reply[1]
    return chunks


def header(**changes: float) -> bytes:
    return struct.pack("<QIIIQQQddIQB", *(FIELDS | changes).values())


def stored(string: bytes = b"\x08" + bytes(8), encoding: int = 4, **changes: float) -> bytes:
    """Return a filter as an RDB file has it after its key."""
    fields: dict[str, Any] = FIELDS | changes

    def tagged(names: str) -> bytes:
        return b"".join(
            b"\2" + write_length(each) if isinstance(each, int) else struct.pack("<Bd", 4, each)
            for each in map(fields.get, names.split())
        )

    head = tagged("count layers flags expansion capacity rate hashes per_item bits power")
    return module_id("MBbloom--", encoding) + head + b"\5" + string + tagged("items") + b"\0"


def restore(value: bytes, prefix: bytes = b"") -> list[bytes]:
    body = b"\7" + value + b"\x08\0"
    return [b"RESTORE", b"k", b"0", prefix + body + crc64(body).to_bytes(8, "little")]


def file_of(*values: bytes) -> bytes:
    keys = [b"\7\1%d%b" % each for each in enumerate(values)]
    return b"REDIS0010" + b"".join(keys) + b"\xff" + bytes(8)


def test_an_item_has_the_hashes_of_redis() -> None:
    assert hashes_of(b"item1") == (0xA053790E072B2E8B, 0x707E5D60182EB075)


@pytest.mark.parametrize(
    ("sizes", "bits", "hashes"),
    [
        ("0.01 100", 1152, 8),
        ("0.01 100 NONSCALING", 960, 7),
        ("0.01 100 EXPANSION 0", 960, 7),
        ("0.9 100", 448, 4),  # as 0.25, where the last digit of the logarithm decides
        ("0.001 1000000", 15_820_288, 11),
    ],
)
def test_a_filter_has_the_size_and_the_bits_of_redis(
    group: Group, sizes: str, bits: int, hashes: int
) -> None:
    items = [Random(length).randbytes(length) for length in range(40)]
    group.run(f"BF.RESERVE k {sizes}", [b"BF.MADD", b"k", *items])
    assert chunks_of(group)[1 + bits // 8] == bits_of(items, bits, hashes)


def test_a_full_layer_gets_a_successor_and_all_can_be_copied_in_chunks(group: Group) -> None:
    items = " ".join(f"u{number}" for number in range(20))
    assert group.run(f"BF.INSERT k CAPACITY 4 ERROR 0.02 EXPANSION 3 ITEMS {items}") == [True] * 20
    chunks = chunks_of(group)
    layers = [(each.capacity, each.count, each.rate) for each in parse_header(chunks[1]).layers]
    assert layers == [(4, 4, 0.01), (12, 12, 0.005), (36, 4, 0.0025)]
    for cursor, chunk in chunks.items():
        assert group.run([b"BF.LOADCHUNK", b"copy", b"%d" % cursor, chunk]) == OK
    assert group.run(f"BF.MEXISTS copy {items} u20") == [True] * 20 + [False]
    assert group.run("DUMP copy") == group.run("DUMP k")


@pytest.mark.parametrize(
    ("line", "old", "new"),
    [
        ("BF.ADD k b", ":1", "#t"),
        ("BF.EXISTS text a", ":0", "#f"),
        ("BF.MEXISTS none a", "*1|:0", "*1|#f"),
        ("BF.MADD k a b c a", f"*3|:0|:1|{FULL}", f"*3|#f|#t|{FULL}"),
        ("BF.INFO k size", "*1|:104", "%1|+Size|:104"),
        ("BF.INFO k EXPANSION", "*1|$-1", "%1|+Expansion rate|_"),
        ("BF.CARD none", ":0", ""),
        ("BF.CARD text", WRONG_TYPE, ""),
        ("BF.RESERVE k 0.1 1", "-ERR item exists", ""),
        ("BF.INSERT none NOCREATE ITEMS a", "-ERR not found", ""),
        ("BF.LOADCHUNK none 2 a", "-ERR not found", ""),
    ],
)
def test_replies_are_those_of_redis(group: Group, line: str, old: str, new: str) -> None:
    result = group.run("SET text x", "BF.INSERT k CAPACITY 2 NONSCALING ITEMS a", line)
    for protocol, lines in (2, old), (3, new or old):
        assert encode(result, protocol).decode().splitlines() == lines.split("|")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("BF.RESERVE j 1 10", "error rate"),
        ("BF.RESERVE j 5e-324 10", "error rate"),
        ("BF.RESERVE j 0.1 1073741825", "capacity"),
        ("BF.RESERVE j 1e-9 1073741824", "4 GiB"),
        ("BF.RESERVE j 0.1 1 EXPANSION", "expansion"),
        ("BF.RESERVE j 0.1 1 NONSCALING EXPANSION 2", "cannot expand"),
        ("BF.INSERT j CAPACITY 5 ITEMS", "syntax"),
        ("BF.INFO k COLOR", "takes one of"),
        ("BF.LOADCHUNK j 1 short", "damaged"),
        ("BF.LOADCHUNK k 2 ab", "within a layer"),
        ("BF.LOADCHUNK k 10 ab", "within a layer"),
        ("BF.ADD k a", "4 GiB"),
    ],
)
def test_a_refused_command_changes_nothing(group: Group, line: str, error: str) -> None:
    group.run(restore(stored(count=1 << 40, items=1 << 40, capacity=1 << 40)))
    before = group.stored()
    assert error in group.run(line)
    assert group.stored() == before


def test_a_filter_stops_growing_at_1024_layers(group: Group) -> None:
    layer = header(items=5)[20:]
    group.run([b"BF.LOADCHUNK", b"k", b"1", header(count=5120, layers=1024)[:20] + 1024 * layer])
    assert "1024 layers" in group.run("BF.ADD k a")
    assert group.run([b"RESTORE", b"j", b"0", group.run("DUMP k")]) == OK


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"count": 1}, "do not add up"),
        ({"layers": 2**32 - 1}, "layers"),
        ({"flags": 1}, "old RedisBloom"),
        ({"power": 6}, "old RedisBloom"),
        ({"expansion": 0}, "expansion"),
        ({"bits": 2**63}, "bits in 8 bytes"),
        ({"hashes": 2**31}, "hash functions"),
        ({"rate": float("nan")}, "error rate"),
        ({"capacity": 0}, "0 of 0 items"),
    ],
)
def test_a_damaged_header_or_dump_is_refused(group: Group, changes: Any, error: str) -> None:
    assert error in group.run([b"BF.LOADCHUNK", b"k", b"1", header(**changes)])
    assert error in group.run(restore(stored(**changes)))
    assert not group.stored()


def test_any_altered_dump_is_refused_or_usable(group: Group) -> None:
    value = stored()
    for at in range(len(value)):
        assert group.run(restore(value[:at])).startswith("-ERR Bad data format")
        for byte in (b"\0", b"\x81", b"\xc3"):
            if group.run(restore(value[:at] + byte + value[at + 1 :])) == OK:
                assert group.run("BF.MADD k a b c d e f", "BF.EXISTS k a") is True
                group.run("DEL k")


def test_dumps_and_headers_have_the_layout_of_redis(group: Group) -> None:
    assert group.run(restore(stored()), "DUMP k") == restore(stored())[3]
    assert chunks_of(group) == {1: header(), 9: bytes(8)}


def test_a_compressed_layer_is_measured_and_decompressed_in_chunks(group: Group) -> None:
    bits = bits_of([b"%d" % n for n in range(3000)], 4_000_000, 7) + Random(0).randbytes(200_000)
    data = lzf.compress(bits)
    string = b"\xc3" + write_length(len(data)) + write_length(len(bits)) + data
    command = restore(stored(string, bits=8 * len(bits)))
    assert inflated_bytes(command[3]) == len(bits)
    assert group.run(command, "BF.SCANDUMP k 1")[1] == bits
    assert max(map(len, decompressed_chunks(memoryview(data), len(bits)))) < 140_000
    for wrong, size in (data[:-1], len(bits)), (data, len(bits) - 1), (data, len(bits) + 1):
        with pytest.raises(RdbError):
            b"".join(decompressed_chunks(memoryview(wrong), size))


@pytest.mark.parametrize("prefix", [b"", b"RAFTER.CONVERTED"])
@pytest.mark.parametrize("value", [stored(), stored(flags=1)], ids=["valid", "old"])
def test_entries_of_earlier_levels_still_refuse_a_dump(
    group: Group, value: bytes, prefix: bytes
) -> None:
    assert DATA_COMMANDS[b"RESTORE"].needed_level(restore(value)) == BLOOM_LEVEL
    group.trailer = [0, [], BLOOM_LEVEL - 1]
    assert group.run(restore(value, prefix)) == "-ERR Bad data format"


def test_a_file_is_read_past_the_filters_that_have_other_bits() -> None:
    of_valkey = module_id("bloomfltr", 1) + b"\2\1\0"
    file = RdbFile(io.BytesIO(file_of(stored(encoding=2), stored(flags=1), of_valkey, stored())))
    assert [entry.key for entry in file.entries()] == [b"3"]
    assert file.passed_over == {UNREAD_FILTERS: 2, MODULE_KEYS: 1}
    assert file.unread_keys == [b"0", b"1", b"2"]


def test_an_append_only_file_continues_only_a_filter_that_is_read() -> None:
    commands = request(b"BF.ADD", b"0", b"a") + request(b"BF.ADD", b"0", b"b")
    file = io.BytesIO(file_of(stored(flags=13, capacity=1)) + commands)
    value: Any = next(AppendOnly([file]).entries()).value
    assert value.bits == bits_of([b"a"], 64, 7)
    with pytest.raises(RdbError, match="Bloom filter whose format is not read"):
        AppendOnly([io.BytesIO(file_of(stored(flags=1)) + commands)])


@pytest.mark.parametrize("capacity", [100, 9000, 2_000_000])
def test_a_replica_that_defragments_between_writes_stays_equal(group: Group, capacity: int) -> None:
    group.run(f"BF.INSERT k CAPACITY {capacity} ITEMS a b c", "COPY k j")
    for number, _ in zip(range(20), group.follower.defragmenting(), strict=False):
        group.run(f"BF.ADD k {number}")
    assert not any(group.follower.defragmenting())
    group.restart_follower()
    assert group.run("BF.MEXISTS j a 0") == [True, False]
