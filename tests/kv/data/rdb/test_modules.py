"""JSON documents in the format of a Redis module, in payloads and files."""

import io

import pytest

from rafter_core.features import FEATURE_LEVEL, JSON_LEVEL
from rafter_core.slices import finish
from rafter_kv.data.commands.newer_payloads import permitted
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.rdb.file_reader import (
    BINARY_DOCUMENTS,
    INDEXES,
    MODULE_KEYS,
    NAMED_KEYS_MAX,
    Entry,
    RdbFile,
)
from rafter_kv.data.rdb.file_writer import RdbWriter
from rafter_kv.data.rdb.inflation import glance_at
from rafter_kv.data.rdb.modules import module_id
from rafter_kv.data.rdb.payload import dump, dump_incrementally
from rafter_kv.data.rdb.values import JsonData
from rafter_kv.results import OK, Result
from tests.kv.data.rdb.kit import compressed, rdb_file, sealed
from tests.kv.data.rdb.old_forms import string
from tests.kv.data.slot_transfer.kit import Group

TEXT_ID = bytes.fromhex("81 45e25238df912c03")
BINARY = b"\x07" + TEXT_ID[:-1] + b"\x04\x05\x01\xf6\x00"
FOREIGN = b"\x07" + module_id("TSDB-TYPE", 3) + b"\x05\x011\x00"
BAD_DATA = "-ERR Bad data format"


def body(encoded_text: bytes) -> bytes:
    return b"\x07" + TEXT_ID + b"\x05" + encoded_text + b"\x00"


def group_at(level: int = FEATURE_LEVEL) -> Group:
    group = Group()
    group.trailer = [0, [], level]
    return group


def restore(group: Group, payload: bytes) -> Result:
    result: Result = group.run(permitted([b"RESTORE", b"k", b"0", payload]))
    return result


def test_a_document_is_written_as_one_string_whatever_its_parts() -> None:
    parts, expected = [JsonData(b"[1,"), JsonData(b"2]")], sealed(body(b"\x05[1,2]"), 8)
    assert dump(JsonData(b"[1,2]")) == finish(dump_incrementally(5, parts)) == expected
    file = io.BytesIO()
    writer = RdbWriter(file.write)
    writer.add(Entry(0, b"k", None, parts[0], iter(parts[1:])))
    writer.finish()
    record = b"\x07\x01k" + body(b"\x05[1,2]")[1:]
    assert file.getvalue() == rdb_file(b"\xfe\x00", record, version=10)


@pytest.mark.parametrize("version", [9, 11, 12, 80])
def test_restore_takes_any_spelling_from_level_5_on(version: int) -> None:
    payload, group = sealed(body(string(b'{ "a": 1E2 }')), version), group_at()
    assert DATA_COMMANDS[b"RESTORE"].needed_level([b"RESTORE", b"k", b"0", payload]) == JSON_LEVEL
    assert (restore(group, payload), group.run("JSON.GET k")) == (OK, b'{"a":100.0}')


@pytest.mark.parametrize("version", [11, 14])
@pytest.mark.parametrize("data", [body(b"\x011"), body(b"\x01{"), BINARY, FOREIGN])
def test_an_older_entry_fails_as_it_first_did(data: bytes, version: int) -> None:
    assert restore(group_at(JSON_LEVEL - 1), sealed(data, version)) == BAD_DATA


@pytest.mark.parametrize(
    "data",
    [
        *[body(string(text)) for text in (b"", b"{", b'"\xff"', b"1e999", b"[" * 129 + b"]" * 129)],
        body(b"\x011")[:-1],
        body(b"\x011\x02\x01"),
        b"\x07" + TEXT_ID + b"\x02\x01\x00",
        b"\x07" + TEXT_ID[:5],
        FOREIGN,
    ],
)
def test_a_bad_payload_is_refused_and_changes_nothing(data: bytes) -> None:
    group = group_at()
    assert (restore(group, sealed(data)), group.run("EXISTS k")) == (BAD_DATA, 0)


def test_the_leader_foresees_the_growth_of_a_compressed_document() -> None:
    payload, group = sealed(body(compressed(b"[%b0]" % (b"1e15," * 20_000)))), group_at()
    assert restore(group, payload) == OK
    assert 300_000 < group.machine.used_bytes <= glance_at(payload).memory_bytes_max < 1_000_000


def test_a_file_names_binary_documents_also_after_many_keys_of_other_modules() -> None:
    others = [b"\x07\x01%c%b" % (65 + at, FOREIGN[1:]) for at in range(NAMED_KEYS_MAX + 1)]
    indexes = [
        b"\xf7%b\x02\x01\x02\x01\x00" % module_id(name, 1) for name in ("ft_index0", "Vk-Search")
    ]
    data = rdb_file(*indexes, *others, b"\x07\x01b" + BINARY[1:], b"\x07\x01t" + body(b"\x011")[1:])
    file = RdbFile(io.BytesIO(data))
    assert [(entry.key, entry.value) for entry in file.entries()] == [(b"t", JsonData(b"1"))]
    assert file.passed_over == {INDEXES: 2, MODULE_KEYS: len(others), BINARY_DOCUMENTS: 1}
    assert file.unread_keys[NAMED_KEYS_MAX:] == [b"b"]
