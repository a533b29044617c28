"""The line that describes a client in CLIENT LIST and in ACL LOG."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

from rafter_kv.server.front_end.message_hub import CHANNEL, KINDS, PATTERN, SHARD_CHANNEL

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection


def client_line(
    client: ClientConnection, now: float, command: bytes | None, wait: str = ""
) -> bytes:
    """Describe a client with Redis's fields, in order. Inapplicable fields are zero.

    `wait` adds a field of that name. It is for CLIENT LIST alone: some libraries parse the line
    of CLIENT INFO and ACL LOG, and reject unknown fields.
    """
    name = command or client.last_name[:32].lower() or b"NULL"
    printable = bytes(byte if 33 <= byte <= 126 else 63 for byte in name)
    subscriptions = ((),) * KINDS if client.subscriptions is None else client.subscriptions.names
    fields: tuple[tuple[bytes, object], ...] = (
        (b"id", client.client_id),
        (b"addr", client.peer_address),
        (b"laddr", client.local_address),
        (b"fd", client.file_number),
        (b"name", client.name),
        (b"age", int(now - client.connected_seconds)),
        (b"idle", 0 if command else int(now - client.last_seconds)),
        (b"flags", _flags(client)),
        (b"db", client.database),
        (b"sub", len(subscriptions[CHANNEL])),
        (b"psub", len(subscriptions[PATTERN])),
        (b"ssub", len(subscriptions[SHARD_CHANNEL])),
        (b"multi", -1 if client.queued is None else len(client.queued.commands)),
        (b"qbuf", client.retained_bytes),
        (b"qbuf-free", 0),
        (b"argv-mem", 0),
        (b"multi-mem", 0 if client.queued is None else client.queued.size_bytes),
        (b"rbs", 0),
        (b"rbp", 0),
        (b"obl", 0),
        (b"oll", client.unanswered_commands),
        (b"omem", client.write_buffer_bytes),
        (
            b"tot-mem",
            client.standing_bytes
            + max(client.counted_bytes, client.retained_bytes + client.write_buffer_bytes),
        ),
        (b"events", b"r"),
        (b"cmd", printable),
        (b"user", client.user.name),
        (b"redir", -1 if client.tracking is None else client.tracking.redirect_id),
        (b"resp", client.protocol),
        (b"lib-name", client.library_name),
        (b"lib-ver", client.library_version),
    )
    if wait:
        fields += ((b"wait", wait),)
    return (
        b" ".join(
            key + b"=" + (value if isinstance(value, bytes) else str(value).encode())
            for key, value in fields
        )
        + b"\n"
    )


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
