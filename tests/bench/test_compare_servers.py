"""Tests of bench.compare with real servers: a short run of each, a killed leader, a restart."""

from __future__ import annotations

import sys
import time

import pytest

from bench.compare.__main__ import main
from bench.compare.comparison import measure, missing_packages, running
from bench.compare.failover import seconds_without_writes
from bench.compare.rafter_members import Settings
from bench.compare.redis_members import RedisMembers
from bench.compare.rows import ROWS, SERVERS, Row
from bench.compare.storage import CONTENTS, Content, measure_storage

MISSING = missing_packages(SERVERS)
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {' '.join(MISSING)}"),
    pytest.mark.timeout(600),  # the first one builds the load generator
]
MIXED = Row("mixed", "GET and SET", clients=4, get_percent=50, keys=100)


@pytest.mark.parametrize("server", SERVERS)
def test_every_server_takes_the_load(server: str) -> None:
    with running(server, Settings()) as members:
        run = measure(members, MIXED, seconds=0.3)
        if not isinstance(members, RedisMembers):
            began = time.monotonic()
            assert 0 < seconds_without_writes(members) < time.monotonic() - began
    assert run.rate > 0
    assert run.cpu_us > 0
    assert (run.errors, run.first_error) == (0, "")


@pytest.mark.parametrize(
    ("server", "name"), [("rafter", "zadd-50x16"), ("redis", "lpush-rpop-50x16")]
)
def test_writes_to_collections_do_their_work(server: str, name: str) -> None:
    (row,) = [row for row in ROWS if row.name == name]
    with running(server, Settings()) as members:
        run = measure(members, row, seconds=0.2)
    assert run.rate > 0
    assert (run.errors, run.first_error) == (0, "")


@pytest.mark.parametrize("server", ["rafter", "redis"])
@pytest.mark.parametrize(("content", "keys"), [(CONTENTS[0], 3000), (CONTENTS[-1], 300)])
def test_a_server_is_measured_with_the_keys_that_it_had(
    server: str, content: Content, keys: int
) -> None:
    told: list[str] = []
    stored = measure_storage(server, content, 3000, Settings(), told.append, rest_seconds=0)
    assert stored.keys == keys
    assert stored.start_seconds > 0
    assert stored.memory_bytes > 1 << 20
    assert len(told) == 2


def test_the_command_prints_a_line_for_each_server(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    words = "--row set-50x16 --only redis --only etcd --seconds 0.2 --rounds 2 --markdown"
    monkeypatch.setattr(sys, "argv", ["compare", *words.split()])
    main()
    shown = capsys.readouterr()
    lines = [line.split(" | ") for line in shown.out.splitlines() if line.startswith("| SET")]
    assert [line[1] for line in lines] == ["Redis"]  # etcd has no pipelining
    assert float(lines[0][2].replace(",", "")) > 0
    assert shown.err.count("set-50x16 redis") == 2


@pytest.mark.parametrize(
    "words", ["--row set-50x16 --only etcd", "--row failover --only redis", "--storage --only etcd"]
)
def test_an_unsupported_server_is_not_measured(monkeypatch: pytest.MonkeyPatch, words: str) -> None:
    monkeypatch.setattr(sys, "argv", ["compare", *words.split()])
    with pytest.raises(SystemExit, match="cannot take part in that"):
        main()
