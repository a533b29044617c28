"""The state of a connection that migrates to another shard of its node.

A connection with any other state does not move: see `Departure`.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final

import msgpack

from rafter_kv.server.front_end.acl.user import DEFAULT_USER, EVERYTHING, User

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection

_COPIED: Final = (
    "client_id", "connected_seconds", "failed_logins", "has_sent_info", "is_protected",
    "last_name", "last_seconds", "library_name", "library_version", "name", "protocol", "readonly",
)  # fmt: skip


def pack_state(connection: ClientConnection) -> bytes:
    """Return the argument for `restore_state`."""
    user, copied = connection.user, [getattr(connection, name) for name in _COPIED]
    state: bytes = msgpack.packb([connection.database, user.name, _fingerprint(user), copied])
    return state


def restore_state(state: bytes, connection: ClientConnection) -> None:
    """Register a migrated connection; close it if `use_users` would have done so meanwhile."""
    database, user_name, fingerprint, copied = msgpack.unpackb(state)
    for name, value in zip(_COPIED, copied, strict=True):
        setattr(connection, name, value)
    connection.select(database)
    connection.is_checked = True  # until the next command has looked at CLIENT PAUSE and the user
    clients = connection.front_end.clients
    clients.connections[connection.client_id] = connection
    unlisted = EVERYTHING if user_name == DEFAULT_USER else None
    user, before = clients.users.get(user_name, unlisted), clients.kept_users.get(user_name)
    if user is None or all(_fingerprint(each) != fingerprint for each in (user, before) if each):
        connection.kill()
    else:
        connection.user = user


def _fingerprint(user: User) -> bytes:
    return sha256(repr(user.definition).encode()).digest()
