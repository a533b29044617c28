"""Snapshots, backups and logged migrations from before feature level 4 are still read."""

import base64
import lzma

import msgpack
import pytest

from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.slot_transfer.commands import COPY
from rafter_kv.tools.backup.backup_entries import SnapshotCounts, snapshot_content
from tests.kv.data.slot_transfer.kit import Group, Move

LONG = "x" * 70_000
COMMANDS = [
    "SET text a PXAT 5000000", "HSET hash a 1", "SADD set 1 2", "ZADD sorted 1 a",
    "XADD stream 1-1 a b", f"RPUSH list a {LONG} {LONG}", f"XADD long 1-1 a {LONG}",
]  # fmt: skip
RECORDED = (
    "/Td6WFoAAATm1rRGAgAhARYAAAB0L+Wj6aCgAsddAEljFAADAf9w3J7pd8zZkit7bHgcp8TKcrsE64tIRsw2H99WHH3m"
    "qoidLggFmnKmZ7mhYYlrlnRQNaZVqMVhgh6t5WpalWhbFFpUpOteiwrZV/vgjNQQ6TNnmhHHRXoUUcQYqvgVhzzH6s2k"
    "3K8KLV0ANssCiOKT4bJ2K1XTEI01QMRQ+sv5Ne4Dp5Q1I+JRtXRWK0+jbdE159ZzU0X/bOWX1nd0woMy7DF7Wt5J+s8a"
    "NmeYILbMRVG9HjWoVuyx/c5kq7j0FqVbnYILwIYymcBHSKeLc1UxZAiOKwc8M12KZ1ok6YZKXI6YulMm0HuJ7l2He6qk"
    "SIPDJYbKKf6v+N5qIv+JzcBuB/TFqzK3U17rDsOdP3PT2ZrYYBnG+1hCxZrMqWK2ojCk9/63Cn8YoZHg0nQ8yFStIM6A"
    "0/aBolok/JS6npeOCiqgvyggQI8Eo+DkPz0+0zP5bpytXPsneiQvq1yPYNKDZ7/fkv2LisOnnt3Oxn8EESOZWvgXSOUm"
    "5cb5bb6x/6+Noy3yG0cLYI8llCIpAIl4XgfMhti838nDSNogPdOE2s5ecUjwz4jYleC9krH0oGJhGqLJDA507RGo+jEj"
    "VdPpEhbcx/O0ipHY+ifgQFrZ6Hp1s4uwBpLOLj91zQi/mWfD3OskBFeFz6tn9PPAxkQgAiUmruBD7546asG6laIBLHDr"
    "hpBkp/6utQ/fqltIoFwDZGlr4gc0rjqoHgQxAnhcgLIkiE+CKwQ/7c6xJxhcWYbUsNVdDOsuoRAgstiXjUoKgdOfBV8k"
    "xis7v0Np3pygyrp+cGb+wuOje42KofG8k04t9ogU7bwvD9hAXqIAeK665d/Es4j0jP1X80Kt3lmly15TKs8PNZ386xAm"
    "ITBtbUVRb2gUUjob+qRWeei3yRtspRfoYZb0IjN8k6tqMrF+cUZxCCJ3C52lx5TuTzlS9gAASc3OOccVtrgAAeMFocEm"
    "ALIzAT2xxGf7AgAAAAAEWVo="
)
"""What 0.8.0 writes for those keys: snapshots at levels 2 and 3, and a migration at level 2."""
IMAGES, CHUNKS = msgpack.unpackb(lzma.decompress(base64.b64decode(RECORDED)))


def entries_of(image: list[bytes]) -> dict[bytes, object]:
    entries = (each for each in snapshot_content(image, 0) if isinstance(each, Entry))
    return {each.key: (each.expires_ms, each.value, *each.more) for each in entries}


@pytest.mark.parametrize("level", [2, 3])
def test_a_snapshot_has_all_keys(level: int) -> None:
    expected, restored = Group(), Group()
    expected.run(*COMMANDS)
    restored.machine.recover_from_snapshot([IMAGES[level - 2]])
    assert restored.stored() == expected.stored()


def test_a_backup_of_level_2_has_all_keys() -> None:
    group, counts = Group(), SnapshotCounts()
    group.run(*COMMANDS)
    counts.take([IMAGES[0]])
    assert counts.keys == len(COMMANDS)
    image = [*group.machine.save_snapshot(group.machine.prepare_image())]
    assert entries_of([IMAGES[0]]) == entries_of(image)


def test_a_logged_migration_brings_all_keys() -> None:
    move = Move()
    move.source.run(*COMMANDS)
    move.begin()
    for number, chunk in enumerate(CHUNKS):
        assert move.target.migrate(COPY, number, 0, chunk) == []
    assert move.target.stored() == move.source.stored()
    move.export.close()
