"""`make release-check`: see "Releasing" in CONTRIBUTING.md."""

import os
import sys

import click

from tests.support.repository import ROOT
from tools.release_check.runner import Runner
from tools.release_check.steps import release_steps


@click.command()
@click.argument("names", nargs=-1, metavar="[STEP]...")
@click.option("--list", "is_listing", is_flag=True, help="Only print the state of the steps.")
@click.option("--again", is_flag=True, help="Also repeat what has passed.")
def main(names: tuple[str, ...], is_listing: bool, again: bool) -> None:
    """Run the checks before a release, or those whose names begin with a STEP.

    Exits with 1 unless all that this machine can run have passed on the present files.
    """
    steps = [*release_steps((os.environ.get("PYTHONS") or "python3.11 python3.14").split())]
    for name in names:
        if not any(step.name.startswith(name) for step in steps):
            raise click.UsageError(f"there is no step {name!r}; --list prints the names")
    steps = [step for step in steps if step.name.startswith(names or "")]
    runner = Runner(ROOT)
    if is_listing:
        runner.report(steps)
        return
    for step in steps if again else []:
        runner.forget(step)
    for step in steps:
        runner.run(step)
    sys.exit(0 if runner.report(steps) else 1)


if __name__ == "__main__":
    main()
