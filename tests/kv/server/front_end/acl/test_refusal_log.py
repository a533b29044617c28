import time

import pytest

from rafter_kv.server.front_end.acl.refusal_log import ENTRIES_MAX, JOINED_MS, Refusal, RefusalLog


def entries(log: RefusalLog) -> list[Refusal]:
    return [Refusal(*fields) for fields in log.listed()]


@pytest.mark.interpreted
def test_the_same_refusal_is_counted_for_a_minute(monkeypatch: pytest.MonkeyPatch) -> None:
    now_ms = 1_000_000
    monkeypatch.setattr(time, "time_ns", lambda: now_ms * 1_000_000)
    log = RefusalLog(1, 2)
    log.add(b"key", b"toplevel", b"x", b"bob", b"first")
    now_ms += JOINED_MS
    log.add(b"key", b"toplevel", b"x", b"bob", b"second")
    log.add(b"key", b"toplevel", b"x", b"eve", b"other")
    now_ms += 1
    log.add(b"key", b"toplevel", b"x", b"bob", b"third")
    found = [(entry.number, entry.count, entry.client) for entry in entries(log)]
    assert found == [(1, 2, b"second"), (3, 1, b"other"), (5, 1, b"third")]


def test_old_entries_are_dropped_and_long_names_are_truncated() -> None:
    log = RefusalLog()
    for number in range(ENTRIES_MAX + 5):
        log.add(b"key", b"toplevel", b"%d" % number + b"x" * 1000, b"bob", b"")
    found = entries(log)
    assert len(found) == ENTRIES_MAX
    assert found[0].about.startswith(b"5x")
    assert len(found[0].about) == 128
    log.clear()
    assert log.listed() == []
