"""Runs the tries of blocked clients before their batches: see `Payload.early_tries`."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any

from rafter_core.sessions.batch import unpacking_commands
from rafter_core.sessions.session import Sessions
from rafter_core.slices import Incremental, finish
from rafter_kv.data.machine.chains import must_block
from rafter_kv.results import Arguments, Result, is_error

Execute = Callable[[Arguments], Incremental[Result]]


class TryPlan:
    """The early tries of one entry. Positions count only the writes of a batch."""

    def __init__(self, tries: Sequence[list[int]], items: list[Any], execute: Execute) -> None:
        self._execute = execute
        self._served: dict[tuple[int, int], Result] = {}
        self._due: dict[tuple[int, int], list[tuple[tuple[int, int], Arguments]]] = {}
        owners = {each[2] for each in tries}
        writes = {at: finish(unpacking_commands(items[4 * at + 3])) for at in owners}
        for batch, position, owner, own_position in tries:
            due = self._due.setdefault((batch, position), [])
            due.append(((owner, own_position), writes[owner][own_position]))

    def serve(
        self, batch: int, logged: list[int] | None, results: list[Result]
    ) -> Incremental[None]:
        """Run the tries that are due before a batch's next command, or add its early result."""
        position = len(results) if logged is None else bisect_left(logged, len(results))
        if logged is not None and logged[position : position + 1] != [len(results)]:
            return
        for own, command in self._due.pop((batch, position), []):  # the command may be put off
            if own not in self._served:
                result = yield from self._execute(command)
                if not (is_error(result) or must_block(command, result)):
                    self._served[own] = result
        if (batch, position) in self._served:
            results.append(self._served[batch, position])


def all_run(items: list[Any], sessions: Sessions, now_ms: int) -> bool:
    """Return whether all batches of an entry will run, if they may overfill their sessions."""
    last: dict[int, int] = {}
    for at in range(0, len(items), 4):
        identity = items[at]
        last[identity] = last.get(identity, sessions.last_sequence(identity)) + 1
        has_space = sessions.has_space(identity, items[at + 2], now_ms)
        if items[at + 1] != last[identity] or not has_space:
            return False
    return len(last) <= 512  # see `has_space`
