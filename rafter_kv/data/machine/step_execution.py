"""Applies the steps of two-phase commit to the state of a group. `steps.py` describes them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafter_core.slices import Incremental, as_list
from rafter_kv.costs import INLINE_BUDGET, pages_of
from rafter_kv.data.machine.steps import (
    ABORTED,
    NO_SPACE,
    OTHER,
    RESULT,
    UNKNOWN,
    CommitStep,
    DecideStep,
    Ending,
    FinishStep,
    ForgetStep,
    HoldStep,
    ResolveStep,
    decode_unit,
    keys_of,
)
from rafter_kv.data.state.databases import DATABASE_NUMBERS, Databases
from rafter_kv.data.state.transactions import CommittedTransaction, Hold, Transactions
from rafter_kv.results import CHANGED, OK, Result

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rafter_kv.results import Arguments


def begin_batch(
    transactions: Transactions, commands: Sequence[Arguments], now_ms: int, databases: Databases
) -> tuple[list[Result], Sequence[Arguments]]:
    """Start a batch that begins with TOGETHER, and apply its commit step, if any.

    Returns the results known so far and the commands to execute now, whose results follow.
    Remaining positions get OK. Sets `transactions.timestamp_ms` if the commands must run at a time
    other than `now_ms`.
    """
    step = decode_unit(commands)
    if not isinstance(step, CommitStep):
        return [OK], commands[1:]
    is_timed = step.wait_ms is not None
    following = commands[3:] if is_timed else commands[2:]
    number, given_ms, told_ms = step.number, step.time_ms, now_ms
    results: list[Result] = [OK, OK]
    waiting: Sequence[Arguments] = ()
    if isinstance(step, HoldStep):
        count = step.read_count
        kept, watched = [*map(tuple, following[count:])], tuple(step.watched)
        keys = keys_of(following[:count])
        taken = None if keys is None else tuple(keys)
        transactions.holds[number] = Hold(step.coordinator, now_ms, kept, watched, taken)
        waiting = following[:count]
        told_ms = _first_expiry_ms(databases, watched)
    elif isinstance(step, DecideStep):
        if number in transactions.aborted:
            return [ABORTED] * len(commands), ()
        if 0 < given_ms <= now_ms:
            return [CHANGED] * len(commands), ()
        own, of_others = _divide(following)
        transactions.outcomes[number] = CommittedTransaction(now_ms, step.participants, of_others)
        waiting = _with_held(transactions.holds.pop(number, None), own)
    elif isinstance(step, FinishStep):
        hold = transactions.holds.pop(number, None)
        if hold is None:
            return [UNKNOWN] * len(commands), ()
        if step.ending is not Ending.ABORTED:
            waiting = _with_held(hold, following)
            transactions.timestamp_ms = _timestamp_ms(hold, min(given_ms, now_ms), databases)
    elif isinstance(step, ResolveStep):
        outcome = transactions.outcomes.get(number)
        if outcome is not None:
            results[1] = [1, [[*command] for command in outcome.commands.get(step.participant, ())]]
            told_ms = outcome.timestamp_ms
        elif not transactions.abort(number, now_ms):
            results[1] = NO_SPACE
        else:
            results[1] = [0]
    elif isinstance(step, ForgetStep):
        transactions.forget(step.numbers)
    else:
        waiting = following
    return [*results, told_ms] if is_timed else results, waiting


def as_tuples(commands: Sequence[Arguments]) -> Incremental[Sequence[Arguments]]:
    """Convert many commands to the form that HOLD stores, which `begin_batch` would do at once."""
    if len(commands) <= INLINE_BUDGET:
        return commands
    converted: list[Arguments] = []
    for page in pages_of(commands):
        converted += map(tuple, page)
        yield len(page)
    return converted


def _first_expiry_ms(databases: Databases, watched: Arguments) -> int:
    """Return when the first of some watched keys, or of their fields, expires; -1 for never."""
    first_ms, words = -1, as_list(watched)
    for at in range(0, len(words), 3):
        due_ms = databases.find(DATABASE_NUMBERS[words[at]]).next_change_ms(words[at + 1])
        if due_ms is not None and not 0 <= first_ms <= due_ms:
            first_ms = due_ms
    return first_ms


def _timestamp_ms(hold: Hold, given_ms: int, databases: Databases) -> int:
    """Return the nearest time at which the keys were locked and no watched key had expired.

    That is `given_ms` itself, unless the clocks of the groups disagree. 0 stays 0.
    """
    if not given_ms:
        return 0
    due_ms = _first_expiry_ms(databases, hold.watched)
    return max(hold.timestamp_ms, given_ms if due_ms < 0 else min(given_ms, due_ms - 1))


def fit_results(results: list[Result], count: int) -> list[Result]:
    """Truncate the results to the batch's length, or pad them with OK."""
    return results[:count] if len(results) >= count else results + [OK] * (count - len(results))


def _divide(
    commands: Sequence[Arguments],
) -> tuple[Sequence[Arguments], dict[int, list[Arguments]]]:
    """Return the coordinator's commands, and those of each participant."""
    of_others: dict[int, list[Arguments]] = {}
    end = len(commands)
    current: list[Arguments] = []
    for position, command in enumerate(commands):
        if command[0] == OTHER:
            end = min(end, position)
            current = of_others[int(command[1])] = []
        elif position > end:
            current.append(tuple(command))
    return commands[:end], of_others


def _with_held(hold: Hold | None, commands: Sequence[Arguments]) -> Sequence[Arguments]:
    """Return the prepared commands, followed by those that are not result placeholders."""
    if hold is None:
        return commands
    return [*hold.commands, *[command for command in commands if command[0] != RESULT]]
