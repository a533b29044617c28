"""The declaration of a command, which routing, COMMAND and the state machine use.

The tables are `rafter_kv.data_commands.table` (commands on keys, executed by the state machine) and
`rafter_kv.server_commands.table` (commands on the connection and the node, executed where they
arrive).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_kv.results import Arguments, Result

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.state.keyspace import KeySpace

Operation: TypeAlias = "Callable[[KeySpace, Arguments, int], Result]"
"""Runs in the state machine: (keyspace, arguments with the name at [0], now_ms) -> result.

The result of a write depends on these three alone; a read changes nothing."""
Handler: TypeAlias = "Callable[[ClientConnection, list[bytes]], Result]"
"""Runs on the connection: (connection, arguments with the name at [0]) -> result."""


FindKeys: TypeAlias = Callable[[Arguments], Sequence[int]]
"""Returns the positions of the keys among the arguments, the name being at 0."""


class Routing(Enum):
    """Which groups a command goes to, and how their results become one reply."""

    KEY = auto()
    """To the group of its one key."""
    SPLIT_SUM = auto()
    """Keys split by group, one sub-command each, integer results added: DEL, EXISTS."""
    SPLIT_ARRAY = auto()
    """Keys split by group, results put back in the order of the keys: MGET."""
    SAME_GROUP = auto()
    """Every key in one group, else CROSSSLOT. Large ones are divided into parts: MSET."""
    TOGETHER = auto()
    """Every key in one group, else CROSSSLOT; never divided: SUNION, RENAME."""
    ALL_SUM = auto()
    """To every group, integer results added: DBSIZE."""
    ALL_CONCAT = auto()
    """To every group, arrays joined in group order: KEYS."""
    ALL_OK = auto()
    """To every group, +OK when all said so: FLUSHALL."""
    ALL_ONE = auto()
    """To every group, the answer of one group by chance: RANDOMKEY."""
    ALL_SAME = auto()
    """To every group; all give the same answer: SCRIPT LOAD."""
    ANY_TRUE = auto()
    """To every group, an array with 1 where any has it: SCRIPT EXISTS."""
    ANY_GROUP = auto()
    """To one group, since all know the same: FUNCTION LIST."""
    WAIT = auto()
    """To the groups of the keys, once one of them is ready: BLPOP."""
    CURSOR = auto()
    """To the group that the cursor names: SCAN."""
    LOCAL = auto()
    """Answered by the connection itself."""


NO_WAIT: Final = -1.0
"""The time-out of a command that does not wait, such as XREAD without BLOCK."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Blocking:
    """How a command waits for its keys; see `rafter_kv.dispatch.blocking`.

    `kind` is the type that the keys must have, as TYPE names it. `timeout_seconds` reads the
    time-out of a command, None for ever or NO_WAIT, and raises CommandError. `restore` returns the
    commands that put back what was taken: (arguments, result). `is_divisible` says that the command
    may name keys of several groups; it then has them from position 1 on, and its time-out last.

    `is_move` says that it waits for its first key alone: the other is where the member goes.

    `resume` is for streams. The command is then tried at once, and its empty answers tell the last
    IDs that were there; from (arguments, IDs) it makes the command to be tried next.
    """

    kind: str
    timeout_seconds: Callable[[Arguments], float | None]
    restore: Callable[[Arguments, Result], Sequence[list[bytes]]] = lambda *_: ()
    is_divisible: bool = False
    is_move: bool = False
    resume: Callable[[list[bytes], list[bytes]], list[bytes]] | None = None


class Joining(Enum):
    """What the results of the parts of a divided command become."""

    SUM = auto()
    """Their sum: how many members were added or removed."""
    ANY = auto()
    """1 if one of them is."""
    FIRST = auto()
    """The first, since all are the same."""
    LAST = auto()
    """The last: the length of a list."""
    ARRAY = auto()
    """One array of all their values."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Division:
    """How a command that names very many members of one key is divided into smaller ones.

    The parts are executed together, and leave what the whole command would. Each begins with the
    arguments before `first`, and `step` arguments name a member. `find_first` is for commands with
    options: it returns `first`, or 0 if the options are refused. `check` raises CommandError for
    arguments of a member that make the whole command fail.
    """

    joining: Joining = Joining.SUM
    first: int = 2
    step: int = 1
    find_first: Callable[[Arguments], int] | None = None
    check: Callable[[Arguments], object] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandSpec:
    """One command, declared. Made at import, shared by all connections, never changed.

    `name` is upper case; it is also what is written to the log. `arity` counts the name and
    follows Redis: n means exactly n, -n at least n. `last_key` may be negative (from the end);
    `first_key` 0 means that the command has no keys. `find_keys` tells where they are in commands
    for which first, last and step cannot, such as SINTERCARD; `find_patterns` where there are
    patterns that stand for further keys, which must be in the same group: SORT. `operation` is set
    for data commands, `handler` for LOCAL ones, `blocking` for those that WAIT, `division` for
    those of one key that may name very many of its members. `level` is the
    feature level of the cluster that the command needs (`rafter_kv.version.FEATURE_LEVEL`): below
    it a node of an older version may be there, which cannot apply it, and clients are refused.

    The ACL categories of a command follow from its flags and its group; `categories` are given
    where the group tells the wrong one. `differs` says what Redis does otherwise, for
    docs/reference/commands.md.
    """

    name: bytes
    arity: int
    flags: tuple[str, ...] = ()
    first_key: int = 0
    last_key: int = 0
    key_step: int = 0
    find_keys: FindKeys | None = None
    find_patterns: FindKeys | None = None
    blocking: Blocking | None = None
    division: Division | None = None
    is_write: bool = False
    routing: Routing = Routing.LOCAL
    operation: Operation | None = None
    handler: Handler | None = None
    summary: str = ""
    since: str = "1.0.0"
    group: str = "server"
    complexity: str = "O(1)"
    tips: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    differs: str = ""
    subcommands: tuple[CommandSpec, ...] = ()
    level: int = 0

    def accepts(self, arguments_count: int) -> bool:
        """Tell whether this many arguments, the name included, satisfy the arity."""
        return arguments_count == self.arity if self.arity > 0 else arguments_count >= -self.arity

    def keys(self, arguments: Arguments) -> list[bytes]:
        """Return the keys of a command whose arity was found right, in their order."""
        first = self.first_key
        last = self.last_key if self.last_key >= 0 else len(arguments) + self.last_key
        if first and self.find_keys is None and first == last:
            return [arguments[first]]
        return [arguments[position] for position in self.key_positions(arguments)]

    @property
    def is_keyless(self) -> bool:
        """Whether it names no keys, whatever its arguments are."""
        return not self.first_key and self.find_keys is None

    def patterns(self, arguments: Arguments) -> list[bytes]:
        """Return the patterns that stand for further keys."""
        if self.find_patterns is None:
            return []
        return [arguments[at] for at in self.find_patterns(arguments) if b"*" in arguments[at]]

    def key_positions(self, arguments: Arguments) -> Sequence[int]:
        """Return where the keys are, in their order; none where a count of keys is wrong."""
        if self.find_keys is not None:
            return self.find_keys(arguments)
        if not self.first_key:
            return ()
        last = self.last_key if self.last_key >= 0 else len(arguments) + self.last_key
        return range(self.first_key, last + 1, self.key_step)
