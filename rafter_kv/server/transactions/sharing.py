"""Which unrelated transactions can share a commit without harm, and how their commands merge."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from rafter_kv.data.command_spec import Access, Routing, Trait
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.state.databases import split_database
from rafter_kv.server.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from rafter_kv.server.front_end.in_flight.transaction import Transaction
from rafter_kv.server.transactions.division import Division, GroupPart

OBSTACLE_KEYS_MAX: Final = 1 << 15
_SAMPLES: Final = 8
_DISTANT_FACTOR: Final = 3
_DISTANT_SECONDS: Final = 0.01
"""A distant group takes so much longer than `_DISTANT_FACTOR` times the nearest."""

_SHORT_WRITES: Final = frozenset(
    name
    for name, spec in DATA_COMMANDS.items()
    if spec.is_write and "fast" in spec.flags and spec.access is Access.WRITE
).union(names_with(Trait.SHORT_WRITE))
_SEARCHES: Final = frozenset(
    name for name, spec in DATA_COMMANDS.items() if spec.routing is Routing.SEARCH
)
_NO_CLIENT: Final = CommandSource(False)


class Obstacles:
    """The groups and keys of commits that got stuck, each until a commit with it succeeds.

    This is only a hint. Keys are kept as hashes, and are all forgotten at OBSTACLE_KEYS_MAX.
    """

    def __init__(self) -> None:
        self._groups: set[int] = set()
        self._hashes: set[int] = set()

    def add(self, groups: Iterable[int], keys: list[bytes]) -> None:
        """Record what a transaction may be waiting for."""
        self._groups.update(groups)
        if len(self._hashes) + len(keys) > OBSTACLE_KEYS_MAX:
            self._hashes.clear()
        self._hashes.update(map(hash, keys[:OBSTACLE_KEYS_MAX]))

    def remove(self, groups: Iterable[int], keys: list[bytes]) -> None:
        """Forget the groups and keys of a transaction that has committed."""
        if self._groups or self._hashes:
            self._groups.difference_update(groups)
            self._hashes.difference_update(map(hash, keys))

    def concern(self, groups: Iterable[int], keys: list[bytes]) -> bool:
        """Tell whether a transaction is likely to get stuck."""
        if self._groups and not self._groups.isdisjoint(groups):
            return True
        return bool(self._hashes) and not self._hashes.isdisjoint(map(hash, keys))


class Distances:
    """How quickly groups answer the phases of commits.

    The least of a few times leaves out waits for locks. Load slows all groups down, so it makes
    none distant.
    """

    def __init__(self) -> None:
        self._samples: dict[int, list[float]] = {}

    def add(self, group: int, seconds: float) -> None:
        """Record the time of an answer."""
        samples = self._samples.setdefault(group, [])
        samples.append(seconds)
        if len(samples) > _SAMPLES:
            del samples[0]

    def distant(self, groups: Iterable[int]) -> set[int]:
        """Return the distant ones among all present groups, and forget former groups."""
        self._samples = {each: self._samples[each] for each in groups if each in self._samples}
        least = {group: min(samples) for group, samples in self._samples.items()}
        bound_seconds = _DISTANT_FACTOR * min(least.values(), default=0.0) + _DISTANT_SECONDS
        return {group for group, seconds in least.items() if seconds > bound_seconds}


def has_search(transaction: Transaction) -> bool:
    """Tell whether a transaction reads a search index, which locks whole groups."""
    return any(step.command[0] in _SEARCHES for step in transaction.steps)


def is_short_write(part: GroupPart) -> bool:
    """Tell whether a part is quick and has short results, however large the stored values are."""
    if not part.is_foreseen:
        for marked in part.commands:
            _, command = split_database(marked)
            is_set = command[0] == b"SET" and all(each.upper() != b"GET" for each in command[3:])
            if not (is_set or command[0] in _SHORT_WRITES):
                return False
    return not part.watched


def related(key_lists: list[list[bytes]]) -> list[list[int]]:
    """Group the positions of lists that share keys, directly or through others, in their order."""
    parents = [*range(len(key_lists))]
    last_users: dict[bytes, int] = {}
    for at, keys in enumerate(key_lists):
        for key in keys:
            other = last_users.get(key, at)
            last_users[key] = at
            while other != at:  # a parent always follows its children
                parent = parents[other]
                parents[other] = at
                other = parent
    for at in range(len(parents) - 1, -1, -1):
        parents[at] = parents[parents[at]]
    found: dict[int, list[int]] = {}
    for at, root in enumerate(parents):
        found.setdefault(root, []).append(at)
    return [*found.values()]


def merged(divisions: list[Division]) -> dict[int, GroupPart]:
    """Return parts that execute several transactions one after the other."""
    by_group: dict[int, list[GroupPart]] = {}
    for division in divisions:
        for group, part in division.parts.items():
            by_group.setdefault(group, []).append(part)
    return {group: _joined(parts) for group, parts in by_group.items()}


def _joined(parts: list[GroupPart]) -> GroupPart:
    """Concatenate parts. Neighbors that only set strings become one MSET, which costs less."""
    whole = GroupPart()
    mset: _SharedMset | None = None
    for part in parts:
        pairs = _pairs_of(part)
        if not pairs or len(pairs) >= ARGUMENTS_PER_PART_MAX:
            whole.extend(part)
            mset = None
            continue
        if mset is None or len(mset.command) + len(pairs) > ARGUMENTS_PER_PART_MAX:
            mset = _SharedMset()
            whole.add(mset.command, mset, 0)
        mset.command.extend(pairs)
        mset.parts.append(part)
    return whole


def _pairs_of(part: GroupPart) -> list[bytes]:
    """Return the keys and values of a part that is equivalent to an MSET; otherwise nothing."""
    pairs: list[bytes] = []
    if part.is_foreseen and not part.watched:
        for command in part.commands:
            if not (command[0] == b"MSET" or (command[0] == b"SET" and len(command) == 3)):
                return []
            pairs += command[1:]
    return pairs


class _SharedMset(Replies):
    """An MSET that stands for all commands of some parts, and passes its result on to them."""

    __slots__ = ("command", "parts")

    def __init__(self) -> None:
        super().__init__(_NO_CLIENT, 1)
        self.command = [b"MSET"]
        self.parts: list[GroupPart] = []

    def complete(self) -> None:
        for part in self.parts:
            part.charge_by_length(self.times[0], len(self.command))
            part.deliver(self.replies * len(part.commands))
