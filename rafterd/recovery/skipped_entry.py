"""The payload that replaces a skipped log entry: the same batches, with every command refused.

Sessions keep their sequence numbers, so later batches still apply and a retry of a skipped batch
is recognized as a duplicate. The replacement depends only on the log, so replicas agree on it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import msgpack

from rafter_core.sessions.batch import (
    Batch,
    BatchError,
    PayloadError,
    pack_payload,
    unpack_commands,
    unpack_payload,
    with_trailer,
)
from rafter_kv.data.machine.batch_rules import REFUSED
from rafter_kv.data.machine.effects import EFFECTS
from rafter_kv.data.machine.steps import FINISH, FORGET, HOLD, RESOLVE, step_of
from rafter_kv.data.slot_transfer.commands import ADOPT, HANDOVER
from rafter_kv.data.state.databases import split_database
from rafter_kv.results import Arguments
from rafter_storage.layout_writer import CopiedLog

_REFUSAL = (REFUSED, b"-ERR An operator skipped the log entry of this command; it was not executed")
_BYTES_SHOWN = 64


class CannotSkip(Exception):
    """The entry cannot be skipped; the message says why."""


class Replacement(NamedTuple):
    """A new payload, and one line for each thing that it drops."""

    payload: bytes
    dropped: list[str]


def replacement_for(log: CopiedLog, index: int) -> Replacement:
    """Return the replacement of an entry: empty if it holds no key-value batches.

    Raises CannotSkip for a chunk of a large batch, which executes nothing.
    """
    payload = _payload_at(log, index)
    try:
        timestamp_ms, items = unpack_payload(payload)[:2]
    except PayloadError:
        return Replacement(b"", [f"{len(payload)} bytes that are not commands"] if payload else [])
    batches: list[Batch] = []
    dropped: list[str] = []
    for at in range(0, len(items), 4):
        session, sequence, acknowledged_below, blob = items[at : at + 4]
        if session is None:
            raise CannotSkip(
                f"entry {index} is a chunk of a large batch: skip the entry after its last chunk"
            )
        try:
            commands = unpack_commands(_chunks_before(log, index) if blob is None else blob)
            is_kept = _settles_ownership(log, index, commands)
            refused: list[Arguments] = [*commands] if is_kept else _refuse(commands, dropped)
        except (BatchError, PayloadError, LookupError, TypeError, ValueError):
            refused = [_REFUSAL]
            dropped.append("a batch whose commands cannot be read")
        batches.append(Batch(0, session, sequence, acknowledged_below, refused))
    trailer = msgpack.unpackb(payload)[2:]
    return Replacement(with_trailer(pack_payload(timestamp_ms, batches), trailer), dropped)


def _settles_ownership(log: CopiedLog, index: int, commands: Sequence[Arguments]) -> bool:
    """Return whether a batch applies a slot table that is already in force at other groups.

    Skipping it would leave slots with two owners, or none.
    """
    step, number = step_of(commands)
    if step != FINISH:
        return commands[-1][0] == ADOPT
    for earlier in reversed(range(log.first_index(), index)):
        payload = _payload_at(log, earlier)
        if HOLD not in payload:
            continue
        with suppress(BatchError, PayloadError):
            for blob in unpack_payload(payload).items[3::4]:
                prepared = unpack_commands(blob)
                if prepared and step_of(prepared) == (HOLD, number):
                    return prepared[-1][0] == HANDOVER
    return False


def _refuse(commands: Sequence[Arguments], dropped: list[str]) -> list[Arguments]:
    """Return the commands that replace those of a batch, and describe the loss in `dropped`."""
    step, number = step_of(commands)
    if step in (RESOLVE, FORGET) or (step == FINISH and commands[1][2] == b"0"):
        return [*commands]  # these execute no client command
    kept: list[Arguments] = []
    if step == FINISH:
        # Abort instead: a refused commit would leave the keys locked, and be proposed again.
        kept = [commands[0], (FINISH, commands[1][1], b"0")]
        dropped.append(f"this group's part of transaction {number}; other groups keep theirs")
    rest = commands[len(kept) :]
    dropped += [_describe(command) for command in rest if command[0] != REFUSED]
    return kept + [_REFUSAL] * len(rest)


def _describe(marked: Arguments) -> str:
    """Return a command's name and first argument, which is usually its key."""
    database, command = split_database(marked)
    if command[0] == EFFECTS:
        _name, _time, _keys, _reply, *chunks = command
        writes = [_describe(write) for chunk in chunks for write in unpack_commands(chunk)]
        return f"the writes of a script: {', '.join(writes) or 'none'}"
    words = " ".join(repr(word[:_BYTES_SHOWN])[2:-1] for word in command[:2])
    return f"{words} (database {database}, {len(command) - 1} arguments)"


def _chunks_before(log: CopiedLog, index: int) -> bytes:
    """Join the chunks of the batch at `index`. Raises BatchError if the log lacks the first."""
    chunks = []
    for earlier in reversed(range(log.first_index(), index)):
        _, _, offset, chunk = unpack_payload(_payload_at(log, earlier)).items
        chunks.append(chunk)
        if not offset:
            return b"".join(reversed(chunks))
    raise BatchError("the first chunk was compacted")


def _payload_at(log: CopiedLog, index: int) -> bytes:
    return log.entries(index, index + 1, 1)[0].payload
