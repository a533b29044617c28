"""Samples which slots the commands, transactions and scripts of a shard use together."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from mypy_extensions import i64

from rafter_kv.slots import SLOT_COUNT, slot_of

if TYPE_CHECKING:
    from rafter_kv.data.command_spec import CommandSpec
    from rafter_kv.results import Arguments

SAMPLES_MAX: Final = 256
SLOTS_MAX: Final = 16
"""Slots in one sample."""
KEYS_MAX: Final = 64
"""Keys that are examined for one sample."""
_KEY_BYTES_MAX: Final = 64 << 10
SEARCH_COMMANDS: Final = 8
"""The simple commands that cost a group as much as its part in a search does at least."""


class Sample:
    """One operation, which stands for `count` like it and consists of `commands` commands."""

    __slots__ = (
        "_keys_left",
        "commands",
        "count",
        "is_pipeline",
        "is_separable",
        "is_write",
        "slots",
    )

    def __init__(self) -> None:
        self.count = 1
        self.commands = 0
        self.is_write = False
        self.is_pipeline = False
        self.is_separable = False
        """Whether it and its pipeline only read, and each group can answer for its own slots."""
        self.slots: list[int] = []
        self._keys_left = KEYS_MAX

    def add(self, keys: list[bytes], is_write: bool) -> None:
        """Add a command with these keys."""
        self.commands += 1
        self.is_write = self.is_write or is_write
        count = min(len(keys), self._keys_left)
        self._keys_left -= count
        for at in range(count):
            if len(self.slots) < SLOTS_MAX and len(keys[at]) <= _KEY_BYTES_MAX:
                self._add_slot(slot_of(keys[at]))

    def _add_slot(self, slot: int) -> None:
        for known in self.slots:  # compiled, `in` would compare objects
            if known == slot:
                return
        self.slots.append(slot)

    def add_command(self, spec: CommandSpec, command: Arguments) -> None:
        """Add a command whose arity is right, in a time that does not grow with its length."""
        if len(command) <= KEYS_MAX:
            keys = spec.keys(command)
        else:
            keys = [command[at] for at in spec.key_positions(command)[:KEYS_MAX]]
        self.add(keys, spec.is_write)

    def add_search(self) -> None:
        """Add a search. It uses all slots, so dividing them only adds to its work."""
        self.commands += SEARCH_COMMANDS
        self.slots = [*range(SLOT_COUNT // SLOTS_MAX // 2, SLOT_COUNT, SLOT_COUNT // SLOTS_MAX)]


class KeySampler:
    """Keeps a bounded, uniform sample of operations. Any other operation costs one decrement.

    The gaps between samples are pseudorandom, so that periodic workloads cause no bias.
    """

    __slots__ = ("_gap", "_left", "_random", "_samples")

    def __init__(self) -> None:
        self._random = Random(0)
        self._gap = 1
        self._left: i64 = 1
        self._samples: list[Sample] = []

    def is_due(self) -> bool:
        """Count an operation, and return whether the caller should `keep` a sample of it."""
        self._left -= 1
        if self._left > 0:
            return False
        self._left = 1 + int(self._random.random() * (2 * self._gap - 1))
        return True

    def keep(self, sample: Sample) -> None:
        """Store a sample. At the limit, half of the samples are dropped and the gap doubles."""
        sample.count = self._gap
        samples = self._samples
        samples.append(sample)
        if len(samples) == SAMPLES_MAX:
            self._samples = [
                samples[at + self._random.randrange(2)] for at in range(0, SAMPLES_MAX, 2)
            ]
            self._gap *= 2
            for kept in self._samples:
                kept.count = self._gap

    def take(self) -> list[Sample]:
        """Return the samples with keys since the last call, and adapt the gap to the load."""
        samples, self._samples = self._samples, []
        self._gap = max(1, 2 * self._gap * len(samples) // SAMPLES_MAX)
        if self._left >= 2 * self._gap:
            self._left = self._gap
        return [sample for sample in samples if sample.slots]
