"""Plain reads: their results depend only on the keys that they name, and on the time.

Any replica can evaluate them, and their results may be discarded. Discarding a lazy array makes the
next write fork its collection, as an open snapshot does.
"""

from collections.abc import Sequence
from typing import Any, Final

from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import ONLY_KEY
from rafter_kv.data.state.databases import split_database
from rafter_kv.results import Arguments

PLAIN_READS: Final = names_with(Trait.PLAIN_READ)
_UNTOUCHING: Final = names_with(Trait.NO_TOUCH)


def is_plain(command: Arguments) -> bool:
    """Return whether a command, with or without a database prefix, is a plain read."""
    return command[0] in PLAIN_READS or split_database(command)[1][0] in PLAIN_READS


def count_plain_words(commands: Sequence[Arguments]) -> int:
    """Return the total number of words in the commands, or 0 unless all are plain reads."""
    count = 0
    for command in commands:
        if not is_plain(command):
            return 0
        count += len(command)
    return count


def touched_keys(command: Arguments) -> list[bytes]:
    """Return the keys that a plain read without a database prefix marks as used."""
    name = command[0]
    if name in _UNTOUCHING:
        return []
    position = ONLY_KEY.get(name)
    return [command[position]] if position else DATA_COMMANDS[name].keys(command)


def try_reads(
    machine: KeyValueMachine, commands: Sequence[Arguments], now_ms: int, final_ms: int
) -> list[Any]:
    """Evaluate the first of some plain reads, or all if there is time.

    Returns no results if one is long, or if a stored key or field that they looked up may have
    expired after `final_ms`. The machine counts hits and misses in either case.
    """
    keyspaces = machine.databases.used()
    for keyspace in keyspaces:
        keyspace.seen_expiry_ms = 0
    machine.has_long_results = False
    results = machine.look_up_some(commands, now_ms)
    is_long, machine.has_long_results = machine.has_long_results, False
    if is_long or any(keyspace.seen_expiry_ms > final_ms for keyspace in keyspaces):
        return []
    return results
