"""The logs of groups between which slots have moved, and what a node may have of them."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache

from rafter_core.entries import Entry, EntryKind
from rafter_core.features import FEATURE_LEVEL
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.slot_table import initial_table
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.salvage import EditedLog, Salvaged, absent
from rafterd.recovery.holdings import Holding, read_holding
from tests.kv.data.state.kit import stored_values
from tests.kv.tools.cli.logged_cluster import LoggedCluster

KEYS = [b"key%d" % number for number in range(24)]
FOUNDING = initial_table(1)
MOVES = ((range(8192, 16384), 2), (range(12288, 16384), 3), (range(8192, 12288), 1))

Logs = dict[int, tuple[bytes, ...]]


def logs_of(cluster: LoggedCluster) -> Logs:
    return {at: tuple(each for _, each in group.entries) for at, group in cluster.groups.items()}


@cache
def history() -> dict[str, Logs]:
    """Return the logs by phase of the MOVES, such as "1 copying". Each overwrites all KEYS."""
    with LoggedCluster(groups=1) as cluster:
        cluster.put(KEYS, b"0")
        found = {"0": logs_of(cluster)}
        for number, (slots, target) in enumerate(MOVES, 1):
            for phase in cluster.migrate(slots, target):
                cluster.put(KEYS, b"%d" % len(found))
                found[f"{number} {phase}"] = logs_of(cluster)
    return found


def entries_of(log: Iterable[bytes]) -> list[Entry]:
    return [Entry(1, index, EntryKind.NORMAL, each) for index, each in enumerate(log, 1)]


def salvaged(group: int, log: Iterable[bytes]) -> Salvaged:
    return absent(group)._replace(log=EditedLog(None, 1, 0, entries_of(log)))


@cache
def holding(group: int, log: tuple[bytes, ...]) -> Holding:
    return read_holding(salvaged(group, log), FOUNDING, FEATURE_LEVEL, REAL_FILE_SYSTEM)


def applied(log: Iterable[bytes]) -> KeyValueMachine:
    machine = KeyValueMachine()
    machine.update([Update(index, each, None) for index, each in enumerate(log, 1)])
    return machine


def stored(machine: KeyValueMachine) -> dict[bytes, int]:
    """Return all keys, hidden ones too."""
    items = stored_values(machine.databases.first).items()
    return {key: int(value) for key, value in items if isinstance(value, bytes)}
