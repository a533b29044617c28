"""Reports a connection's commands to the slow log, the latency history, MONITOR and RAFTER.TOP.

Arguments are not retained for this, so a reply slot is reported when it is sent, or when it is
complete but must wait. Scripts may run on another node, and report their commands with the reply.
"""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from rafter_core.sessions.completion import deliver
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.stopwatch import TICKS_PER_MICROSECOND
from rafter_kv.data.script_requests import REPORTS_CALLS
from rafter_kv.data.state.databases import DATABASE_NUMBERS, split_database
from rafter_kv.results import PagedArray, Result
from rafter_kv.server.commands.command import find
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.connection.profiled_commands import profile_commands
from rafter_kv.server.connection.redaction import without_secrets
from rafter_kv.server.front_end.in_flight.reply_slot import Answers, Replies, ReplySlot
from rafter_kv.server.front_end.monitoring.command_watch import ALWAYS
from rafter_kv.server.front_end.monitoring.latency_history import COMMAND, FAST_COMMAND

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection
    from rafter_kv.server.front_end.in_flight.transaction import Transaction

_HIDDEN: Final = frozenset(("admin", "skip_monitor"))
"""Flags of commands that monitors do not see. Scripts have one, and are shown as in Redis."""
_LETTERS: Final = {
    ord("\\"): b"\\\\", ord('"'): b'\\"',
    7: b"\\a", 8: b"\\b", 9: b"\\t", 10: b"\\n", 13: b"\\r",
}  # fmt: skip
_ESCAPED: Final = [
    _LETTERS.get(byte) or (b"%c" % byte if 32 <= byte <= 126 else b"\\x%02x" % byte)
    for byte in range(256)
]


def show_commands(connection: ClientConnection, slot: ReplySlot, now_seconds: float) -> None:
    """Report a slot's commands, once, to the observers whose threshold they exceed."""
    requests, slot.requests = slot.requests, []
    watch = connection.front_end.clients.watch
    microseconds = -1 if slot.has_blocked else int((now_seconds - slot.began_seconds) * 1_000_000)
    if not requests:
        return
    if watch.statistics.watched_microseconds == ALWAYS and not slot.has_blocked:
        watch.show(_lines(connection, slot, requests))
    if watch.profiles:
        watch.expire_profiles(now_seconds)
        for profile in watch.profiles.values():
            profile_commands(profile, connection, slot, requests)
    settings = watch.settings
    if 0 < settings.latency_milliseconds * 1000 <= microseconds:
        for name in _first_positions(slot):
            event = FAST_COMMAND if _has_flag(name, "fast") else COMMAND
            watch.latencies.add(event, microseconds // 1000)
    slow_ticks = settings.slow_microseconds * TICKS_PER_MICROSECOND
    if 0 <= slow_ticks <= slot.total_ticks():
        for position, name in enumerate(slot.names()):
            ticks = slot.times[position]
            if name and ticks >= slow_ticks:
                _log_slow(connection, name, requests[position], ticks // TICKS_PER_MICROSECOND)


def _first_positions(slot: ReplySlot) -> dict[bytes, int]:
    """Return where each name first occurs. All commands of a slot have the same latency."""
    positions: dict[bytes, int] = {}
    for position, name in enumerate(slot.commands or [slot.command or b""]):
        if name and name not in positions:
            positions[name] = position
    return positions


def _has_flag(name: bytes, flag: str) -> bool:
    spec = DATA_COMMANDS.get(name) or find(COMMANDS, name)
    return spec is not None and flag in spec.flags


def _log_slow(
    connection: ClientConnection, name: bytes, request: list[bytes], microseconds: int
) -> None:
    if not _has_flag(name, "skip_slowlog"):
        is_data = name in DATA_COMMANDS  # which has no secrets
        arguments = split_database(request)[1] if is_data else without_secrets(request)
        slow_log = connection.front_end.clients.watch.slow_log
        slow_log.add(arguments, microseconds, connection.peer_address, connection.name)


def show_waiting(connection: ClientConnection, slot: ReplySlot) -> None:
    """Report a command to monitors when it blocks. Its latency is not recorded."""
    slot.requests, slot.has_blocked = slot.requests[:1], True  # the others have not run yet
    watch = connection.front_end.clients.watch
    if slot.requests and watch.is_monitored:
        watch.show(_lines(connection, slot, slot.requests))


def shows_scripts(connection: ClientConnection) -> bool:
    """Return whether scripts have to pass through `watch_scripts`."""
    return connection.front_end.clients.statistics.watched_microseconds == ALWAYS


def watch_scripts(connection: ClientConnection, transaction: Transaction, slot: ReplySlot) -> None:
    """Have the scripts of a slot report their commands. Call it after `track_transaction`."""
    scripts = [step for step in transaction.steps if step.command[0] in RUNNING_SCRIPTS]
    if not scripts:
        return
    positions = [step.position for step in scripts]
    take = partial(_take_calls, slot, scripts[0].slot, positions)
    reports = Answers(connection, positions[-1] + 1, take)
    reports.waiting = len(scripts)
    reports.times = slot.times
    for step in scripts:
        step.slot = reports
    transaction.user = REPORTS_CALLS + transaction.user


def _take_calls(
    slot: ReplySlot, receiver: Replies, positions: list[int], results: list[Result]
) -> None:
    calls: dict[int, bytes] = {}
    replies: list[Result] = []
    for position in positions:
        result = results[position]
        if isinstance(result, PagedArray):
            result = [each for page in result.pages() for each in page]
        if isinstance(result, list):
            packed, result = result
            assert isinstance(packed, bytes), "see REPORTS_CALLS"
            calls[position] = packed
        replies.append(result)
    slot.script_calls = calls if slot.script_calls is None else slot.script_calls | calls
    deliver([receiver] * len(replies), positions, replies)


def _lines(connection: ClientConnection, slot: ReplySlot, requests: list[list[bytes]]) -> bytes:
    """Return the commands of a slot as MONITOR shows them."""
    microseconds = time.time_ns() // 1000
    begin = b"+%d.%06d [" % divmod(microseconds, 1_000_000)
    address = connection.peer_address.encode()
    database = slot.database
    parts = []
    for position, (name, request) in enumerate(zip(slot.names(), requests, strict=False)):
        if not _is_shown(name):
            continue
        if name == b"SELECT":
            database = DATABASE_NUMBERS.get(request[1], database)
        parts.append(_line(begin, database, address, request))
        if slot.script_calls is not None and position in slot.script_calls:
            omitted, calls = msgspec.msgpack.decode(slot.script_calls.pop(position))
            for number, command in calls:
                if _is_shown(command[0]):
                    container = command[0].partition(b"|")[0]
                    parts.append(_line(begin, number, b"lua", [container, *command[1:]]))
            if omitted:
                parts.append(_line(begin, database, b"lua", [b"... (%d more commands)" % omitted]))
    return b"".join(parts)


def _is_shown(name: bytes) -> bool:
    spec = find(COMMANDS, name) if name else None
    return spec is not None and (name in RUNNING_SCRIPTS or _HIDDEN.isdisjoint(spec.flags))


def _line(begin: bytes, database: int, source: bytes, command: list[bytes]) -> bytes:
    words = b" ".join([b'"%b"' % _escaped(word) for word in without_secrets(command)])
    return b"%b%d %b] %b\r\n" % (begin, database, source, words)


def _escaped(word: bytes) -> bytes:
    if word.isalnum():
        return word
    return b"".join([_ESCAPED[byte] for byte in word])
