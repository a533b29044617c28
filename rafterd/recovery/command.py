"""The reports and confirmation prompts of `rafterd recover` and `rafterd wal skip`."""

from __future__ import annotations

import datetime as dt
import encodings.idna  # noqa: F401 - for host names; a user that root becomes may not read it
import os
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import click

from rafter_core.entries import Entry
from rafter_core.errors import ConfChangeError, DecodeError
from rafter_kv.slots import slot_ranges
from rafter_kv.terminal.printing import announce, complain, printable
from rafter_storage.errors import StorageError
from rafter_storage.identity import OtherIdentityError
from rafter_transport.addresses import format_address
from rafterd.cluster_map.records import NodeRecord
from rafterd.config.schema import Config
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.offline_tools.data_owner import path_as_owner
from rafterd.recovery.recovery import Recovery, open_recovery
from rafterd.recovery.skipping import CannotSkip, skip_entry
from rafterd.recovery.sole_member import CannotRecover
from rafterd.supervisor.node_identity import describe_mismatch

EXIT_OK = 0
EXIT_FAILED = 1
EXIT_USAGE = 2
PROBE_SECONDS = 1.0

_ALONE = "Node {} is the only member of all groups"
_ROW = "{:>6} {:>10} {:>12} {:>12} {:>12}"


def run_recovery(config: Config, *, is_dry: bool, is_agreed: bool, is_forced: bool) -> int:
    """Report this node's data, ask for confirmation, and make it the cluster's only member.

    Returns the exit code. `is_dry` only reports. `is_agreed` skips the confirmation, and
    `is_forced` overrides objections: missing or damaged groups, and nodes that are still reachable.
    """
    if not (is_dry or is_agreed or _is_terminal()):
        complain("rafterd: recover requires confirmation: it needs a terminal, or --yes")
        return EXIT_USAGE
    try:
        path = path_as_owner(Path(os.path.realpath(config.node.data_dir)))
        with open_recovery(config, path, dt.datetime.now(dt.UTC)) as recovery:
            if recovery.is_alone:
                click.echo(f"{_ALONE.format(config.node.id)} already: start it.")
                return EXIT_OK
            objections = [*_losses(config, recovery)]
            if not is_dry:
                objections += _answering(config, recovery.others)
            for line in (*_findings(config, recovery), *objections):
                click.echo(printable(line))
            if is_dry:
                return EXIT_OK
            if not _is_wanted(config.node.id, objections, is_agreed, is_forced):
                return EXIT_FAILED
            recovery.run()
        announce(
            f"{_ALONE.format(config.node.id)}: start it. The other nodes must rejoin with empty "
            "data directories, and are admitted one at a time.\n"
        )
        return EXIT_OK
    except OtherIdentityError as error:
        reason = describe_mismatch(config, error)
    except DecodeError as error:
        reason = f"{error}; use the version of rafterd that wrote it"
    except (StorageError, CannotRecover, ConfChangeError, OSError) as error:
        reason = str(error)
    return _fail(reason)


def run_skip(config: Config, group: int, index: int, *, is_dry: bool, is_agreed: bool) -> int:
    """Print what skipping a log entry drops, ask, and skip it. Returns the exit code."""
    if not (is_dry or is_agreed or _is_terminal()):
        complain("rafterd: wal skip requires confirmation: it needs a terminal, or --yes")
        return EXIT_USAGE

    def confirm(entry: Entry, dropped: list[str]) -> bool:
        click.echo(f"Skipping entry {index} (term {entry.term}) of group {group} drops:")
        for line in dropped or ["nothing: it has no commands, or was skipped before"]:
            click.echo(f"  {line}")
        if is_dry or not dropped:
            return False
        return is_agreed or click.confirm("Skip it?", abort=True)

    try:
        path = path_as_owner(Path(os.path.realpath(config.node.data_dir)))
        if skip_entry(config, path, group, index, confirm):
            announce(f"Skipped. Do the same on every replica of group {group} before any starts.\n")
    except OtherIdentityError as error:
        return _fail(describe_mismatch(config, error))
    except (CannotSkip, DecodeError, StorageError, OSError) as error:
        return _fail(str(error))
    return EXIT_OK


