"""Drives a state machine as its log would, and records its key events."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from typing import Any, cast

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.sessions.session import BatchStatus
from rafter_core.slices import SLICES_TURN_SECONDS, Slices
from rafter_core.state_machine import Update
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.key_watch import CacheOwners, KeyEvents, KeyWatch
from rafter_kv.data.machine.machine import BatchOutcome, KeyValueMachine
from rafter_kv.results import Result

Messages = list[tuple[bytes, bytes]]


class Log:
    """Makes entries as a leader does, and numbers the batches of one session."""

    def __init__(self) -> None:
        self.index = 0
        self.sequence = 0

    def batch(self, *lines: bytes, session: int = 1) -> Batch:
        self.sequence += 1
        commands = [line.split(b" ") for line in lines]
        positions = [
            at for at, command in enumerate(commands) if DATA_COMMANDS[command[0]].is_write
        ]
        all_writes = len(positions) == len(commands)
        return Batch(1, session, self.sequence, 1, commands, None if all_writes else positions)

    def entry(self, timestamp_ms: int, *batches: Batch, is_leader: bool = True) -> Update:
        self.index += 1
        context = list(batches) if is_leader else None
        return Update(self.index, pack_payload(timestamp_ms, batches), context)


def apply(machine: KeyValueMachine, update: Update) -> list[BatchOutcome]:
    (outcomes,) = machine.update([update])
    return cast("list[BatchOutcome]", outcomes)


def write(machine: KeyValueMachine, log: Log, timestamp_ms: int, *lines: bytes) -> list[Result]:
    (outcome,) = apply(machine, log.entry(timestamp_ms, log.batch(*lines)))
    assert outcome.status is BatchStatus.RUN
    return outcome.results


def read(machine: KeyValueMachine, now_ms: int, *lines: bytes) -> list[Result]:
    return machine.lookup(([line.split(b" ") for line in lines], now_ms))


def image(machine: KeyValueMachine) -> bytes:
    return b"".join(machine.save_snapshot(machine.prepare_snapshot()))


def slices_late_after(commands: int, call_soon: Callable[[Any], object] = print) -> Slices:
    """Return slices whose clock advances on each read, to limit the commands per iteration."""
    looks = count()
    slices = Slices(call_soon, print, lambda: next(looks) * SLICES_TURN_SECONDS / (commands - 0.5))
    slices.give_time()
    return slices


def restored(machine: KeyValueMachine) -> KeyValueMachine:
    other = KeyValueMachine()
    other.recover_from_snapshot([image(machine)])
    return other


class NoCaches(CacheOwners):
    """A node whose clients cache nothing."""

    def are_there(self) -> bool:
        return False


class Told:
    """A state machine that tells of its changes, and what it told."""

    def __init__(self, classes: str = "KEA") -> None:
        self.machine = KeyValueMachine()
        self.messages: Messages = []
        events = KeyEvents(classes, lambda channel, text: self.messages.append((channel, text)))
        self.machine.watch_with(KeyWatch(events, NoCaches()))
        self._log = Log()

    def run(self, *lines: str, now_ms: int = 1_000, is_leader: bool = True) -> Messages:
        """Apply an entry, and return the messages about it."""
        batch = self._log.batch(*(line.encode() for line in lines))
        apply(self.machine, self._log.entry(now_ms, batch, is_leader=is_leader))
        told, self.messages[:] = [*self.messages], []
        return told
