"""The comparison of versions tells which one takes more CPU."""

import os
from pathlib import Path

import pytest

from bench.versions import __main__ as versions
from bench.versions.bystanders import TROUBLES, observe
from bench.versions.loads import LOADS
from tests.support.raw_client import RawClient


def test_a_gain_divides_the_time_of_the_first_version_by_that_of_another():
    starts = [[[6.0, 6.0, 60.0], [3.0, 3.0, 3.0]], [[6.0, 6.0, 6.0], [2.0, 2.0, 9.0]]]
    time, gain = versions.figures("load", starts)
    assert (time.value, gain.value, gain.unit) == (6.0, 2.5, "gain ± 0.500")


def test_a_gain_below_the_minimum_fails():
    rows = [*versions.figures("load", [[[0.45], [0.5]]])]
    versions.require_gain(rows, 0.85)
    with pytest.raises(SystemExit, match=r"for: load, version 2$"):
        versions.require_gain(rows, 0.95)


@pytest.mark.long
def test_every_load_is_measured_and_a_wrong_reply_is_noticed():
    cores = os.sched_getaffinity(0)
    with versions.running(Path(__file__).parents[2], 1) as cluster:
        with versions.on_one_core(versions.shards(cluster)):
            for load in LOADS.values():
                ((time,),) = versions.measure([cluster], load, 1)
                assert time > 0
        assert os.sched_getaffinity(0) == cores
        with RawClient(cluster[1].client_port) as client:
            client.command(b"FLUSHALL")
        with pytest.raises(ValueError, match=r"but received b'\$-1"):
            versions.measure([cluster], LOADS["get-1"], 1)


def test_a_missing_bullmq_is_reported_only_if_it_is_needed(tmp_path):
    assert "make programs" in versions.setup_problem([], ["bullmq"], tmp_path)
    assert not versions.setup_problem([], ["get-1"], tmp_path)


@pytest.mark.slow
def test_a_compiled_version_is_not_compared_with_an_interpreted_one(tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    for version in (old, new):
        for package in ("rafterd", "rafter_kv"):
            (version / package).mkdir(parents=True)
            (version / package / "__init__.py").touch()
        (version / "rafter_kv/compilation.py").write_text(f"is_compiled = lambda: {version == new}")
        assert not versions.setup_problem([version, version], [])
    assert f"only {new} would run compiled" in versions.setup_problem([old, new], [])


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", TROUBLES)
def test_a_bystander_gets_no_errors(name):
    with TROUBLES[name](Path(__file__).parents[2]) as node:
        errors, _latency = observe(name, node)
    assert errors.value == 0
