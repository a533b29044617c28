"""The commands of two-phase commit, as a group executes them.

See docs/internals/transactions.md. Each step is a batch of its own that begins with TOGETHER and
its command. Clients cannot send these commands, and their results depend only on the log.

HOLD number coordinator no-wait count (prepare, at a participant)
    executes the next `count` commands, which are reads, stores the rest, and locks the keys of all.
    With `no-wait` 1 it is refused if another transaction has locked one of the keys. A second HOLD
    may add keys. It is refused in the same way, and the first then keeps its locks.
DECIDE number group… (at the coordinator group)
    executes the following commands, which commits the transaction. Commands after an OTHER go to
    the named group with its FINISH. If the coordinator group has prepared too, it also finishes.
FINISH number end (commit or abort, at a participant)
    executes what HOLD stored and then the following commands, or drops both if `end` is 0, and
    unlocks the keys. With 2 nobody waits for the results, so it may share an entry with later
    batches. The results of the stored commands take the positions of the RESULT commands. For a
    result that is a wall-clock time, RESULT gives the unit in milliseconds.
RESOLVE number group (at the coordinator group)
    returns whether the transaction committed, and the commands for that group's FINISH. If it has
    not committed, it never will.
FORGET number… (at the coordinator group)
    forgets transactions that all participants have finished.
MIGRATE number
    executes commands of `rafter_kv.data.slot_transfer.commands`, whatever is locked.

From feature level 2 on, `TIMING time wait` may directly follow the command of a step. `wait` limits
the wait for locks, in milliseconds; 0 stands for none given, also in `time`.

- With HOLD it returns when the first watched key expires, or -1.
- With DECIDE it brings the earliest of these times: if that has come, all results are CHANGED.
  Otherwise it returns the *timestamp* of the transaction, as it does with RESOLVE.
- With FINISH it brings the timestamp, at which the commands are then executed.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Final

from rafter_kv.costs import INLINE_BUDGET, Incremental, pages_of
from rafter_kv.data.command_spec import Routing
from rafter_kv.data.commands.scripts import LOW_MEMORY, WITHOUT_KEYS
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.legacy.interface import touches_only_keys
from rafter_kv.data.machine.effects import EFFECTS, locked_keys
from rafter_kv.data.script_requests import PEEK, PREPARED, RUN
from rafter_kv.data.slot_transfer.commands import HANDOVER
from rafter_kv.data.state.databases import DATABASE_NUMBERS, Databases, split_database
from rafter_kv.data.state.transactions import CommittedTransaction, Hold, Transactions
from rafter_kv.results import CHANGED, OK, Result

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rafter_kv.results import Arguments

TOGETHER: Final = b"RAFTER.TOGETHER"
"""The first command of a transaction, whose commands are executed together or not at all; no client
can send it. Database, key and token of each key that the client watches follow. It returns OK; in a
batch of reads CHANGED, if one of these keys has changed."""
TRANSACTION: Final = b"RAFTER.TRANSACTION"
"""Precedes a small transaction within a batch, and gives its number of commands. A batch must
not end inside it, and its commands are refused together or not at all. Clients cannot send it.
It returns OK. See also `rafter_kv.data.machine.chains`."""
TRANSACTION_COMMANDS_MAX: Final = 128
"""How many commands may belong to it. Larger transactions are batches of their own."""
SMALL_BYTES_MAX: Final = 32 << 10
SMALL_ARGUMENTS_MAX: Final = 256
_ARGUMENTS_MAX: Final = {Routing.KEY: SMALL_ARGUMENTS_MAX, Routing.SPLIT_SUM: 2}
SMALL_COMMANDS: Final[dict[bytes, tuple[int, bool]]] = {
    name: (_ARGUMENTS_MAX[spec.routing], spec.is_write)
    for name, spec in DATA_COMMANDS.items()
    if (spec.is_write or "fast" in spec.flags) and spec.routing in _ARGUMENTS_MAX
}
"""What it may contain: writes and short deterministic reads. Each has the maximum arguments of its
single-key form, and whether it writes."""
WATCH: Final = b"RAFTER.WATCH"
"""A read that returns a token for each of its keys, which tells whether the key has changed since;
no client can send it."""
VERSION: Final = b"RAFTER.VERSION"
"""A read with a version and keys, from feature level 2 on: see `WatchedKeys.answer_version`."""

HOLD: Final = b"RAFTER.HOLD"
DECIDE: Final = b"RAFTER.DECIDE"
FINISH: Final = b"RAFTER.FINISH"
OTHER: Final = b"RAFTER.OTHER"
RESULT: Final = b"RAFTER.RESULT"
RESOLVE: Final = b"RAFTER.RESOLVE"
FORGET: Final = b"RAFTER.FORGET"
MIGRATE: Final = b"RAFTER.MIGRATE"
TIMING: Final = b"RAFTER.TIMING"

LEAST_ARGUMENTS: Final = {HOLD: 5, DECIDE: 2, FINISH: 3, RESOLVE: 3, FORGET: 2, MIGRATE: 2}
"""The minimum length of each step, including its name. The arguments are numbers."""
_PARTS: Final = {OTHER: 2, RESULT: 1, PREPARED: 2, TIMING: 3}

ABORTED: Final = "-RAFTER.ABORTED"
"""Replaces each result of a DECIDE if the transaction was already aborted."""
HELD: Final = "-RAFTER.HELD"
"""Replaces each result of a HOLD that would have had to wait."""
BEHIND_SCRIPT: Final = "-BUSY A long-running script holds the keys; nothing was executed"
"""Replaces TOO_LATE while a script runs."""
TOO_LATE: Final = "-BUSY Other transactions held the keys for too long; nothing was executed"
"""Replaces each result of a HOLD or DECIDE that has waited too long."""
NOT_STARTED: Final = (
    "-BUSY Other commands took longer than client.request_timeout_seconds; nothing was executed"
)
UNKNOWN: Final = "-RAFTER.UNKNOWN"
"""Replaces the results of a FINISH if the group no longer knows the transaction."""
NO_SPACE: Final = "-BUSY Too many transactions were aborted lately"

ONLY_KEY: Final[dict[bytes, int]] = {
    name: spec.first_key
    for name, spec in DATA_COMMANDS.items()
    if spec.routing is Routing.KEY and spec.group != "scripting"
}
"""The position of the key in single-key commands: faster to look up than their declarations."""


class Ending(Enum):
    """How a FINISH ends a prepared transaction. The values are logged."""

    ABORTED = 0
    AWAITED = 1
    """It has committed, and its coordinator waits for the results."""
    UNAWAITED = 2
    """It has committed, and the step may wait to share an entry."""


def begin_batch(
    transactions: Transactions, commands: Sequence[Arguments], now_ms: int, databases: Databases
) -> tuple[list[Result], Sequence[Arguments]]:
    """Start a batch that begins with TOGETHER, and apply its commit step, if any.

    Returns the results known so far and the commands to execute now, whose results follow.
    Remaining positions get OK. Sets `transactions.timestamp_ms` if the commands must run at a time
    other than `now_ms`.
    """
    if len(commands) == 1 or commands[1][0] not in LEAST_ARGUMENTS:
        return [OK], commands[1:]
    is_timed = len(commands) > 2 and commands[2][0] == TIMING
    following = commands[3:] if is_timed else commands[2:]
    given_ms = int(commands[2][1]) if is_timed else 0
    told_ms = now_ms
    name, *words = commands[1]
    number, *others = map(int, words)
    results: list[Result] = [OK, OK]
    waiting: Sequence[Arguments] = ()
    if name == HOLD:
        coordinator, _, count = others
        kept, watched = [*map(tuple, following[count:])], tuple(commands[0][1:])
        keys = keys_of(following[:count])
        taken = None if keys is None else tuple(keys)
        transactions.holds[number] = Hold(coordinator, now_ms, kept, watched, taken)
        waiting = following[:count]
        told_ms = _first_expiry_ms(databases, watched)
    elif name == DECIDE:
        if number in transactions.aborted:
            return [ABORTED] * len(commands), ()
        if 0 < given_ms <= now_ms:
            return [CHANGED] * len(commands), ()
        own, of_others = _divide(following)
        transactions.outcomes[number] = CommittedTransaction(now_ms, others, of_others)
        waiting = _with_held(transactions.holds.pop(number, None), own)
    elif name == FINISH:
        hold = transactions.holds.pop(number, None)
        if hold is None:
            return [UNKNOWN] * len(commands), ()
        if others[0]:
            waiting = _with_held(hold, following)
            transactions.timestamp_ms = _timestamp_ms(hold, min(given_ms, now_ms), databases)
    elif name == RESOLVE:
        outcome = transactions.outcomes.get(number)
        if outcome is not None:
            results[1] = [1, [[*command] for command in outcome.commands.get(others[0], ())]]
            told_ms = outcome.timestamp_ms
        elif not transactions.abort(number, now_ms):
            results[1] = NO_SPACE
        else:
            results[1] = [0]
    elif name == FORGET:
        transactions.forget([number, *others])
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


def timing(time_ms: int = 0, wait_ms: int = 0) -> list[bytes]:
    """Return a TIMING command."""
    return [TIMING, b"%d" % time_ms, b"%d" % wait_ms]


def wait_limit_ms(step: Sequence[Arguments]) -> int | None:
    """Return how long a step wants to wait for locks: 0 for no limit, None without TIMING."""
    return int(step[2][2]) if len(step) > 2 and step[2][0] == TIMING else None


def _first_expiry_ms(databases: Databases, watched: Arguments) -> int:
    """Return when the first of some watched keys, or of their fields, expires; -1 for never."""
    first_ms = -1
    for at in range(0, len(watched), 3):
        due_ms = databases.find(DATABASE_NUMBERS[watched[at]]).next_change_ms(watched[at + 1])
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


def is_step(command: Arguments) -> bool:
    """Return whether a command of another process belongs to a step, and is well formed."""
    least = LEAST_ARGUMENTS.get(command[0]) or _PARTS.get(command[0])
    return least is not None and len(command) >= least and all(map(bytes.isdigit, command[1:]))


def step_of(commands: Sequence[Arguments]) -> tuple[bytes, int]:
    """Return the name of the step that a batch is, and the number of its transaction, or b"", 0."""
    if commands[0][0] == TOGETHER and len(commands) > 1 and commands[1][0] in LEAST_ARGUMENTS:
        return commands[1][0], int(commands[1][1])
    return b"", 0


def keys_of(commands: Sequence[Arguments], count_max: int = 1 << 40) -> dict[bytes, None] | None:
    """Return the keys that commands touch, in order; None for all, if one may touch others.

    Also None if there are far too many to list: about `count_max`, or twice as many commands.

    The database is ignored, since some commands use two. For an unevaluated script, only the
    declared keys count: it checks the others when it reaches them.
    """
    if len(commands) > 2 * count_max:
        return None
    keys: dict[bytes, None] = {}
    for marked in commands:
        if len(keys) > count_max:
            return None
        _, command = split_database(marked)
        position = ONLY_KEY.get(command[0])
        if position:
            keys[command[position]] = None
            continue
        name = LOW_MEMORY.get(command[0], command[0])
        spec = DATA_COMMANDS.get(name)
        if spec is None:
            if name == HANDOVER:
                return None
            if name in (TOGETHER, WATCH, PEEK):
                keys.update(dict.fromkeys(command[2::3] if name == TOGETHER else command[1:]))
            elif name == VERSION:
                keys.update(dict.fromkeys(command[2:]))
            elif name in (RUN, EFFECTS):
                declared = _declared_keys(command[2:]) if name == RUN else locked_keys(command)
                if declared is None:
                    return None
                keys.update(dict.fromkeys(declared))
            continue
        if name in WITHOUT_KEYS:
            continue
        named = spec.keys(command)
        if not 0 < len(named) <= count_max or spec.find_patterns is not None:
            return None
        if spec.group == "scripting" and not touches_only_keys((name, *command[1:])):
            return None
        keys.update(dict.fromkeys(named))
    return keys


def _declared_keys(command: Arguments) -> list[bytes] | None:
    """Return the keys of a command in a RUN. Any key may depend on a change of the functions."""
    spec = DATA_COMMANDS[command[0]]
    return None if "write" in spec.flags else spec.keys(command)
