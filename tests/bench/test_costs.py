import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from bench.costs.__main__ import by_size, summary, too_fast_growing
from bench.costs.across import ACROSS, OTHER_KEYS, growing_across
from bench.costs.data import KINDS, Placeholders
from bench.costs.matrix import Cell, Matrix, Server
from bench.costs.samples import SAMPLES, Sample, Work
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.slots import group_by_slot, slot_of
from tests.cluster.kit import running_cluster
from tests.support.waiting import wait_for


def test_every_data_command_has_a_sample() -> None:
    names = {name.decode() for name in DATA_COMMANDS if not name.startswith(b"RAFTER.")}
    assert {sample.name for sample in SAMPLES} == names


def test_every_sample_runs_without_an_error(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, groups=1, shards=1) as cluster:
        wait_for(cluster[1].has_all_commands)
        with closing(Server(cluster[1].client_port, [os.getpid()])) as server:
            for kind in KINDS:
                server.fill(kind, 10, 2)
                values = Placeholders(10, 2)
                for sample in (sample for sample in SAMPLES if sample.kind == kind):
                    for is_script in {False, sample.is_for_scripts}:
                        assert server.seconds(sample, [values.next(True)], is_script) > 0
            with pytest.raises(RuntimeError, match="wrong number"):
                server.seconds(Sample("word", Work.FEW, "GET"), [{}], False)


class CopyingServer(Server):
    """Executes the calls, but reports a linear cost for SINTER and a constant one for others."""

    def seconds(self, sample: Sample, calls: list[dict[str, object]], is_script: bool) -> float:
        super().seconds(sample, calls[:1], is_script)
        return len(calls) * (int(str(calls[0]["size"])) if sample.name == "SINTER" else 1) / 1e6


def test_the_samples_across_groups_run_and_their_growth_is_reported(tmp_path: Path) -> None:
    owners = group_by_slot(2)
    assert owners[slot_of(b"key:0")] != owners[slot_of(OTHER_KEYS["few"].encode())]
    with running_cluster(tmp_path, 1, groups=2, shards=1) as cluster:
        wait_for(cluster[1].has_all_commands)
        with closing(CopyingServer(cluster[1].client_port, [os.getpid()])) as server:
            assert [*growing_across(server, ACROSS, (30, 300))] == [
                "SINTER {k} {few} grows too fast across groups: 30 µs at 30 members, 300 µs at 300"
            ]


class LinearMatrix(Matrix):
    def __init__(self) -> None:
        pass

    def cells(
        self, samples: list[Sample], size: int, is_plain: bool = False, repetitions: int = 1
    ) -> Iterator[Cell]:
        return (Cell(sample, size, not is_plain, False, size / 100, 1) for sample in samples)


def test_linear_growth_and_high_ratios_are_reported() -> None:
    samples = [Sample("hash", Work.FEW, "HLEN {k}"), Sample("hash", Work.BULK, "HKEYS {k}")]
    assert [*too_fast_growing(LinearMatrix(), samples)] == [
        "HLEN grows too fast: 100.0 µs at 10,000 members, 1000.0 µs at 100,000"
    ]
    cells = [cell for size in (100, 2000, 3000) for cell in LinearMatrix().cells(samples, size)]
    assert [cell.is_too_slow for cell in cells] == [False, False, True, False, True, False]
    assert "| HLEN | hash | 3,000 | scattered | 30.0 | 1.0 | 30 |" in summary(cells)
    assert "2,000" not in summary(cells)


def test_documents_have_a_table_without_redis() -> None:
    samples = [Sample("document", Work.BULK, "JSON.GET {k}")]
    matrix = Matrix(PacedServer(0), PacedServer(999), 0.006, 1000)
    cells = [cell for size in (10, 2000) for cell in matrix.cells(samples, size)]
    assert not any(cell.is_too_slow for cell in cells)
    assert "| `JSON.GET key` | 100 | 100 |" in by_size(cells)


def test_the_table_of_documents_takes_the_cells_of_a_whole_run() -> None:
    cells = [Cell(sample, 10, False, False, 100.0, 1.0) for sample in SAMPLES]
    rows = [line for line in by_size(cells).splitlines() if line.startswith("| `")]
    assert len(rows) == sum(sample.kind == "document" for sample in SAMPLES)


class PacedServer(Server):
    """Its first pipelines are disturbed, and take a hundred times as long."""

    def __init__(self, disturbed: int) -> None:
        self.disturbed = disturbed

    def fill(self, kind: str, size: int, key_count: int) -> None:
        pass

    def wait_idle(self) -> None:
        pass

    def seconds(self, sample: Sample, calls: list[dict[str, object]], is_script: bool) -> float:
        self.disturbed -= 1
        return len(calls) * (1e-2 if self.disturbed >= 0 else 1e-4)


@pytest.mark.parametrize(
    ("work", "size", "disturbed", "fails"),
    [(Work.FEW, 400, 3, False), (Work.FEW, 400, 999, True), (Work.BULK, 10, 999, True),
     (Work.BULK, 400, 999, False)],
)  # fmt: skip
def test_a_cell_fails_if_it_stays_slow_and_touches_few_members(
    work: Work, size: int, disturbed: int, fails: bool
) -> None:
    matrix = Matrix(PacedServer(disturbed), PacedServer(0), 0.006, 1000)
    assert next(matrix.cells([Sample("hash", work, "HLEN {k}")], size)).is_too_slow is fails


class BusyServer(PacedServer):
    """It is disturbed by background work, until that is awaited."""

    def wait_idle(self) -> None:
        self.disturbed = 0


def test_background_work_does_not_confirm_a_slow_cell() -> None:
    matrix = Matrix(BusyServer(999), PacedServer(0), 0.006, 1000)
    assert not next(matrix.cells([Sample("hash", Work.FEW, "HLEN {k}")], 400)).is_too_slow
