"""Skipping one log entry on a stopped node.

All logs are copied to a new layout, with the entry's payload replaced. Replacing the identity makes
the copy valid, so a crash leaves either the old logs or the new ones.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgpack

from rafter_core.entries import Entry, EntryKind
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
from rafter_kv.data.machine.steps import (
    FINISH,
    HOLD,
    TOGETHER,
    Ending,
    FinishStep,
    ForgetStep,
    ResolveStep,
    decode_unit,
    step_of,
)
from rafter_kv.data.slot_transfer.commands import ADOPT, HANDOVER
from rafter_kv.data.state.databases import split_database
from rafter_kv.results import Arguments
from rafter_storage.data_directory import IDENTITY_NAME, DataDirectory
from rafter_storage.errors import CorruptionError, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.identity import check_identity
from rafter_storage.layout_writer import CopiedLog, GroupCopy, LayoutWriter, group_copy
from rafter_storage.segment import draw_seed
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.shard_count import remove_other_layouts
from rafterd.config.schema import Config
from rafterd.multiraft.placement import shard_of_group
from rafterd.supervisor.node_identity import identity_from_config

_REFUSAL = (REFUSED, b"-ERR An operator skipped the log entry of this command; it was not executed")
_BYTES_SHOWN = 64


class _PatchedLog:
    """A log with one entry replaced. Implements `CopiedLog`."""

    def __init__(self, log: CopiedLog, entry: Entry) -> None:
        self._log = log
        self._entry = entry

    def first_index(self) -> int:
        return self._log.first_index()

    def last_index(self) -> int:
        return self._log.last_index()

    def entries(self, low: int, high: int, bytes_max: int) -> list[Entry]:
        entries = self._log.entries(low, high, bytes_max)
        return [self._entry if entry.index == self._entry.index else entry for entry in entries]


def skip_entry(
    config: Config,
    path: Path,
    group: int,
    index: int,
    confirm: Callable[[Entry, list[str]], bool],
    files: FileSystem = REAL_FILE_SYSTEM,
) -> bool:
    """Neutralize an entry in the data directory `path`, durably; return whether that was done.

    `confirm` gets the entry and a description of what would be dropped, and decides. Raises
    CannotSkip, `StorageError` (also if the node runs) and `OSError`.
    """
    if files.status(path / IDENTITY_NAME) is None:
        raise CannotSkip(f"{path} is not the data directory of a node: check node.data_dir")
    with contextlib.ExitStack() as stack:
        directory = DataDirectory.acquire(path, files=files)
        stack.callback(directory.release)
        identity = check_identity(directory, identity_from_config(config))
        if identity is None or not identity.shards:
            raise CannotSkip(f"{path} has no logs yet")
        remove_other_layouts(directory, identity.layout)
        target = identity._replace(layout=identity.layout + 1)
        segment_bytes = config.storage.segment_bytes
        writer = LayoutWriter(directory, target, segment_bytes, lambda _: None, draw_seed)
        managers = [writer.open_log(identity.layout, at, stack) for at in range(identity.shards)]
        shards = [_groups_of(manager) for manager in managers]
        groups = shards[shard_of_group(group, identity.shards)]
        if group not in groups:
            raise CannotSkip(f"this node has no replica of group {group}")
        source = groups[group]
        entry = _skippable_entry(source, index)
        payload, dropped = replacement_for(source.log, index)
        if not confirm(entry, dropped):
            return False
        groups[group] = source._replace(
            log=_PatchedLog(source.log, entry._replace(payload=payload))
        )
        live_bytes = sum(manager.statistics().live_bytes for manager in managers)
        writer.check_place()
        try:
            writer.write([[*shard.values()] for shard in shards], live_bytes)
        except (OSError, StorageError):
            remove_other_layouts(directory, identity.layout)
            raise
        target.store(directory)
        remove_other_layouts(directory, target.layout)
    return True


def _groups_of(manager: SegmentManager) -> dict[int, GroupCopy]:
    """Return the groups of a shard. Raises CorruptionError, since a copy would hide damage."""
    if manager.shard_damage is not None:
        raise CorruptionError(manager.shard_damage, None)
    for group, damage in manager.damaged.items():
        raise CorruptionError(damage, group)
    return {group: group_copy(manager, group) for group in manager.groups()}


def _skippable_entry(source: GroupCopy, index: int) -> Entry:
    name, log = f"entry {index} of group {source.group}", source.log
    if index < log.first_index() or index <= source.metadata.snapshot_index:
        raise CannotSkip(f"{name} was applied here and is part of a snapshot: check the index")
    if index > log.last_index():
        raise CannotSkip(f"{name} is not on this node, whose log ends at {log.last_index()}")
    (entry,) = log.entries(index, index + 1, 1)
    if entry.kind is not EntryKind.NORMAL:
        raise CannotSkip(f"{name} is of kind {entry.kind.name}: only commands can be skipped")
    return entry


class CannotSkip(Exception):
    """The entry cannot be skipped; the message says why."""


class Replacement(NamedTuple):
    """The same batches with every command refused, and one line for each thing that is dropped.

    Sessions keep their sequence numbers, so later batches still apply and a retry of a skipped
    batch is recognized as a duplicate. The replacement depends only on the log, so replicas agree
    on it.
    """

    payload: bytes
    dropped: list[str]


def replacement_for(log: CopiedLog, index: int) -> Replacement:
    """Return the replacement of an entry: empty if it holds no key-value batches.

    Raises CannotSkip for a chunk of a large batch, which executes nothing.
    """
    payload = _payload_at(log, index)
    try:
        content = unpack_payload(payload)
        timestamp_ms, items = content.timestamp_ms, content.items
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
    trailer = msgpack.unpackb(payload)[2:10]  # without its early tries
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
    step = decode_unit(commands) if commands[0][0] == TOGETHER else None
    is_abort = isinstance(step, FinishStep) and step.ending is Ending.ABORTED
    if is_abort or isinstance(step, (ResolveStep, ForgetStep)):
        return [*commands]  # these execute no client command
    kept: list[Arguments] = []
    if isinstance(step, FinishStep):
        # Abort instead: a refused commit would leave the keys locked, and be proposed again.
        kept = [commands[0], FinishStep.encode(step.number, Ending.ABORTED)]
        dropped.append(f"this group's part of transaction {step.number}; other groups keep theirs")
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
