"""The results of a step, in a file that survives an interruption at any point."""

import json
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

WHOLE = ""
"""Names the step itself, as opposed to one of its test files."""


class Record(NamedTuple):
    """The result of a step or a test file, for the inputs with one fingerprint."""

    fingerprint: str
    has_failed: bool = False
    missing: str = ""
    """The programs for lack of which tests were skipped."""


def append_record(path: Path, name: str, record: Record) -> None:
    """Add a result, which replaces earlier ones of that name."""
    with path.open("a") as file:
        file.write("\n" + json.dumps([name, *record]))


def read_records(path: Path) -> dict[str, Record]:
    """Return the latest results by name, without those that were cut short."""
    records = {}
    for line in path.read_text().splitlines() if path.exists() else []:
        with suppress(ValueError):
            name, *fields = json.loads(line)
            records[name] = Record(*fields)
    return records