def _fail(reason: str) -> int:
    for line in reason.split("\n"):
        complain(f"rafterd: {printable(line)}")
    return EXIT_FAILED


def _is_wanted(node: int, objections: list[str], is_agreed: bool, is_forced: bool) -> bool:
    """Prompt for what the options leave open. Without a terminal, any objection aborts."""
    if objections and not is_forced:
        if is_agreed:
            complain("rafterd: nothing was changed; use --force to proceed anyway")
            return False
        if not click.confirm("Proceed anyway?"):
            return False
    return is_agreed or click.confirm(f"Make node {node} the only member of the cluster?")


def _is_terminal() -> bool:
    return sys.stdin is not None and sys.stdin.isatty()


def _findings(config: Config, recovery: Recovery) -> Iterator[str]:
    """Yield the state of each group, and what recovery will do to it."""
    node = config.node.id
    others = ", ".join(str(record.node) for record in recovery.others)
    yield f"Data of node {node} of cluster {config.cluster.name} in {config.node.data_dir}:"
    yield ""
    yield _ROW.format("group", "last term", "last index", "committed", "uncertain")
    for salvaged, *_ in recovery.groups:
        if salvaged.is_empty:
            yield _ROW.format(salvaged.group, "-", "-", "-", "-")
            continue
        last_index, commit = salvaged.log.last_index(), salvaged.hard_state.commit
        yield _ROW.format(
            salvaged.group, salvaged.last_term, last_index, commit, last_index - commit
        )
    yield ""
    if recovery.slots is not None:
        yield from recovery.slots.notices
    if not others:
        return
    yield (
        f"Use this only after permanent quorum loss. It makes node {node} the only member of all "
        "groups and commits its whole log, including uncertain entries that may never have been "
        "acknowledged. Acknowledged writes that only other nodes had are lost."
    )
    yield (
        f"These nodes and their data are abandoned: {others}. If one of them still has its data, "
        "run this command there with --dry-run. Recover the node whose groups have the highest "
        "last term and, among equal terms, the highest last index."
    )


def _losses(config: Config, recovery: Recovery) -> Iterator[str]:
    """Yield a line for each group that is missing or damaged here, and for lost slots."""
    # After migrations, the slots of a missing group may be elsewhere, or it may have had none.
    plan = recovery.slots
    ranges = slot_ranges(config.cluster.groups) if plan is None else []
    slots = {group: f" (slots {low} to {high})" for group, low, high in ranges}
    for salvaged, *_ in recovery.groups:
        group = salvaged.group
        name = (
            "The system group" if group == SYSTEM_GROUP else f"Group {group}{slots.get(group, '')}"
        )
        last_index = salvaged.log.last_index()
        rest = "begins empty" if salvaged.is_empty else f"ends at index {last_index}"
        if salvaged.damages:
            yield f"{name} is damaged here, and {rest}: {salvaged.damages[0]}"
        elif salvaged.is_empty and (plan is None or group == SYSTEM_GROUP):
            yield f"{name} has no data here, and {rest}."
    if plan is not None:
        yield from plan.losses


def _answering(config: Config, others: list[NodeRecord]) -> Iterator[str]:
    """Yield a line for each other node whose address accepts connections."""
    for record in others:
        known = {(record.host, record.base_port), config.nodes.get(record.node)}
        for address in filter(None, known):
            try:
                socket.create_connection(address, PROBE_SECONDS).close()
            except OSError:
                continue
            yield (
                f"Node {record.node} answers at {format_address(*address)}. Stop it first: quorum "
                "may not be lost, and recovery abandons its data."
            )
