"""Finds out what the commands of a client with CLIENT TRACKING read and change.

Most commands name the keys that they read. Scripts report theirs with the reply, and the writes of
a NOLOOP client stand between two WRITER commands. Both need a transaction.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from rafter_core.sessions.completion import deliver
from rafter_kv.data.command_spec import NO_WAIT, CommandSpec
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.commands.writer import WRITER
from rafter_kv.data.script_requests import REPORTS_READS
from rafter_kv.results import CommandError, PagedArray, Result
from rafter_kv.server.commands.local_command import find_subcommand
from rafter_kv.server.connection.routes import Route, find_route, valid_route
from rafter_kv.server.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.server.front_end.in_flight.reply_slot import Answers, ReplySlot
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection


def valid_spec(command: list[bytes]) -> CommandSpec | None:
    """Return the declaration of a command or subcommand, if its arity is right."""
    route = valid_route(command)
    found = None if route is None else find_subcommand(route.spec, command)
    return None if isinstance(found, str) else found


def marks_writes(connection: ClientConnection) -> bool:
    """Return whether the client's writes carry its identity, for NOLOOP."""
    tracking = connection.tracking
    return tracking is not None and bool(tracking.writer)


def needs_transaction(connection: ClientConnection, command: list[bytes]) -> bool:
    """Return whether the next command has to pass through `track_transaction`."""
    tracking = connection.tracking
    if tracking is None:
        return False
    spec = valid_spec(command)
    if spec is None or spec.name not in DATA_COMMANDS:
        return False
    if spec.name in RUNNING_SCRIPTS and tracking.caches(command):
        return True
    return bool(tracking.writer) and spec.blocking is None and _is_marked(spec)


def track(connection: ClientConnection, route: Route | None, command: list[bytes]) -> bool:
    """Track the next command of the newest slot; return False if it `needs_transaction`."""
    is_accepted = route is not None and route == find_route(command[0])
    tracking, spec = connection.tracking, valid_spec(command) if is_accepted else None
    assert tracking is not None, "the caller has checked"
    name = b"" if spec is None else spec.name
    is_queued = connection.queued is not None and name != b"DISCARD"
    if is_queued or name == b"MULTI" or name.startswith(b"CLIENT|"):
        return True  # CLIENT CACHING stays in force
    is_cached = tracking.caches(command)
    if spec is None or name not in DATA_COMMANDS:
        return True
    if needs_transaction(connection, command):
        return False
    if not _may_block(spec, command):
        _track_named_keys(connection, spec, command, is_cached)
    elif is_cached and not spec.is_write:
        tracking.blocked_keys = spec.keys(command)
        connection.front_end.tracked_keys.begin_read(connection.client_id)
    return True


def end_blocked_read(connection: ClientConnection) -> None:
    """Track the keys of a blocking read, if there was one. Call it when the last slot is done."""
    tracking = connection.tracking
    if tracking is not None and tracking.blocked_keys is not None:
        keys, tracking.blocked_keys = tracking.blocked_keys, None
        connection.hold_pushes()
        connection.front_end.tracked_keys.end_read(connection.client_id, keys)


def track_transaction(
    connection: ClientConnection, transaction: Transaction, own: Sequence[list[bytes]] = ()
) -> bool:
    """Track a transaction whose user is set; return whether the connection must be held for it.

    The commands of a MULTI share one choice of CLIENT CACHING. `own` are those that are not steps.
    """
    tracking, steps = connection.tracking, transaction.steps
    if tracking is None:
        return False
    scripts: list[tuple[Step, bool]] = []
    choice = object()
    for step in steps:
        spec = DATA_COMMANDS[step.command[0]]
        is_cached = tracking.caches(choice if transaction.is_atomic else step.command)
        if spec.name in RUNNING_SCRIPTS:
            scripts.append((step, is_cached))
        else:
            _track_named_keys(connection, spec, step.command, is_cached)
    for command in own:
        found = valid_spec(command)
        if found is not None and found.name in DATA_COMMANDS:
            _track_named_keys(connection, found, command, tracking.caches(choice))
    tracking.has_chosen = False
    if marks_writes(connection):
        _mark_writes(connection, transaction, tracking.writer)
    if not any(is_cached for _, is_cached in scripts):
        return False
    slot, last = scripts[0][0].slot, scripts[-1][0].position
    assert isinstance(slot, ReplySlot), "the steps are those of a client"
    positions = [(step.position, is_cached) for step, is_cached in scripts]
    reports = Answers(connection, last + 1, partial(_take_reports, connection, slot, positions))
    reports.waiting = len(scripts)
    reports.times = slot.times
    for step, _ in scripts:
        step.slot = reports
    transaction.user = REPORTS_READS + transaction.user
    connection.front_end.tracked_keys.begin_read(connection.client_id)
    return True


def _track_named_keys(
    connection: ClientConnection, spec: CommandSpec, command: list[bytes], is_cached: bool
) -> None:
    # An invalidation must follow the reply with the old value, or the client would keep that.
    connection.hold_pushes()
    if is_cached and ("readonly" in spec.flags or spec.name in RUNNING_SCRIPTS):
        connection.front_end.tracked_keys.remember(connection.client_id, spec.keys(command))


def _may_block(spec: CommandSpec, command: list[bytes]) -> bool:
    if spec.blocking is None or len(command) > ARGUMENTS_PER_PART_MAX:
        return False
    try:
        return spec.blocking.timeout_seconds(command) != NO_WAIT
    except CommandError:
        return False


def _is_marked(spec: CommandSpec) -> bool:
    return spec.is_write and (spec.name in RUNNING_SCRIPTS or not spec.is_keyless)


def _mark_writes(connection: ClientConnection, transaction: Transaction, writer: bytes) -> None:
    """Enclose the steps in WRITER commands, in each group in which they name a key."""
    table = connection.front_end.table
    by_group: dict[int, tuple[int, bytes]] = {}
    for step in transaction.steps:
        spec = DATA_COMMANDS[step.command[0]]
        if len(by_group) < len(table.groups) and _is_marked(spec):
            keys = spec.keys(step.command)[:ARGUMENTS_PER_PART_MAX]
            for key in keys or [b""] * (len(table.groups) == 1):
                by_group[table.group_by_slot[slot_of(key)]] = step.database, key
    count = len(by_group)
    ignored = Answers(connection, 2 * count, _ignore)
    markers = [
        Step(database, [WRITER, key, writer if at < count else b""], ignored, at)
        for at, (database, key) in enumerate([*by_group.values()] * 2)
    ]
    transaction.steps = [*markers[:count], *transaction.steps, *markers[count:]]


def _ignore(_results: list[Result]) -> None:
    pass


def _take_reports(
    connection: ClientConnection,
    slot: ReplySlot,
    positions: list[tuple[int, bool]],
    results: list[Result],
) -> None:
    """Track the keys that scripts have reported, and deliver their replies."""
    keys: list[bytes] = []
    is_complete = True
    replies: list[Result] = []
    for position, is_cached in positions:
        result = results[position]
        if isinstance(result, PagedArray):
            result = [each for page in result.pages() for each in page]
        if isinstance(result, list):
            packed, result = result
            if is_cached and isinstance(packed, bytes):
                keys += msgspec.msgpack.decode(packed)
            elif is_cached:
                is_complete = False
        replies.append(result)
    if connection.tracking is not None:
        connection.hold_pushes()
        read = [*dict.fromkeys(keys)] if is_complete else None
        connection.front_end.tracked_keys.end_read(connection.client_id, read)
    deliver([slot] * len(replies), [position for position, _ in positions], replies)
