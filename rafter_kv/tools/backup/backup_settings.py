"""The settings and users in a backup or archive.

Settings are the values of CONFIG SET, without the password. Users are their lines of ACL LIST, with
hashes of passwords.
"""

from __future__ import annotations

from itertools import chain
from typing import Final

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import ClusterStatus, record_of
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.terminal.printing import complain

USERS_BYTES_MAX: Final = 900_000
"""Users must fit in the first block."""
DEFAULT_MODE: Final = "default-announce-mode"
"""Is stored among the values of CONFIG SET, since older versions would drop a separate field. It is
no parameter, but their nodes report it as one, so backups may have it."""


def settings_of(status: ClusterStatus) -> dict[str, str]:
    """Return the values of CONFIG SET."""
    values = record_of(status.others.get("settings", {}))
    return {name: text.decode() for name, text in values.items() if isinstance(text, bytes)}


def restore_settings(client: Client, values: dict[str, str]) -> None:
    """Set all values or none. Raises RafterError."""
    values = {name: text for name, text in values.items() if name != DEFAULT_MODE}
    if values:
        client.call(b"CONFIG", b"SET", *chain.from_iterable(values.items()))
    complain(f"{len(values):,} settings restored")


def users_for_backup(client: Client) -> list[bytes]:
    """Return all users but `default`. Raises RafterError, also if they cannot be included."""
    advice = "--without-users leaves them out"
    try:
        lines = [line for name, line in _listed(client).items() if name != b"default"]
    except ServerError as error:
        raise RafterError(f"saving the users needs +acl|list ({error}); {advice}") from error
    if sum(len(line) + 5 for line in lines) > USERS_BYTES_MAX:
        raise RafterError(f"the users exceed the limit of {USERS_BYTES_MAX:,} bytes; {advice}")
    return lines


def restore_users(client: Client, lines: list[bytes], *, replace: bool) -> None:
    """Create users; with `replace`, overwrite existing ones too. Raises RafterError.

    The default user and the client's own never change, so the operator is not locked out.
    """
    existing = _listed(client)
    kept = [b"default", client.call(b"ACL", b"WHOAMI"), *(() if replace else existing)]
    restored = 0
    for line in lines:
        _, name, *rules = line.split()
        if name not in kept:
            client.call(b"ACL", b"SETUSER", name, b"reset", *rules)
            restored += 1
    complain(f"{restored:,} users restored, {len(lines) - restored:,} existing ones kept")
    if existing[b"default"].startswith(b"user default on nopass "):
        complain("Warning: this cluster needs no password; set one with CONFIG SET requirepass")


def _listed(client: Client) -> dict[bytes, bytes]:
    lines = client.call(b"ACL", b"LIST")
    assert isinstance(lines, list), "ACL LIST returns an array"
    return {line.split()[1]: line for line in lines if isinstance(line, bytes)}
