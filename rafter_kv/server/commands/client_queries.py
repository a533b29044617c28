"""The per-shard queries of CLIENT LIST, KILL and UNBLOCK.

A filter is a pair of an option of CLIENT KILL and its value, which was checked.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.results import NO_ARRAY
from rafter_kv.server.commands.client_line import client_line
from rafter_kv.server.front_end.client_hosts import is_own_host
from rafter_kv.server.front_end.monitoring.command_watch import Later
from rafter_kv.server.front_end.monitoring.wait_survey import WaitSurvey
from rafter_kv.server.front_end.wait_reasons import LABELS

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_core.slices import Work
    from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd

LIST_CLIENTS: Final = "list-clients"
"""the id of the client that asks, filters: a line for each client"""
KILL_CLIENTS: Final = "kill-clients"
"""the id of the client that asks, whether it is left out, filters: how many were closed"""
UNBLOCK_CLIENT: Final = "unblock-client"
"""the id of the client that waits, whether it gets an error: 1 if it was here, or 0"""
FILTERED_QUERIES: Final = (LIST_CLIENTS, KILL_CLIENTS)
"""These concern clients that may be moving between shards. A blocked client never moves."""

_UNBLOCKED: Final = "-UNBLOCKED client unblocked via CLIENT UNBLOCK"
_LINE_STEPS: Final = 32
"""The cost of one line of CLIENT LIST: see `rafter_core.slices`."""
CLIENT_TYPES: Final = {
    b"normal": False,
    b"pubsub": True,
    b"master": None,
    b"replica": None,
    b"slave": None,
}
"""By client type, whether it has subscriptions; None for types that rafter never has."""


def client_answers(front_end: FrontEnd) -> dict[str, Callable[[list[Any]], Any]]:
    """Return the handlers of these queries for a shard's clients."""

    def list_clients(arguments: list[Any]) -> Later:
        asking, filters = arguments
        chosen = _choose(front_end, filters)
        waits = _waits(front_end, chosen)
        return Later(lambda finish: front_end.slices.begin(_lines(chosen, waits, asking, finish)))

    def kill_clients(arguments: list[Any]) -> int:
        asking, skips_asking, filters = arguments
        found = _choose(front_end, filters)
        if skips_asking:
            found = [client for client in found if client.client_id != asking]
        for client in found:
            if client.client_id == asking:
                client.quit()  # after its reply
            else:
                client.kill()
        return len(found)

    def unblock_client(arguments: list[Any]) -> int:
        number, is_error = arguments
        client = front_end.clients.connections.get(number)
        waiter = None if client is None else client.blocked
        return int(waiter is not None and waiter.unblock(_UNBLOCKED if is_error else [NO_ARRAY]))

    return {
        LIST_CLIENTS: list_clients,
        KILL_CLIENTS: kill_clients,
        UNBLOCK_CLIENT: unblock_client,
    }


def limited_to(query: list[Any], ids: list[int]) -> list[Any]:
    """Return a query that concerns only these clients, if it is one of FILTERED_QUERIES."""
    if query[0] not in FILTERED_QUERIES:
        return query
    return [*query[:-1], [(b"ID", b" ".join([b"%d" % each for each in ids])), *query[-1]]]


def only_client(query: list[Any]) -> int:
    """Return the ID of the only client that a query can concern, or 0."""
    filters = query[-1] if query[0] in FILTERED_QUERIES else []
    ids = [parse_integer(value) or 0 for option, value in filters if option == b"ID"]
    return ids[0] if ids else 0


def names_own_host(query: list[Any]) -> bool:
    """Return whether a query has an address that means other clients on other machines."""
    filters = query[-1] if query[0] in FILTERED_QUERIES else []
    hosts = [value.rpartition(b":")[0] for option, value in filters if option.endswith(b"ADDR")]
    return any(is_own_host(host[:64].decode(errors="replace")) for host in hosts)


def are_valid_filters(filters: list[Any]) -> bool:
    """Return whether filters from another process can be applied."""
    return not any(
        (option == b"TYPE" and value.lower() not in CLIENT_TYPES)
        or (option == b"MAXAGE" and parse_integer(value) is None)
        for option, value in filters
    )


def _choose(front_end: FrontEnd, filters: list[Any]) -> list[ClientConnection]:
    clients = [each for each in front_end.clients.connections.values() if not each.is_killed]
    for option, value in filters:
        if option == b"ID":
            wanted = {b"%d" % client.client_id for client in clients}.intersection(value.split())
            clients = [client for client in clients if b"%d" % client.client_id in wanted]
        else:
            clients = [client for client in clients if _fits(client, option, value)]
    return clients


def _fits(client: ClientConnection, option: bytes, value: bytes) -> bool:
    if option == b"TYPE":
        return client.is_subscribed is CLIENT_TYPES[value.lower()]
    if option == b"MAXAGE":
        return monotonic() - client.connected_seconds >= int(value)
    if option == b"USER":
        return client.user.name == value
    address = client.local_address if option == b"LADDR" else client.peer_address
    return address.encode() == value


def _waits(front_end: FrontEnd, clients: list[ClientConnection]) -> list[str]:
    """Name what each client waits for. In one step, since a survey is soon outdated."""
    survey = WaitSurvey(front_end.clients.wait_reporters)
    return [
        LABELS[survey.reason_of(client, own).value] if (own := client.wait_reasons()) else "none"
        for client in clients
    ]


def _lines(
    chosen: list[ClientConnection], waits: list[str], asking: int, finish: Callable[[Any], object]
) -> Work:
    """Make a line for each client. There may be thousands."""
    now = monotonic()
    lines = []
    for client, wait in zip(chosen, waits, strict=True):
        command = b"client|list" if client.client_id == asking else None
        lines.append(client_line(client, now, command, wait))
        yield _LINE_STEPS
    finish(b"".join(lines))
