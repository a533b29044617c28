"""`rafter-cli backup verify` for the folder of an archive."""

from __future__ import annotations

from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.archive.archive_check import (
    ArchiveCheck,
    Flush,
    Stretch,
    cluster_spans,
    spans_text,
)
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.backup.file_store import file_store
from rafter_kv.tools.backup.timestamps import exact_text
from rafter_kv.tools.cli.opened_files import fail
from rafter_kv.tools.cli.options import Settings


def verify_archive(settings: Settings, name: str) -> None:
    """Read all of an archive, and print which times can be restored, and what is damaged."""
    try:
        folder = ArchiveFolder(file_store(name))
        check = ArchiveCheck(folder)
        stretches = [*check.stretches()]
        spans = cluster_spans(folder)
    except OSError as error:
        fail(f"{printable(name)} cannot be read: {error.strerror}")
    if not stretches:
        fail(
            f"{printable(name)} has no restore point: the archive is missing or its first copy is "
            "incomplete"
        )
    output = settings.output()
    if output.format == "json":
        output.json(
            {
                "stretches": [each._asdict() for each in stretches],
                "damages": check.damages,
                "flushes": [each._asdict() for each in check.flushes],
                "clusters": [{"first_ms": first, "last_ms": last} for first, last in spans],
            }
        )
    else:
        for each in stretches:
            output.line(_stretch_text(each))
        for flush in check.flushes:
            output.line(_flush_text(flush))
        if len(spans) > 1:
            output.line(spans_text(spans))
    for damage in check.damages:
        complain(f"{printable(name)}: {printable(damage)}")
    lost = sum(each.moments for each in stretches if each.is_lost)
    if lost or check.damages:
        fail(
            f"{printable(name)} has {len(check.damages):,} damaged files; {lost:,} of "
            f"{len(folder.chunks):,} restore points are lost"
        )


def _flush_text(flush: Flush) -> str:
    text = f"{flush.command} at {exact_text(flush.moment_ms)}"
    if flush.before_ms is None:
        return f"{text}: no restore point precedes it"
    return f"{text}: to undo it, restore --to '{exact_text(flush.before_ms)}'"


def _stretch_text(stretch: Stretch) -> str:
    text = exact_text(stretch.first_ms)
    if stretch.moments > 1:
        text += f" to {exact_text(stretch.last_ms)}"
    text += f": {stretch.moments:,} restore point{'s' * (stretch.moments > 1)}"
    if stretch.is_lost:
        return f"{text} lost: a required file is damaged or missing"
    if stretch.moments > 1:
        text += f", {stretch.longest_ms / 1000:,.1f} s apart at most"
    return text
