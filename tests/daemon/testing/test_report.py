from __future__ import annotations

from rafterd.testing.report import (
    SHOWN_CHARACTERS,
    Fault,
    Finding,
    History,
    Operation,
    Outcome,
    Report,
    SimulationFailed,
    shown,
)


def test_a_failure_shows_the_events_the_difference_and_how_to_reproduce_it() -> None:
    finding = Finding("nodes differ", ["state of node 1: 5"], "a clock is read")
    error = SimulationFailed(7, finding, ["  1.0  node 1 crashes"], [b"add"])
    assert str(error).splitlines() == [
        "seed 7: nodes differ",
        "",
        "What happened, in seconds of virtual time:",
        "  1.0  node 1 crashes",
        "",
        "What differs:",
        "  state of node 1: 5",
        "",
        "Likely cause: a clock is read",
        "",
        "To reproduce: simulate(..., seeds=[7])",
    ]
    assert (error.seed, error.commands) == (7, [b"add"])


def test_empty_sections_have_no_titles() -> None:
    error = SimulationFailed(7, Finding("nodes differ"), [], [])
    assert str(error).splitlines()[::2] == [
        "seed 7: nodes differ",
        "To reproduce: simulate(..., seeds=[7])",
    ]


def test_a_long_value_is_shown_in_part_with_its_length() -> None:
    assert shown(b"short") == "b'short'"
    assert shown("x" * 1000).endswith("... (1002 characters)")
    assert len(shown("x" * 1000)) < SHOWN_CHARACTERS + 30


def test_a_history_has_the_commands_that_are_done() -> None:
    done = Operation(1, b"a", None, 0.0, 1.0, Outcome.DONE)
    lost = Operation(1, b"b", None, 0.0)
    answer = Operation(1, None, "value", 0.0, 1.0, Outcome.DONE)
    assert History(1, [done, lost, answer], [b"a"], None).done == [done]


def test_a_report_counts_what_was_tried() -> None:
    report = Report([1, 2], commands=9, questions=3, seconds=4.2)
    assert str(report).endswith("faults: none")
    report.faults[Fault.PAUSE] += 2
    assert str(report) == "2 seeds, 9 commands, 3 answers, 4 s of virtual time\nfaults: pause 2"
