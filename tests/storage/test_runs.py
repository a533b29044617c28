"""The file `runs`, as a release has stored it."""

import pytest

from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.runs import Mark, Run, Runs, begin_run, lacks, load_runs, pack_runs

STORED = (
    b'010dac9e935c3d2f\n{"format": 1, "own": [[1, 11, 4], [2, 22, 0]], '
    b'"marks": [[3, [33, [7, 77, 2]]]], "refused_by": 0}\n'
)
RUNS = Runs([Run(1, 11, 4), Run(2, 22)], {3: Mark(33, Run(7, 77, 2))})


def test_a_stored_file_is_read_and_continued(tmp_path):
    (tmp_path / "runs").write_bytes(STORED)
    assert load_runs(REAL_FILE_SYSTEM, tmp_path) == RUNS
    begin_run(REAL_FILE_SYSTEM, tmp_path)
    runs = load_runs(REAL_FILE_SYSTEM, tmp_path)
    assert (runs.own[:2], runs.own[2].number, runs.marks) == (RUNS.own, 3, RUNS.marks)


def test_a_corrupt_file_is_replaced_by_one_that_no_peer_calls_old(tmp_path):
    (tmp_path / "runs").write_bytes(STORED.replace(b"22", b"23"))
    with pytest.raises(ValueError, match="checksum"):
        load_runs(REAL_FILE_SYSTEM, tmp_path)
    begin_run(REAL_FILE_SYSTEM, tmp_path)
    assert not lacks(pack_runs(load_runs(REAL_FILE_SYSTEM, tmp_path).own), Run(2, 22, 9))


def test_only_a_mark_beyond_the_runs_proves_an_old_copy():
    packed = pack_runs(RUNS.own)
    assert not any(lacks(packed, run) for run in (Run(1, 11, 4), Run(2, 22, 9)))
    assert all(lacks(packed, run) for run in (Run(1, 11, 5), Run(1, 12), Run(2, 23), Run(3, 33)))
