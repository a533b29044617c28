"""The line that describes a client in CLIENT LIST and in ACL LOG."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Final

from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN, SHARD_CHANNEL

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection

_PRINTABLE: Final = bytes(byte if 33 <= byte <= 126 else ord("?") for byte in range(256))
_FIELDS: Final = (
    b"id=%d addr=%b laddr=%b fd=%d name=%b age=%d idle=%d flags=%b db=%d sub=%d psub=%d ssub=%d "
    b"multi=%d qbuf=%d qbuf-free=0 argv-mem=0 multi-mem=%d rbs=0 rbp=0 obl=0 oll=%d omem=%d "
    b"tot-mem=%d events=r cmd=%b user=%b redir=%d resp=%d lib-name=%b lib-ver=%b%b\n"
)


def client_line(
    client: ClientConnection, now: float, command: bytes | None, wait: str = ""
) -> bytes:
    """Describe a client with Redis's fields, in order. Inapplicable fields are zero.

    `wait` adds a field of that name. It is for CLIENT LIST alone: some libraries parse the line
    of CLIENT INFO and ACL LOG, and reject unknown fields.
    """
    name = command or client.last_name[:32].lower() or b"NULL"
    queued, input_bytes = client.queued, client.retained_bytes
    output_bytes = client.write_buffer_bytes
    total_bytes = client.standing_bytes + max(client.counted_bytes, input_bytes + output_bytes)
    return _FIELDS % (
        client.client_id,
        client.peer_address.encode(),
        client.local_address.encode(),
        client.file_number,
        client.name,
        int(now - client.connected_seconds),
        0 if command else int(now - client.last_seconds),
        _flags(client),
        client.database,
        _subscription_count(client, CHANNEL),
        _subscription_count(client, PATTERN),
        _subscription_count(client, SHARD_CHANNEL),
        -1 if queued is None else len(queued.commands),
        input_bytes,
        0 if queued is None else queued.size_bytes,
        client.unanswered_commands,
        output_bytes,
        total_bytes,
        name.translate(_PRINTABLE),
        client.user.name,
        -1 if client.tracking is None else client.tracking.redirect_id,
        client.protocol,
        client.library_name,
        client.library_version,
        b" wait=" + wait.encode() if wait else b"",
    )


def _subscription_count(client: ClientConnection, kind: int) -> int:
    return 0 if client.subscriptions is None else len(client.subscriptions.names[kind])


def _flags(client: ClientConnection) -> bytes:
    flags = b"O" if client in client.front_end.clients.watch.monitors else b""
    if client.is_subscribed:
        flags += b"P"
    if client.queued is not None:
        flags += b"x"
    if client.blocked is not None:
        flags += b"b"
    if client.tracking is not None:
        flags += b"tB" if client.tracking.is_broadcast else b"t"
        if client.tracking.redirect is not None and client.tracking.redirect.is_broken:
            flags += b"R"
    if client.local_address.endswith(":0"):
        flags += b"U"
    if client.readonly:
        flags += b"r"
    if client.is_protected:
        flags += b"e"
    return flags or b"N"


def log_refusal(
    client: ClientConnection, reason: bytes, about: bytes, user: bytes, context: bytes = b"toplevel"
) -> None:
    """Record a denial in the ACL LOG."""
    line = client_line(client, monotonic(), None).rstrip(b"\n")
    client.front_end.clients.watch.refusals.add(reason, context, about, user, line)
