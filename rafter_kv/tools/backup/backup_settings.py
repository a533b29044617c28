"""The values of CONFIG SET in a backup or archive. The password is not among them."""

from __future__ import annotations

from itertools import chain

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import ClusterStatus, record_of
from rafter_kv.terminal.printing import complain


def settings_of(status: ClusterStatus) -> dict[str, str] | None:
    """Return the values of CONFIG SET; None if the node is too old to report them."""
    if "settings" not in status.others:
        return None
    values = record_of(status.others["settings"])
    return {name: text.decode() for name, text in values.items() if isinstance(text, bytes)}


def restore_settings(client: Client, values: dict[str, str]) -> None:
    """Set all values or none. Raises RafterError."""
    client.call(b"CONFIG", b"SET", *chain.from_iterable(values.items()))
    complain(f"{len(values):,} settings restored")
