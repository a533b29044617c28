"""The form in which modules of operations declare their commands: `ROWS`, a line for each.

Everything that is told of a command comes from its row: arity, keys, flags, ACL categories and the
texts of COMMAND DOCS. The state machine finds operations by name, so a name that was ever written
to a log stays, and goes on meaning the same.
"""

from typing import Final, NamedTuple

from rafter_kv.command_spec import (
    Blocking,
    CommandSpec,
    Division,
    FindKeys,
    Joining,
    Operation,
    Routing,
)
from rafter_kv.results import Arguments

# Flags, as COMMAND reports them.
READ: Final = ("readonly",)
READ_FAST: Final = ("readonly", "fast")
WRITE: Final = ("write",)
WRITE_FAST: Final = ("write", "fast")
GROW: Final = ("write", "denyoom")
GROW_FAST: Final = ("write", "denyoom", "fast")
MOVABLE: Final = "movablekeys"
"""One more flag, of commands for which positions cannot tell all keys."""

# Positions of the keys: first, last, step.
ONE: Final = (1, 1, 1)
TWO: Final = (1, 2, 1)
EACH: Final = (1, -1, 1)
PAIRS: Final = (1, -1, 2)
NONE: Final = (0, 0, 0)

# Tips, which Redis gives clients: what replies are like, and how to ask a whole cluster.
VARIES: Final = ("nondeterministic_output",)
VARIES_IN_ORDER: Final = ("nondeterministic_output_order",)
BY_SHARD: Final = ("request_policy:multi_shard",)
EVERY_SHARD: Final = ("request_policy:all_shards",)
ALL_SUCCEEDED: Final = ("response_policy:all_succeeded",)
SUMMED: Final = ("response_policy:agg_sum",)

# Categories of ACLs that neither flags nor group tell.
OF_KEYS: Final = ("keyspace",)
DANGEROUS_TO_KEYS: Final = ("keyspace", "dangerous")

# What nodes of all versions can apply: a command that is not here needs a feature level.
LEVEL_0_COMMANDS: Final = frozenset((
    "APPEND", "DBSIZE", "DECR", "DECRBY", "DEL", "EXISTS", "EXPIRE", "EXPIREAT", "EXPIRETIME",
    "FLUSHALL", "FLUSHDB", "GET", "GETDEL", "GETEX", "GETRANGE", "GETSET", "INCR", "INCRBY",
    "INCRBYFLOAT", "KEYS", "MGET", "MSET", "MSETNX", "PERSIST", "PEXPIRE", "PEXPIREAT",
    "PEXPIRETIME", "PSETEX", "PTTL", "SCAN", "SET", "SETEX", "SETNX", "SETRANGE", "STRLEN",
    "SUBSTR", "TOUCH", "TTL", "TYPE", "UNLINK",
))  # fmt: skip

# How commands on many members of one key are divided.
COUNTED: Final = Division()
LISTED: Final = Division(joining=Joining.ARRAY)

PER_KEY: Final = "O(N) where N is the number of keys given."
PER_BYTE: Final = "O(N) where N is the length of the value."


class Row(NamedTuple):
    """One command on keys. `complexity` is that of Redis, unless the docs say otherwise.

    `is_logged` is for commands that may write and are not flagged so, such as EVAL.
    """

    name: str
    arity: int
    flags: tuple[str, ...]
    operation: Operation
    since: str
    summary: str
    complexity: str = "O(1)"
    positions: tuple[int, int, int] = ONE
    routing: Routing = Routing.KEY
    find_keys: FindKeys | None = None
    tips: tuple[str, ...] = ()
    blocking: Blocking | None = None
    find_patterns: FindKeys | None = None
    categories: tuple[str, ...] = ()
    differs: str = ""
    division: Division | None = None
    is_logged: bool = False
    level: int = 1

    def declare(self, group: str) -> CommandSpec:
        """Return the declaration of the command, which belongs to a group of COMMAND DOCS."""
        first_key, last_key, key_step = self.positions
        return CommandSpec(
            name=self.name.encode(),
            arity=self.arity,
            flags=self.flags,
            first_key=first_key,
            last_key=last_key,
            key_step=key_step,
            find_keys=self.find_keys,
            find_patterns=self.find_patterns,
            blocking=self.blocking,
            division=self.division,
            is_write=self.is_logged or "write" in self.flags,
            routing=self.routing,
            operation=self.operation,
            summary=self.summary,
            since=self.since,
            group=group,
            complexity=self.complexity,
            tips=self.tips,
            categories=self.categories,
            differs=self.differs,
            level=0 if self.name in LEVEL_0_COMMANDS else self.level,
        )


def counted_keys(at: int) -> FindKeys:
    """Return what finds the keys of a command that has their number at the position `at`."""

    def find_keys(arguments: Arguments) -> range:
        text = arguments[at] if at < len(arguments) else b""
        count = int(text) if text.isdigit() and len(text) < 8 else 0
        return range(at + 1, at + 1 + count) if at + count < len(arguments) else range(0)

    return find_keys


def counted_keys_and_destination(at: int) -> FindKeys:
    """Do as `counted_keys` for a command that has one more key, its destination, at position 1."""
    find_counted = counted_keys(at)

    def find_keys(arguments: Arguments) -> list[int]:
        counted = find_counted(arguments)
        return [1, *counted] if counted else []

    return find_keys
