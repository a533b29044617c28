"""Runs all mutants, or the named ones: `python -m tests.mutants [NAME]...`."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable

import click

from tests.mutants import judging
from tests.mutants.judging import Verdict
from tests.mutants.mutant import Judge, Mutant, Script, Sim
from tests.mutants.registry import MUTANTS

JUDGES = {"simulation": Sim, "tests": Script}


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(sorted(MUTANTS)), metavar="[NAME]...")
@click.option("--seeds", default=300, show_default=True, help="The maximum per mutant.")
@click.option("--processes", default=os.cpu_count() or 1, help="Seeds to run in parallel.")
@click.option("--found-by", type=click.Choice([*JUDGES]), help="Only the bugs that this must find.")
def main(names: tuple[str, ...], seeds: int, processes: int, found_by: str | None) -> None:
    """Inject known bugs one at a time; exit with 1 if one is not found."""
    mutants = [MUTANTS[name] for name in names] if names else [*MUTANTS.values()]
    if found_by:
        mutants = [each for each in mutants if isinstance(each.judge, JUDGES[found_by])]
    sys.exit(survey(mutants, seeds, processes))


def survey(mutants: Iterable[Mutant], seeds: int, processes: int) -> int:
    """Run mutants, print the check that found each, and return the exit code."""
    mutants = [*mutants]
    found = 0
    for mutant in mutants:
        verdict = judging.judge(mutant, seeds, processes)
        problem = _problem(mutant.judge, verdict)
        found += not problem
        click.echo(line_of(mutant, verdict, problem))
    click.echo(f"{len(mutants)} mutants, {found} found")
    return 0 if found == len(mutants) else 1


def line_of(mutant: Mutant, verdict: Verdict, problem: str) -> str:
    """Return the line about one mutant."""
    seeds = str(verdict.seeds or "-")
    return f"{mutant.name} | {verdict.found_by} | {seeds} | {problem or verdict.seen}"


def _problem(judge: Judge, verdict: Verdict) -> str:
    """Return why a mutant does not count as found. Its check must pass without the bug."""
    if not verdict.is_found:
        return "NOT FOUND"
    silent = judging.acquit(judge, verdict)
    if silent.is_found:
        return f"NOT FOUND: the same is seen without the bug: {silent.seen}"
    return ""


if __name__ == "__main__":
    main()
