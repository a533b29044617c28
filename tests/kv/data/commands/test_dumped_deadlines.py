"""Deadlines of fields leave a group as wall-clock times, and enter it as group times."""

from typing import Any

import pytest

from rafter_kv.data.commands.newer_payloads import NEWER
from rafter_kv.data.machine.wall_times import in_group_time, with_wall_times
from rafter_kv.data.rdb.payload import load
from rafter_kv.tools.backup.backup_entries import snapshot_content
from tests.kv.data.slot_transfer.kit import Group

AHEAD_MS = 7000


def ask(group: Group, line: str, *more: bytes) -> Any:
    command = [*line.encode().split(), *more]
    return with_wall_times([command], [group.run(in_group_time(command, AHEAD_MS))], AHEAD_MS)[0]


@pytest.mark.parametrize(
    "line",
    [
        "HEXPIREAT h 2000 FIELDS 1 EXAT",
        "HPEXPIREAT h 2000000 NX FIELDS 1 EXAT",
        "HGETEX h pxat 2000000 FIELDS 1 EXAT",
        "HSETEX h FXX EXAT 2000 FIELDS 1 EXAT 5",
    ],
)
def test_commands_take_and_return_wall_clock_times(line: str) -> None:
    group = Group()
    group.run("HSET h EXAT 5 other 1")
    ask(group, line)
    assert group.machine.next_deadline_ms == 2_007_000
    assert ask(group, "HEXPIRETIME h FIELDS 3 EXAT other none") == [2000, -1, -2]
    assert group.run("HGET h EXAT") == b"5"


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 3000])
def test_dumps_and_backups_hold_wall_clock_times(count: int) -> None:
    group, deadlines = Group(), {b"0": 3_000_000, b"1": 2_000_000}
    group.run("HSET h " + " ".join(f"{number} some-long-value" for number in range(count)))
    for field, deadline_ms in deadlines.items():
        ask(group, f"HPEXPIREAT h {deadline_ms} FIELDS 1", field)
    payload = ask(group, "DUMP h")
    dumped: Any = load(payload)
    assert (len(dumped.fields), dumped.deadlines) == (count, deadlines)
    assert ask(group, "RESTORE h 0", payload, b"REPLACE", NEWER) == "+OK"
    assert group.run("HPEXPIRETIME h FIELDS 2 0 1") == [3_007_000, 2_007_000]
    entries = snapshot_content(group.machine.save_snapshot(group.machine.prepare_image()), AHEAD_MS)
    entry: Any = next(entries)
    parts = [entry.value, *entry.more]
    assert {field: ms for part in parts for field, ms in part.deadlines.items()} == deadlines
