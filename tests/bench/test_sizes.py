"""Every row of `python -m bench sizes` runs, and its verdicts follow from the figures."""

from dataclasses import replace

import pytest

from bench.sizes import stages
from bench.sizes.__main__ import failures, summary
from bench.sizes.cells import Cell, Side, cells_of
from bench.sizes.data import Call, Seed
from bench.sizes.loads import Requests
from bench.sizes.rows import ROWS, Row
from bench.sizes.stages import Stage

ROW = Row("GET", Requests("GET k"), (10, 100, 1000), "values")
SEPARATE = (
    Stage.TLS, Stage.GATEWAY, Stage.EVICTION, Stage.TOOLS, Stage.LIBRARY, Stage.LIBRARY_SOCKET,
)  # fmt: skip


def run_once(server: stages.Server, rows: list[Row]) -> None:
    for row in rows:
        with row.load.prepared(server, Seed.of(1), 3) as run:
            assert run(1 if row.stage is Stage.TOOLS else 2) > 0, row.title


def test_every_row_of_a_plain_node_runs_and_a_refusal_is_reported() -> None:
    with stages.rafter(Stage.PLAIN) as server:
        run_once(server, [row for row in ROWS if row.stage not in SEPARATE])
        cell = Cell(replace(ROW, load=Requests("GET")), 1, 10, 1, None)
        cell.measure({Side.OURS: server}, Seed.of(0))
    assert "wrong number" in str(cell)
    assert [*failures([cell], True)] == ["refused cells: 1"]


@pytest.mark.long
@pytest.mark.parametrize("stage", SEPARATE)
def test_every_row_with_servers_of_its_own_runs(stage: Stage) -> None:
    with stages.rafter(stage) as server:
        run_once(server, [row for row in ROWS if row.stage is stage])


def test_the_notation_expands_words_values_and_fills() -> None:
    call = Call(Seed.of(0), 2, 7)
    assert [[*each] for each in call.commands("DEL <names,k{i}>; set s {n*3//2} 2; GET a~b")] == [
        [b"DEL", "k7:0000000", "k7:0007919"],
        ["SADD", "s", "member:0015838"],
        [b"GET", b"a b"],
    ]


def test_a_seed_repeats_its_sizes_and_data_and_another_changes_them() -> None:
    def drawn(seed: int) -> tuple[list[int], str]:
        return [cell.size for cell in cells_of(ROW, 1, seed, 2)], Call(Seed.of(seed), 99).member

    assert drawn(0)[0] == [20, 200, 2000]
    assert drawn(1) == drawn(1)
    assert all(one != other for one, other in zip(drawn(1), drawn(2), strict=True))


def measured(row: Row, ours: list[int], control: Side, theirs: list[int]) -> list[Cell]:
    cells = cells_of(row, 1, 0, 1)
    for cell, own, other in zip(cells, ours, theirs, strict=True):
        cell.microseconds = {Side.OURS: own, control: other}
    return cells


def test_a_jump_in_the_cost_per_unit_is_a_cliff_unless_redis_has_it_too() -> None:
    cells = measured(ROW, [40, 400, 12_000], Side.REDIS, [10, 100, 1000])
    assert str(cells[2]) == "1,000: 12,000 (12.0)!^"
    assert [*failures(cells, False)] == ["cliffs: 1", "cells above their bound: 1"]
    cells = measured(ROW, [40, 400, 12_000], Side.REDIS, [10, 100, 3000])
    assert [*failures(cells, False)] == []
    assert [*failures(cells, True)] == ["the mean is 4.00, above 2.0"]


def test_without_redis_a_flat_row_shows_its_gain_and_must_not_triple() -> None:
    cells = measured(replace(ROW, is_flat=True), [10, 25, 100], Side.OTHER_BUILD, [20, 50, 200])
    assert [cell.is_cliff for cell in cells] == [False, False, True]
    lines = [" ".join(line.split()) for line in summary(cells)]
    assert "values [2.00]" in lines
    assert lines[-2:] == ["Cliffs:", "values: GET = 1,000: 100 [2.00]!"]
