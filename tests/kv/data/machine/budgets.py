"""Commands that are small, but store or return a lot."""

from __future__ import annotations

from typing import Any

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.slices import finish
from rafter_core.state_machine import Update
from rafter_kv.data.machine.admission import needs_check
from rafter_kv.data.machine.batch_rules import REFUSED
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER

MEBIBYTE = b"x" * (1 << 20)
LAST_BIT = (128 << 20) - 1
BITMAPS = [f"SETBIT k{number} {LAST_BIT} 1" for number in range(70)]


def entry(*lines: bytes, sequence: int = 1, acknowledged_below: int = 1) -> Update:
    commands = [line.split() for line in (TOGETHER, *lines)]
    return Update(1, pack_payload(1, [Batch(1, 1, sequence, acknowledged_below, commands)]), None)


def apply(machine: KeyValueMachine, update: Update) -> Any:
    (outcomes,) = machine.update([update])
    assert isinstance(outcomes, list)
    return outcomes[0]


def results_of(*lines: bytes) -> Any:
    return apply(KeyValueMachine(), entry(*lines)).results


def refusals(*lines: str | list[bytes]) -> list[str]:
    commands = [line.encode().split() if isinstance(line, str) else line for line in lines]
    batch = Batch(1, 1, 1, 1, commands)
    if needs_check(batch):
        batch = finish(KeyValueMachine().admit(batch, []))
    return [command[1].decode() for command in batch.commands if command[0] == REFUSED]


def repeated(lines: str) -> list[str]:
    return [line for number in range(100) for line in lines.replace("#", str(number)).split(";")]
