"""Reports a connection's commands to the slow log, the latency history and MONITOR.

Arguments are not retained for this, so a reply slot is reported when it is sent, or when it is
complete but must wait.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from rafter_kv.connection.redaction import without_secrets
from rafter_kv.front_end.monitoring.latency_history import COMMAND, FAST_COMMAND
from rafter_kv.server_commands.command import find
from rafter_kv.server_commands.table import COMMANDS
from rafter_kv.state.databases import DATABASE_NUMBERS

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.front_end.in_flight.reply_slot import ReplySlot

_HIDDEN: Final = frozenset(("admin", "skip_monitor"))
"""Flags of commands that monitors do not see."""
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
    microseconds = int((now_seconds - slot.began_seconds) * 1_000_000)
    if not requests or microseconds < watch.statistics.watched_microseconds:
        return
    if watch.is_monitored:
        watch.show(_lines(connection, slot, requests))
    settings = watch.settings
    is_slow = 0 <= settings.slow_microseconds <= microseconds
    is_late = 0 < settings.latency_milliseconds * 1000 <= microseconds
    if not (is_slow or is_late):
        return
    seen = {b""}
    # They arrived together and have the same latency, so report one of each kind.
    for name, request in zip(slot.names(), requests, strict=False):
        if name in seen:
            continue
        seen.add(name)
        spec = find(COMMANDS, name)
        flags = () if spec is None else spec.flags
        if is_slow and "skip_slowlog" not in flags:
            arguments = without_secrets(request)
            watch.slow_log.add(arguments, microseconds, connection.peer_address, connection.name)
        if is_late:
            event = FAST_COMMAND if "fast" in flags else COMMAND
            watch.latencies.add(event, microseconds // 1000)


def show_waiting(connection: ClientConnection, slot: ReplySlot) -> None:
    """Report a command to monitors when it blocks. Its duration is not recorded."""
    requests, slot.requests = slot.requests, []
    watch = connection.front_end.clients.watch
    if requests and watch.is_monitored:
        watch.show(_lines(connection, slot, requests[:1]))  # the others have not run yet


def _lines(connection: ClientConnection, slot: ReplySlot, requests: list[list[bytes]]) -> bytes:
    """Return the commands of a slot as MONITOR shows them."""
    microseconds = time.time_ns() // 1000
    begin = b"+%d.%06d [" % divmod(microseconds, 1_000_000)
    address = connection.peer_address.encode()
    database = slot.database
    parts = []
    for name, request in zip(slot.names(), requests, strict=False):
        spec = find(COMMANDS, name) if name else None
        if spec is None or not _HIDDEN.isdisjoint(spec.flags):
            continue
        if name == b"SELECT":
            database = DATABASE_NUMBERS.get(request[1], database)
        words = b" ".join([b'"%b"' % _escaped(word) for word in without_secrets(request)])
        parts.append(b"%b%d %b] %b\r\n" % (begin, database, address, words))
    return b"".join(parts)


def _escaped(word: bytes) -> bytes:
    if word.isalnum():
        return word
    return b"".join([_ESCAPED[byte] for byte in word])
