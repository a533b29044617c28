"""The calculations and tables of bench.compare."""

from __future__ import annotations

import os

import pytest

from bench.compare import table
from bench.compare.comparison import Measured, missing_packages
from bench.compare.failover import first_acknowledged
from bench.compare.load import Run, quantile, read
from bench.compare.rafter_members import check_config
from bench.compare.rows import ROWS
from bench.compare.storage import memory_of

RUN = Run(rate=100, p50_ms=1, p99_ms=9, cpu_us=50, load_cpu_us=5, other_cores=0)


def test_quantiles_are_those_of_the_counted_latencies() -> None:
    latencies = [(10.0, 50), (20.0, 48), (30.0, 2)]
    assert [quantile(latencies, share) for share in (0.1, 0.5, 0.51, 0.98, 0.99)] == [
        10, 10, 20, 20, 30,
    ]  # fmt: skip


def test_a_load_reports_its_changed_parameters() -> None:
    row = ROWS[0].with_other(2000, 50)
    assert (row.title, row.clients, row.keys) == ("SET, 2,000 clients, 50 keys", 2000, 50)
    assert ROWS[0].with_other(None, None) == ROWS[0]


def test_figures_are_for_each_second_and_for_each_command() -> None:
    run = read({
        "seconds": 2.0, "commands": 1000, "errors": 1, "first_error": "no",
        "latencies_us": [[5000, 9]], "servers_cpu_seconds": 0.5,
        "load_cpu_seconds": 0.01, "other_cpu_seconds": 1.0,
    })  # fmt: skip
    assert run == Run(500, 5, 5, 500, 10, 0.5, 1, "no")


def test_the_first_write_that_counts_was_sent_when_the_leader_was_gone() -> None:
    writes = [(1, 2), (9, 11), (8, 12), (10, 13), (11, 14)]
    assert first_acknowledged(writes, sent_from=10) == 13
    with pytest.raises(RuntimeError, match="no write was acknowledged"):
        first_acknowledged(writes, sent_from=12)


def test_a_line_shows_the_median_and_the_ratio_to_rafter() -> None:
    rates = {"rafter": (100, 900, 300), "etcd": (200, 100, 150)}
    measured = [
        Measured(ROWS[0], server, tuple(RUN._replace(rate=rate) for rate in found))
        for server, found in rates.items()
    ]
    ours, etcd = table.cells(measured)
    assert ours[1:] == ("rafter", "300", "1.00", "9.00", "50.0", "", "")
    assert etcd[1:] == ("etcd", "150", "1.00", "9.00", "50.0", "", "2.00")


def test_other_writes_are_compared_with_set_under_the_same_conditions() -> None:
    rows = {row.name: row for row in ROWS}
    measured = [
        Measured(rows[name], server, tuple(RUN._replace(cpu_us=cpu_us) for cpu_us in found))
        for name, server, found in (
            ("set-512", "rafter", (1, 1, 1)),
            ("set-64", "redis", (2, 2, 2)),
            ("set-64", "rafter", (10, 40, 20)),
            ("hset-64", "rafter", (12, 48, 100)),
            ("lpush-rpop-64", "redis", (1, 1)),
            ("zadd-50x16", "rafter", (9, 9, 9)),
        )
    ]
    assert [line[6] for line in table.cells(measured)] == ["", "", "", "1.20", "0.50", ""]


def test_failed_commands_are_reported() -> None:
    failed = RUN._replace(errors=3, first_error="TIMEOUT")
    measured = [Measured(ROWS[0], "rafter", (RUN, failed))]
    assert f"{ROWS[0].title}: 3 commands failed at rafter: TIMEOUT" in table.notes(measured)
    assert not any("failed" in note for note in table.notes([Measured(ROWS[0], "rafter", (RUN,))]))


def test_a_table_can_be_markdown(capsys: pytest.CaptureFixture[str]) -> None:
    table.show(("load", "server", "ops/s"), [("SET", "etcd", "7")], as_markdown=True)
    assert capsys.readouterr().out.splitlines() == [
        "| load | server | ops/s |", "| --- | --- | ---: |", "| SET | etcd | 7 |",
    ]  # fmt: skip


@pytest.mark.parametrize("line", ["sync=1", "storage.sync=inline", "storage", "[storage]"])
def test_an_invalid_configuration_line_is_refused(line: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        check_config([line])
    check_config(['storage.sync="inline"', "cluster.groups=3"])


def test_packages_that_are_missing_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    assert {"etcd-server", "golang-go"} <= set(missing_packages(["rafter", "etcd"]))
    assert "redis-server" not in missing_packages(["rafter", "etcd"])


def test_memory_is_that_of_the_process() -> None:
    before = memory_of([os.getpid()])
    ballast = b"x" * (64 << 20)
    assert 60 << 20 < memory_of([os.getpid()]) - before < 80 << 20
    assert len(ballast) == 64 << 20
