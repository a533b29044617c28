"""Lets blocked clients take their members before a later write removes them.

A *removal* is a write that may take members from a key with waiters, such as DEL, LTRIM or LPOP.
It can be in the batch of the push, and the waiter's try can follow both in the same session. So the
order of batches cannot help. Instead the removal waits in the queue until the tries have arrived
(`KvService`), and their common entry tells the replicas to run each try before the removal
(`Payload.early_tries`). A try keeps its result in its own session, and so runs once.

That is always a valid order, since the connection of a try has no other unanswered command. But a
try never runs within a transaction, nor before a script or a WATCH that the leader has evaluated.
"""

from typing import Any, Final, final

from rafter_core.slices import as_list
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.machine.chains import must_block
from rafter_kv.data.machine.steps import ONLY_KEY, CommitStep, Unit, transaction_end
from rafter_kv.data.state.databases import split_database
from rafter_kv.results import NO_ARRAY, word_at
from rafterd.multiraft.routing.batch_forming import BATCH_COMMANDS_MAX
from rafterd.multiraft.routing.requests import Request

Place = tuple[int, bytes]
"""A key in a database."""

TRY: Final = -1
REMOVAL: Final = 0
EARLY_TRIES_MAX: Final = 1024
_PUSHES: Final = names_with(Trait.FILLS_QUEUE)
_MOVES: Final = names_with(Trait.LIST_MOVE)
_FLUSHES: Final = names_with(Trait.FLUSHES) | {b"SWAPDB"}
_HARMLESS: Final = names_with(Trait.SETS_LIFETIME) | {
    name for name, spec in DATA_COMMANDS.items() if spec.group == "stream" and name != b"XTRIM"
}
"""Producers and consumers send these all the time, and seldom for a member that is awaited."""


@final
class Use:
    """What a write does to a key with waiters."""

    __slots__ = ("change", "group", "place", "position")

    def __init__(self, position: int, place: Place, change: int, group: str) -> None:
        self.position = position
        """That of the write, or of its transaction, among the writes of the batch."""
        self.place = place
        self.change = change
        """TRY, REMOVAL, or the number of members that it is about to add."""
        self.group = group
        """The group of the command, and so the type that it may leave; empty if it deletes."""


def has_push(request: Request) -> bool:
    """Return whether a request may add members to a queue. It looks at no key."""
    last = b""
    for marked in as_list(request.batch.commands):
        name = word_at(marked, 0)
        if name != last:  # a batch mostly repeats a name
            last = word_at(split_database(marked)[1], 0)
            if last in _PUSHES or last in _MOVES:
                return True
    return False


def uses_in(request: Request, places: dict[Place, Any], *, with_pushes: bool = True) -> list[Use]:
    """Return how a request uses some keys; nothing for WATCH, or a cross-group transaction.

    The pushes of a transaction come last, since no waiter is served before its removals.
    """
    uses: list[Use] = []
    unit, count = request.step, len(request.batch.commands)
    if count > BATCH_COMMANDS_MAX or isinstance(unit, CommitStep) or _watches(request):
        return uses
    start, end = 0, 0 if unit is None else count
    for at, marked in enumerate(as_list(request.batch.writes())):
        if at >= end:
            start, end = at, transaction_end(marked, at)
        database, command = split_database(marked)
        name = word_at(command, 0)
        if not with_pushes and name in _PUSHES:
            continue
        position = ONLY_KEY.get(name, 0)
        if 0 < position < len(command) and (database, word_at(command, position)) not in places:
            continue
        spec = DATA_COMMANDS.get(name)
        if name in _FLUSHES:
            uses += [Use(start, place, REMOVAL, "") for place in places]
        if spec is None or not spec.is_write or spec.is_keyless:
            continue
        for index, key in enumerate(spec.keys(command)):
            place = database, key
            if place not in places:
                continue
            if name in _PUSHES or (index and name in _MOVES):
                step = 1 if name in (b"LPUSH", b"RPUSH") else 2 if name == b"ZADD" else len(command)
                uses.append(Use(start, place, max(1, (len(command) - 2) // step), spec.group))
            elif spec.blocking is not None:
                if at == start and (spec.group != "stream" or must_block(marked, [NO_ARRAY])):
                    uses.append(Use(at, place, TRY, ""))
            elif name not in _HARMLESS:
                uses.append(
                    Use(start, place, REMOVAL, "" if Trait.DELETES in spec.traits else spec.group)
                )
    return sorted(uses, key=lambda use: (use.position, use.change > 0)) if with_pushes else uses


def _watches(request: Request) -> bool:
    return isinstance(request.step, Unit) and bool(request.step.watched)


def count_at_risk(uses: list[Use], group: str) -> int:
    """Return how many members a key gains before its last removal, less those of tries.

    Pushes do not count once it may have another type, on which a try would fail.
    """
    added, count, is_mixed = 0, 0, False
    for use in uses:
        is_mixed = is_mixed or use.group not in ("", group)
        added += min(0, use.change) if is_mixed else use.change
        if use.change == REMOVAL:
            count = added
        elif use.change == TRY:
            count -= 1
    return count


def early_tries(writes: list[Request], places: dict[Place, Any]) -> list[list[int]]:
    """Return `Payload.early_tries` for the writes of an entry."""
    tries: list[list[int]] = []
    removals: dict[Place, dict[tuple[int, int], None]] = {}
    for at, request in enumerate(writes):
        if request.timestamp_ms or _watches(request):
            removals.clear()
            continue
        for use in uses_in(request, places, with_pushes=False):
            if use.change == REMOVAL:
                removals.setdefault(use.place, {})[at, use.position] = None
            elif use.change == TRY and len(tries) < EARLY_TRIES_MAX:
                tries += [[*removal, at, use.position] for removal in removals.get(use.place, ())]
    return tries[:EARLY_TRIES_MAX]
