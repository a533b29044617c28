"""The command `rafterd wal`, which prints and verifies the logs of a node."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click

from rafter_core.entries import Entry
from rafter_core.errors import DecodeError
from rafter_kv.terminal.printing import PrintingGroup
from rafter_storage.directory_verification import (
    ShardLog,
    kind_of,
    logs_below,
    verify_node,
)
from rafter_storage.errors import StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.inspection import (
    BAD_BODY,
    BAD_CHAIN,
    BAD_PREFIX,
    Content,
    FoundRecord,
    LogListing,
    SegmentFile,
    SegmentWalk,
    decode_body,
    list_log,
    read_dump,
    sealed_end,
)
from rafter_storage.log_verification import LogReport, verify_log
from rafter_storage.record import RecordKind
from rafterd.multiraft.placement import shard_of_group
from rafterd.offline_tools.inspection import (
    ALL_OPTION,
    FORCE_OPTION,
    PATH,
    check_node_stopped,
    exit_unusable,
    finish_verification,
    membership_fields,
)

_PAYLOAD_BYTES_SHOWN = 32
_FLAGS = {BAD_PREFIX: "bad-prefix", BAD_CHAIN: "bad-chain", BAD_BODY: "bad-body"}
_KIND_NAMES = {int(kind): kind.name for kind in RecordKind}


@click.group(cls=PrintingGroup)
def wal() -> None:
    """Inspect or repair the write-ahead log of a stopped node.

    Only `skip` writes.
    """


@wal.command("dump")
@click.argument("directory", type=PATH)
@click.option("--group", type=int, help="Print only the records of this group.")
@click.option("--segment", "sequence", type=int, help="Print only the segment with this number.")
@click.option("--entries", "show_entries", is_flag=True, help="Print each entry as well.")
@FORCE_OPTION
def wal_dump(
    directory: Path, group: int | None, sequence: int | None, show_entries: bool, force: bool
) -> None:
    """Print the records of a write-ahead log.

    DIRECTORY is a data, shard or log directory. Damaged records are flagged but do not change the
    exit code; use `wal verify` for that.
    """
    path = directory.resolve()
    try:
        check_node_stopped(path, force=force)
        for log in logs_below(REAL_FILE_SYSTEM, path):
            listing = list_log(REAL_FILE_SYSTEM, log.directory)
            click.echo(f"log shard={_shard(log)} directory={log.directory}")
            for line in _dump_log(log.directory, listing, group, sequence, show_entries):
                click.echo(line)
    except StorageError as error:
        exit_unusable(error)


@wal.command("verify")
@click.argument("directory", type=PATH)
@ALL_OPTION
@FORCE_OPTION
def wal_verify(directory: Path, list_all: bool, force: bool) -> None:
    """Verify the checksums and invariants of a write-ahead log.

    DIRECTORY is a data, shard or log directory. For a data directory, also checks the identity,
    file modes and presence of snapshots. On damage, prints the first location to standard error and
    exits with code 1.
    """
    path = directory.resolve()
    try:
        check_node_stopped(path, force=force)
        if kind_of(REAL_FILE_SYSTEM, path).is_node:
            node = verify_node(REAL_FILE_SYSTEM, path, shard_of_group)
            logs, damages, notes = node.logs, node.damages, node.notes
        else:
            logs = [
                (log, verify_log(REAL_FILE_SYSTEM, log.directory))
                for log in logs_below(REAL_FILE_SYSTEM, path)
            ]
            damages = [damage for _, report in logs for damage in report.damages]
            notes = [note for _, report in logs for note in report.notes]
        # A node that has started meanwhile was writing the files, which then look damaged.
        if damages:
            check_node_stopped(path, force=force)
    except StorageError as error:
        exit_unusable(error)
    for log, report in logs:
        for line in _summary(log, report):
            click.echo(line)
    for note in notes:
        click.echo(f"note: {note}")
    finish_verification(path, damages, list_all=list_all)


def _summary(log: ShardLog, report: LogReport) -> Iterator[str]:
    yield (
        f"log shard={_shard(log)} segments={report.segments} "
        f"first_sequence={report.first_sequence} records={report.records} "
        f"record_bytes={report.record_bytes} groups={len(report.groups)} "
        f"damages={len(report.damages)} directory={log.directory}"
    )
    for group, history in report.groups.items():
        term, vote, commit = history.hard_state
        metadata = history.metadata
        yield (
            f"group {group} shard={_shard(log)} entries={history.first_index}.."
            f"{history.last_index} term={term} vote={vote} commit={commit} "
            f"base={metadata.base_index}@{metadata.base_term} "
            f"snapshot={metadata.snapshot_index}@{metadata.snapshot_term}"
        )


def _dump_log(
    directory: Path,
    listing: LogListing,
    group: int | None,
    sequence: int | None,
    show_entries: bool,
) -> Iterator[str]:
    segments = listing.segments
    for number, segment in enumerate(segments):
        if sequence is not None and segment.sequence != sequence:
            continue
        header = segment.header
        if header is None:
            yield f"segment {segment.sequence} fault={segment.fault!r} file={segment.path}"
            continue
        following = segments[number + 1] if number + 1 < len(segments) else None
        end = sealed_end(segment, following)
        walk = SegmentWalk(REAL_FILE_SYSTEM, segment, end)
        yield _segment_line(directory, segment, walk, end)
        for found in walk:
            prefix = found.prefix
            if group is None or prefix is None or _group_of(found) == group:
                yield _record_line(segment, found)
                yield from _content_lines(found, show_entries)
        if walk.torn_bytes:
            yield f"  torn offset={walk.end} bytes={walk.torn_bytes}"
    if sequence is not None and sequence not in {segment.sequence for segment in segments}:
        yield f"segment {sequence} does not exist"


def _segment_line(directory: Path, segment: SegmentFile, walk: SegmentWalk, end: int | None) -> str:
    header = segment.header
    assert header is not None, "the caller has checked the header"
    index = "none"
    if end is None:
        for _ in walk:
            pass
    else:
        found = read_dump(REAL_FILE_SYSTEM, directory, header, end)
        index = {False: "missing", True: "bad"}[found] if isinstance(found, bool) else "good"
    return (
        f"segment {segment.sequence} state={'tail' if end is None else 'sealed'} "
        f"seed={header.seed:016x} bytes={segment.size} end={walk.end if end is None else end} "
        f"first_sequence={header.first_sequence} index={index} file={segment.path}"
    )


def _record_line(segment: SegmentFile, found: FoundRecord) -> str:
    place = f"  record segment={segment.sequence} offset={found.offset}"
    flags = "" if found.fault is None else f" flags={_FLAGS.get(found.fault, 'unreadable')}"
    prefix = found.prefix
    if prefix is None:
        return place + flags
    kind = _KIND_NAMES.get(prefix.kind, str(prefix.kind))
    line = f"{place} kind={kind} bytes={prefix.length} synced={prefix.synced_offset}"
    if prefix.kind == RecordKind.MARK:
        line += f" first_sequence={prefix.first_index}"
    elif prefix.kind != RecordKind.PADDING:
        term, vote, commit = prefix.hard_state
        line += f" group={prefix.group} term={term} vote={vote} commit={commit}"
        if prefix.first_index:
            line += f" entries={prefix.first_index}..{prefix.last_index}@{prefix.entries_term}"
    return line + flags


def _group_of(found: FoundRecord) -> int | None:
    prefix = found.prefix
    if prefix is None or prefix.kind in (RecordKind.MARK, RecordKind.PADDING):
        return None
    return prefix.group


def _content_lines(found: FoundRecord, show_entries: bool) -> Iterator[str]:
    """Yield the metadata in the body of a record, or its entries if `show_entries` is set."""
    if found.prefix is None or found.fault == BAD_BODY:
        return
    try:
        content: Content = decode_body(found.prefix, found.body)
    except DecodeError as error:
        yield f"    bad: {error}"
        return
    if isinstance(content, GroupMetadata):
        yield from _metadata_lines(content)
    elif content is not None and show_entries:
        for entry in content:
            yield _entry_line(entry)


def _metadata_lines(metadata: GroupMetadata) -> Iterator[str]:
    yield (
        f"    metadata base={metadata.base_index}@{metadata.base_term} "
        f"snapshot={metadata.snapshot_index}@{metadata.snapshot_term}"
    )
    for index, membership in metadata.memberships:
        yield f"    membership index={index} {membership_fields(membership)}"


def _entry_line(entry: Entry) -> str:
    term, index, kind, payload = entry
    shown = repr(payload[:_PAYLOAD_BYTES_SHOWN])
    ellipsis = "..." if len(payload) > _PAYLOAD_BYTES_SHOWN else ""
    return (
        f"    entry index={index} term={term} kind={kind.name} bytes={len(payload)} "
        f"payload={shown}{ellipsis}"
    )


def _shard(log: ShardLog) -> str:
    return "unknown" if log.shard is None else str(log.shard)
