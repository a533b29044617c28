"""Adds a connection's answered commands to the profiles of RAFTER.TOP."""

from typing import Final

from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.state.databases import DATABASE_NUMBERS, split_database
from rafter_kv.data.state.scripts import script_name
from rafter_kv.results import Arguments
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.monitoring.load_profile import LABEL_BYTES_MAX, LoadProfile
from rafter_kv.server.front_end.monitoring.slow_log import ARGUMENTS_MAX

_KEYS_MAX: Final = 16
"""The keys of one command that are recorded."""
_HASHED_BYTES_MAX: Final = 1 << 20
_LARGE_SCRIPT: Final = b"(large request)"


def profile_commands(
    profile: LoadProfile, connection: ClientConnection, slot: ReplySlot, requests: list[list[bytes]]
) -> None:
    """Count the commands of a complete slot, and record those that are samples."""
    database, rankings = slot.database, profile.rankings
    for position, name in enumerate(slot.names()):
        if name == b"SELECT":
            database = DATABASE_NUMBERS.get(requests[position][1], database)
        ticks = 0 if name == b"EXEC" else slot.times[position]  # its commands count by themselves
        calls = profile.weigh(ticks) if name else 0
        if not calls:
            continue
        ticks *= calls
        command = split_database(requests[position])[1]
        is_whole = not (slot.is_shortened and len(command) == ARGUMENTS_MAX)
        rankings[b"commands"].add((name.lower(),), calls, ticks)
        if name in RUNNING_SCRIPTS:
            rankings[b"scripts"].add((_script_of(name, command[1], is_whole),), calls, ticks)
        if profile.is_admin:
            host = connection.peer_address.rpartition(":")[0].encode()
            client = host, _cut(connection.name), _cut(connection.user.name)
            rankings[b"clients"].add(client, calls, ticks)
            keys, count = _first_keys(name, command, is_whole)
            for key in keys:
                rankings[b"keys"].add((database, _cut(key)), calls, ticks // count)


def _first_keys(name: bytes, command: Arguments, is_whole: bool) -> tuple[list[bytes], int]:
    """Return some keys of a command, and among how many its time is divided."""
    spec = DATA_COMMANDS.get(name)
    if spec is None or not spec.accepts(len(command)):
        return [], 0
    if not is_whole:
        return [command[1]] if spec.first_key == spec.last_key == 1 else [], 1
    positions = spec.key_positions(command)
    keys = [*dict.fromkeys([command[at] for at in positions[:_KEYS_MAX]])]
    return keys, len(keys) if len(positions) <= _KEYS_MAX else len(positions)


def _script_of(name: bytes, argument: bytes, is_whole: bool) -> bytes:
    """Return the name of a function, or the SHA-1 of a script. Sources may contain data."""
    if name.startswith(b"FCALL"):
        return _cut(argument)
    if name.startswith(b"EVALSHA"):
        return _cut(argument).lower()
    may_hash = is_whole and len(argument) <= _HASHED_BYTES_MAX
    return script_name(argument) if may_hash else _LARGE_SCRIPT


def _cut(word: bytes) -> bytes:
    return word if len(word) <= LABEL_BYTES_MAX else word[:LABEL_BYTES_MAX] + b"..."
