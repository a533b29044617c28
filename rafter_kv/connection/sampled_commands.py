"""Turns commands and transactions into samples. Scripts are sampled where they run."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice

from rafter_kv.data_commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data_commands.table import DATA_COMMANDS
from rafter_kv.front_end.key_sampler import KEYS_MAX, KeySampler, Sample
from rafter_kv.results import Arguments


def sample_command(sampler: KeySampler, command: Arguments) -> None:
    """Count a command whose name is in upper case and whose arity is right."""
    if sampler.is_due():
        sampler.keep(_sample([] if command[0] in RUNNING_SCRIPTS else [command], ()))


def sample_transaction(
    sampler: KeySampler, commands: Sequence[Arguments], watched: Iterable[tuple[int, bytes]]
) -> None:
    """Count queued commands as one operation with the keys, and their databases, of WATCH."""
    if sampler.is_due():
        sampler.keep(_sample(commands, watched))


def _sample(commands: Sequence[Arguments], watched: Iterable[tuple[int, bytes]]) -> Sample:
    sample = Sample()
    keys = [key for _, key in islice(watched, KEYS_MAX // 2)]
    sample.add(keys, range(len(keys)), False)
    for command in commands[:: 1 + len(commands) // KEYS_MAX]:
        spec = DATA_COMMANDS.get(command[0])
        if spec is not None:
            sample.add(command, spec.key_positions(command), spec.is_write)
    sample.commands = max(1, len(commands))
    return sample
