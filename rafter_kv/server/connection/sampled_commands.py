"""Turns commands and transactions into samples. Scripts are sampled where they run."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

from rafter_kv.data.command_spec import Routing
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.results import Arguments
from rafter_kv.server.connection.routes import valid_route
from rafter_kv.server.front_end.discovery.expected_slots import ClientHost
from rafter_kv.server.front_end.monitoring.key_sampler import (
    KEYS_MAX,
    SEARCH_COMMANDS,
    SLOTS_MAX,
    KeySampler,
    Sample,
)
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection

_NOTED_MAX: Final = 4
"""Commands per read whose keys show a client's layout."""
_SEPARABLE: Final = frozenset(
    name
    for name, spec in DATA_COMMANDS.items()
    if not spec.is_write and spec.routing in (Routing.KEY, Routing.SPLIT_ARRAY, Routing.SPLIT_SUM)
)


def sample_command(
    sampler: KeySampler, connection: ClientConnection, command: Arguments, read: list[list[bytes]]
) -> None:
    """Count a command whose name is in upper case and whose arity is right.

    If the commands of its `read` must stay in order across groups, it shares their slots.
    """
    if not sampler.is_due():
        return
    sample = _sample([] if command[0] in RUNNING_SCRIPTS else [command], ())
    is_ordered = connection.front_end.limits.orders_across_groups
    if is_ordered and not connection.answers_for_shard and len(sample.slots) == 1:
        keys = _first_keys(read, SLOTS_MAX)
        sample.add(keys, False)
        sample.commands, sample.is_pipeline = 1, len(sample.slots) > 1
    if command[0] in _SEPARABLE and len(sample.slots) > 1:
        # One write turns a pipeline into a two-phase commit.
        names = [each[0].upper() for each in read[:KEYS_MAX] if each]
        sample.is_separable = _SEPARABLE.issuperset(names)
    sampler.keep(sample)


def note_keys(connection: ClientConnection, read: list[list[bytes]]) -> None:
    """Record which groups a client uses through a shard's port. Replica reads do not count."""
    front_end = connection.front_end
    expected = front_end.clients.statistics.expected_slots
    host = connection.peer_address.rpartition(":")[0]
    if connection.client_host is None:
        connection.client_host = ClientHost(host, expected)
    if not connection.readonly:
        for key in _first_keys(read, _NOTED_MAX):
            expected.note(host, front_end.table, slot_of(key), connection.last_seconds)
        route = valid_route(read[0]) if read and len(read[0]) > KEYS_MAX else None
        if route is not None and route.spec.first_key == 1:
            group = front_end.table.group_by_slot[slot_of(read[0][1])]
            expected.note_long(host, group, connection.last_seconds)


def _first_keys(read: list[list[bytes]], count: int) -> list[bytes]:
    """Return the first key of each of up to `count` evenly spaced, unchecked commands."""
    keys: list[bytes] = []
    for command in read[:: 1 + len(read) // (count + 1)][:count]:
        route = valid_route(command) if command else None
        if route is not None:
            if route.key_position:
                keys.append(command[route.key_position])
            elif route.spec.handler is None and len(command) <= KEYS_MAX:
                keys += [command[at] for at in route.spec.key_positions(command)[:1]]
    return keys


def sample_transaction(
    sampler: KeySampler, commands: Sequence[Arguments], watched: Iterable[tuple[int, bytes]]
) -> None:
    """Count queued commands as one operation with the keys, and their databases, of WATCH."""
    if sampler.is_due():
        sampler.keep(_sample(commands, watched))


def _sample(commands: Sequence[Arguments], watched: Iterable[tuple[int, bytes]]) -> Sample:
    sample, searches = Sample(), 0
    keys = [key for _, key in islice(watched, KEYS_MAX // 2)]
    sample.add(keys, False)
    for command in commands[:: 1 + len(commands) // KEYS_MAX]:
        spec = DATA_COMMANDS.get(command[0])
        if spec is not None and spec.routing is Routing.SEARCH:
            sample.add_search()
            searches += 1
        elif spec is not None:
            sample.add_command(spec, command)
    sample.commands = max(1, len(commands)) + (SEARCH_COMMANDS - 1) * searches
    return sample
