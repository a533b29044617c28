"""Requests to leaders for scripts and interactive transactions, from feature level 2 on.

No client can send these commands, and none of them enters the log. See
docs/internals/transactions.md.

RUN user command…
    A scripting command, which the leader evaluates. `user` holds the ACL rules to check, or is
    empty. The result is CROSS_GROUP if the script needs more than this group can give. From
    level 3, `user` may begin with REPORTS_READS: a script that has run then returns [the keys that
    it has read as msgpack, or nil if they are too many; its reply]. From level 4,
    REPORTS_CALLS may come before that: the result is then [calls, what it would be otherwise].
    `calls` is the msgpack of [number of omitted calls, [[database, command], …]].
PREPARED token
    Follows HOLD or DECIDE; the leader replaces it with the effects of the transaction's workspace.

Each of the others heads a batch of reads, which the leader answers outside its queue:

OPEN number may-wait all-keys key…
    Lock keys and open a workspace. Returns [token, wall-clock time, whether memory is full].
CALL number token script time age
    Lock the keys of the commands that follow, and run them in the workspace. Returns [next token,
    writes: see `CallReport`]. `time` is the transaction's timestamp, taken `age`
    milliseconds ago. `script` is the kind of the long-running script of the coordinator, or 0.
RENEW number script
    Extend the lease of a workspace.
CLOSE number token
    Discard a workspace and unlock its keys. Returns OK once the leadership is confirmed, if the
    token is the current one: then all reads of the workspace were valid. An OPEN that still waits
    for its locks is refused.
KILL script
    Stop long-running scripts of a kind. Returns how many there were.
LEASE number…
    Extend the leases of prepared transactions.
RECALL attempt
    Comes under the ticket of a router's last batch. If that attempt waits for locks, it and those
    before it on its route are answered with RECALLED. It has no reply of its own.
AWAITED connections
    From level 6, likewise under a ticket and without a reply: so many other connections wait in the
    router for the script that this batch is running. It is repeated while they do.
READ_INDEX count [database key]…
    From level 3: a follower will answer `count` reads, which use these keys among others. Returns
    [commit index, group time] once the leadership is confirmed.
EXECUTE epoch lease in-order transactions
    From level 3: lock and execute an interactive commit in this shard. Returns its workspaces and
    results; [status, error]; [] to decline; or [nil] if the results are too large.

From level 3, a CALL may also hold:

PEEK key
    Returns [workspace time, deadline or 0, kind, packed value or nil]; only [workspace time] for a
    large value; or [] if the group's time is not wall-clock time.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from rafter_core.slices import as_list
from rafter_kv.data.command_spec import CommandSpec
from rafter_kv.results import Arguments, word_at

RUN: Final = b"RAFTER.RUN"
REPORTS_READS: Final = b" "
REPORTS_CALLS: Final = b"\n"
EVICTABLE: Final = b"EVICTABLE"
"""In place of the word LOAD in a RUN of SCRIPT LOAD: caches the script as EVAL does."""
PREPARED: Final = b"RAFTER.PREPARED"
OPEN: Final = b"RAFTER.OPEN"
CALL: Final = b"RAFTER.CALL"
RENEW: Final = b"RAFTER.RENEW"
CLOSE: Final = b"RAFTER.CLOSE"
KILL: Final = b"RAFTER.KILL"
LEASE: Final = b"RAFTER.LEASE"
RECALL: Final = b"RAFTER.RECALL"
AWAITED: Final = b"RAFTER.AWAITED"
READ_INDEX: Final = b"RAFTER.READINDEX"
EXECUTE: Final = b"RAFTER.EXECUTE"
PEEK: Final = b"RAFTER.PEEK"
PEEKED_BYTES_MAX: Final = 16 << 10
DIRECT_REQUESTS: Final = {
    OPEN: 3,
    CALL: 5,
    RENEW: 2,
    CLOSE: 2,
    KILL: 1,
    LEASE: 1,
    RECALL: 1,
    AWAITED: 1,
    READ_INDEX: 1,
    EXECUTE: 3,
}
"""The requests that bypass the queue, each with the count of numbers after its name."""

SCRIPT_KIND: Final = 1
FUNCTION_KIND: Final = 2

CROSS_GROUP: Final = "?cross-group"
"""The script changed nothing, and has to run at a coordinator. No script can return this."""
LOST: Final = "-RAFTER.LOST"
"""The leader has no such workspace: it is new in office, or the lease has expired."""
KILLED: Final = "-RAFTER.KILLED"
"""The coordinator's long-running script was killed."""

LOCKED_KEYS_MAX: Final = 8192
"""A transaction that needs more keys of a group locks the whole group."""


def reserve_seconds(timeout_seconds: float) -> float:
    """Return how long before its deadline a request stops waiting, so that it learns of that."""
    return min(0.5, timeout_seconds / 3)


def is_logged(spec: CommandSpec) -> bool:
    """Return whether a command is sent as a write. EVAL_RO is: it adds its script to the cache."""
    return spec.is_write or spec.name == b"EVAL_RO"


def is_run(marked: Arguments) -> bool:
    """Return whether a command, with or without a database prefix, is a RUN."""
    name = word_at(marked, 0)
    return name == RUN or (len(name) < 4 and name[0] == 64 and marked[1] == RUN)  # 64 is "@"


def has_scripts(commands: Sequence[Arguments]) -> bool:
    """Return whether any of the commands is a RUN."""
    return any(is_run(command) for command in as_list(commands))


def is_direct_request(command: Arguments) -> bool:
    """Return whether a command from another process is a well-formed one of DIRECT_REQUESTS."""
    count = DIRECT_REQUESTS.get(command[0], 0)
    numbers = command[1 : 1 + count]
    return 0 < count == len(numbers) and all(len(each) < 40 and each.isdigit() for each in numbers)
