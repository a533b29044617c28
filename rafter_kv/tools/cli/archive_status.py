"""The archives in the reply to RAFTER.STATUS, for `status`, `health` and the status page."""

from __future__ import annotations

from collections.abc import Iterator

from rafter_kv.client.cluster_status import ClusterStatus, Record, number_of, records_of
from rafter_kv.terminal.output import cell_text


def archives_of(status: ClusterStatus) -> list[Record]:
    """Return the archives that the cluster knows. There are none below feature level 4."""
    return records_of(status.others.get("archives", []))


def archive_problems(status: ClusterStatus) -> Iterator[str]:
    """Yield a line for each late archive."""
    for row in archives_of(status):
        if row.get("late"):
            yield f"archive {cell_text(row.get('name'))} is late: {_reach(row)}"


def archive_ages(status: ClusterStatus) -> Iterator[str]:
    """Yield the age of each archive, without what only authenticated users may see."""
    for row in archives_of(status):
        yield f"Archive {cell_text(row.get('name'))}: {_reach(row)}"


def archive_details(status: ClusterStatus) -> Iterator[str]:
    """Yield the location, age, archiver and last error of each archive."""
    for row in archives_of(status):
        name, location, archiver, error = (
            cell_text(row.get(field)) for field in ("name", "location", "archiver", "error")
        )
        facts = [
            ("late, " if row.get("late") else "") + _reach(row),
            f"written by {archiver}" if archiver else "no archiver is active",
            f"last error: {error}" if error else "",
        ]
        yield f"Archive {name} in {location}: {'; '.join(filter(None, facts))}"


def _reach(row: Record) -> str:
    age = number_of(row.get("age_seconds"))
    if row.get("restorable_ms"):
        return f"restorable up to {age:,} s ago"
    return f"no restore point after {age:,} s"
