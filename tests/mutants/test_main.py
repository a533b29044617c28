"""The output and exit code of `make mutants`, with fake checks."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from tests.mutants import __main__, judging
from tests.mutants.judging import Verdict
from tests.mutants.mutant import Judge, Mutant, Sim
from tests.mutants.registry import MUTANTS

FIRST = Mutant("first", "it forgets", (), Sim(()))
SECOND = Mutant("second", "it lies", (), Sim(("drop",)))
SEEN = Verdict("two leaders", "simulation", 7, 9)
NOTHING = Verdict("", "simulation", 300)


def survey(
    monkeypatch: pytest.MonkeyPatch,
    verdicts: dict[str, Verdict],
    without_bug: Verdict = NOTHING,
) -> int:
    def judge(mutant: Mutant, _seeds: int, _processes: int) -> Verdict:
        return verdicts[mutant.name]

    def acquit(_judge: Judge, _verdict: Verdict) -> Verdict:
        return without_bug

    monkeypatch.setattr(judging, "judge", judge)
    monkeypatch.setattr(judging, "acquit", acquit)
    return __main__.survey([FIRST, SECOND], 300, 1)


def test_a_line_for_each_mutant_and_a_count_at_the_end(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    script = Verdict("assert 1 == 2", "test_that")
    assert survey(monkeypatch, {"first": SEEN, "second": script}) == 0
    assert capsys.readouterr().out.splitlines() == [
        "first | simulation | 7 | two leaders",
        "second | test_that | - | assert 1 == 2",
        "2 mutants, 2 found",
    ]


def test_a_mutant_that_nobody_finds_is_a_failure(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert survey(monkeypatch, {"first": SEEN, "second": NOTHING}) == 1
    assert capsys.readouterr().out.splitlines()[1:] == [
        "second | simulation | 300 | NOT FOUND",
        "2 mutants, 1 found",
    ]


def test_a_failure_that_also_occurs_without_the_mutant_does_not_count(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert survey(monkeypatch, {"first": SEEN, "second": SEEN}, without_bug=SEEN) == 1
    lines = capsys.readouterr().out.splitlines()
    assert lines[-1] == "2 mutants, 0 found"
    assert "the same is seen without the bug: two leaders" in lines[0]


def test_the_two_campaigns_together_inject_every_bug_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(judging, "judge", lambda *_: SEEN)
    monkeypatch.setattr(judging, "acquit", lambda *_: NOTHING)
    names = [
        line.partition(" | ")[0]
        for kind in ("simulation", "tests")
        for line in CliRunner().invoke(__main__.main, ["--found-by", kind]).output.splitlines()[:-1]
    ]
    assert sorted(names) == sorted(MUTANTS)
