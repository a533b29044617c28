from __future__ import annotations

import pytest

from rafter_kv.tools.cli.import_progress import shown_progress


def test_without_a_terminal_progress_is_printed_periodically(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    now = 100.0
    monkeypatch.setattr("time.monotonic", lambda: now)
    with shown_progress("dump.rdb", 4000) as progress:
        for keys in range(1, 2501):
            now += 0.01
            progress(keys, keys)
    assert capsys.readouterr().err.splitlines() == [
        "1,000 keys, 25% of the file, 100 keys/s",
        "2,000 keys, 50% of the file, 100 keys/s",
    ]
    with shown_progress("-", None) as progress:
        now += 20
        progress(100, 5)
    assert capsys.readouterr().err == "100 keys, 5 keys/s\n"
