"""Flushes are found in every form that a log has them in."""

from rafter_core.sessions.batch import (
    Batch,
    pack_after_chunks,
    pack_chunk,
    pack_commands,
    pack_payload,
)
from rafter_kv.data.machine.effects import pack_effects
from rafter_kv.tools.backup.archive_flushes import find_flushes


def entry(timestamp_ms: int, *command: bytes) -> bytes:
    return pack_payload(timestamp_ms, [Batch(1, 1, 1, 1, [[*command]])])


def test_flushes_are_found_in_batches_scripts_and_chunks_but_not_in_values() -> None:
    large = [[b"@5", b"FLUSHDB"]]
    blob = pack_commands(large)
    log = [
        b"",
        pack_chunk(1, 70, b"the log begins within a large batch"),
        entry(2, b"SET", b"FLUSHALL", b"FLUSHDB"),
        entry(3, b"FLUSHALL"),
        entry(4, b"FLUSHALL"),
        entry(5, *pack_effects(5, None, None, [pack_commands([[b"FLUSHDB"]])])),
        pack_chunk(6, 0, blob[:-4]),
        pack_chunk(6, len(blob) - 4, blob[-4:]),
        pack_after_chunks(7, Batch(1, 1, 1, 1, [*large])),
    ]
    assert find_flushes(log) == {
        "FLUSHALL": 3,
        "FLUSHDB of database 0": 5,
        "FLUSHDB of database 5": 7,
    }
