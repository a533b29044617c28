"""The decorator that declares a command beside its handler, and constants for its arguments.

    command: Final = data_commands(group="set")

    @command(b"SCARD", 2, READ_FAST, "1.0.0", "Returns the size of a set.", access=Access.METADATA)
    def scard(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result: ...

The arguments are the fields of `CommandSpec`. Stack decorators if commands share a handler. The
state machine looks up commands by name, so a name that was ever logged must keep its meaning.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final, Generic, ParamSpec, TypeVar

from rafter_kv.data.command_spec import (
    CommandSpec,
    Division,
    FindKeys,
    Joining,
    Operation,
    Routing,
    Trait,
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
"""The flag of commands that need `find_keys`."""

# Positions of the keys: first, last, step.
ONE: Final = (1, 1, 1)
TWO: Final = (1, 2, 1)
EACH: Final = (1, -1, 1)
PAIRS: Final = (1, -1, 2)
NONE: Final = (0, 0, 0)

# Command tips: whether replies are deterministic, and how cluster clients fan out.
VARIES: Final = ("nondeterministic_output",)
VARIES_IN_ORDER: Final = ("nondeterministic_output_order",)
BY_SHARD: Final = ("request_policy:multi_shard",)
EVERY_SHARD: Final = ("request_policy:all_shards",)
EVERY_NODE: Final = ("request_policy:all_nodes",)
ALL_SUCCEEDED: Final = ("response_policy:all_succeeded",)
SUMMED: Final = ("response_policy:agg_sum",)

# ACL categories that do not follow from the flags or the group.
OF_KEYS: Final = ("keyspace",)
DANGEROUS_TO_KEYS: Final = ("keyspace", "dangerous")

# Frozen: the commands that nodes of all versions can apply.
LEVEL_0_COMMANDS: Final = frozenset((
    "APPEND", "DBSIZE", "DECR", "DECRBY", "DEL", "EXISTS", "EXPIRE", "EXPIREAT", "EXPIRETIME",
    "FLUSHALL", "FLUSHDB", "GET", "GETDEL", "GETEX", "GETRANGE", "GETSET", "INCR", "INCRBY",
    "INCRBYFLOAT", "KEYS", "MGET", "MSET", "MSETNX", "PERSIST", "PEXPIRE", "PEXPIREAT",
    "PEXPIRETIME", "PSETEX", "PTTL", "SCAN", "SET", "SETEX", "SETNX", "SETRANGE", "STRLEN",
    "SUBSTR", "TOUCH", "TTL", "TYPE", "UNLINK",
))  # fmt: skip

# How commands on many members of one key are divided.
COUNTED: Final = Division(is_incremental=True)
LISTED: Final = Division(joining=Joining.ARRAY)
LOOKED_UP: Final = Division(joining=Joining.ARRAY, is_incremental=True)

PER_KEY: Final = "O(N) where N is the number of keys given."
PER_BYTE: Final = "O(N) where N is the length of the value."

_RESERVED: Final = {Routing.CURSOR: b"SCAN", Routing.WALK: b"KEYS"}
_KEYLESS: Final = (Routing.ALL_GROUPS, Routing.OWN_GROUPS, Routing.ANY_GROUP, *_RESERVED)

_Fields = ParamSpec("_Fields")
_Function = TypeVar("_Function")


class Declarations(Generic[_Fields, _Function]):
    """A decorator that collects the commands of one module in `specs`.

    `make` is `CommandSpec`, passed in so that mypy checks the decorator's arguments against it.
    `bind` attaches the handler. `defaults` are fields that the module's commands share.
    """

    def __init__(
        self,
        make: Callable[_Fields, CommandSpec],
        bind: Callable[[CommandSpec, _Function], CommandSpec],
        **defaults: object,
    ) -> None:
        self._make: Callable[..., CommandSpec] = make
        self._bind = bind
        self._defaults = defaults
        self.specs: list[CommandSpec] = []

    def with_defaults(self, **defaults: object) -> "Declarations[_Fields, _Function]":
        """Return an empty collection of the same kind, with additional defaults."""
        return Declarations(self._make, self._bind, **self._defaults | defaults)

    def __call__(
        self, *fields: _Fields.args, **options: _Fields.kwargs
    ) -> Callable[[_Function], _Function]:
        """Declare a command. The handler is not wrapped, so dispatch costs nothing extra."""
        spec = self._make(*fields, **{**self._defaults, **options})

        def register(function: _Function) -> _Function:
            self.specs.append(self._bind(spec, function))
            return function

        return register

    def container(
        self,
        name: bytes,
        since: str,
        topic: str,
        lines: tuple[str, ...],
        traits: Trait = Trait.NONE,
        level: int = 0,
    ) -> None:
        """Declare a command that dispatches to those named `name|...`. HELP returns `lines`."""
        summary, group = f"A container for {topic} commands.", str(self._defaults["group"])
        self.specs.append(
            CommandSpec(
                name, -2, (), since, summary, group=group, help=lines, traits=traits, level=level
            )
        )


def _keyless_problem(spec: CommandSpec, is_write: bool) -> str:
    """Return what is wrong with the fields for commands without keys, or an empty string."""
    routing, is_script = spec.routing, spec.group == "scripting"
    if not spec.is_keyless:
        is_mixed = routing in _KEYLESS or spec.combine is not None or spec.in_overlay is not None
        return "has keys, so it takes no keyless routing, combine or in_overlay" if is_mixed else ""
    if routing is Routing.SEARCH:  # groups get other requests in its place
        return ""
    needs_overlay = not (is_script or (is_write and Trait.NO_DATA in spec.traits))
    problems = {
        "has no keys, so its routing must be ALL_GROUPS, OWN_GROUPS or ANY_GROUP": (
            routing not in _KEYLESS or _RESERVED.get(routing, spec.name) != spec.name
        ),
        "has no keys, so it cannot be a subcommand": b"|" in spec.name and not is_script,
        "is a write, which ANY_GROUP would send to only one group": (
            is_write and routing is Routing.ANY_GROUP
        ),
        "needs combine, which makes one reply of the groups' results": (
            spec.combine is None and routing is not Routing.CURSOR
        ),
        "needs in_overlay, which executes it beside scripts": (
            spec.in_overlay is None and needs_overlay
        ),
    }
    return next((text for text, applies in problems.items() if applies), "")


def _bind_operation(spec: CommandSpec, operation: Operation) -> CommandSpec:
    routing = spec.routing
    if routing is Routing.LOCAL:
        has_one_key = spec.first_key == spec.last_key and spec.find_keys is None
        by_keys = Routing.KEY if has_one_key else Routing.TOGETHER
        routing = by_keys if spec.blocking is None else Routing.WAIT
    is_write = spec.is_write or "write" in spec.flags
    problem = _keyless_problem(spec, is_write)
    if problem:
        raise ValueError(f"the command {spec.name.decode()} {problem}")
    level = 0 if spec.name.decode() in LEVEL_0_COMMANDS else spec.level
    return replace(spec, operation=operation, routing=routing, is_write=is_write, level=level)


data_commands = Declarations(CommandSpec, _bind_operation, positions=ONE, level=1).with_defaults
"""Returns the decorator for a module of data commands. That raises ValueError for an incomplete
declaration of a command without keys."""


def counted_keys(at: int) -> FindKeys:
    """Return `find_keys` for a command whose `numkeys` argument is at position `at`."""

    def find_keys(arguments: Arguments) -> range:
        text = arguments[at] if at < len(arguments) else b""
        count = int(text) if text.isdigit() and len(text) < 8 else 0
        return range(at + 1, at + 1 + count) if at + count < len(arguments) else range(0)

    return find_keys


def counted_keys_and_destination(at: int) -> FindKeys:
    """Like `counted_keys`, with a destination key at position 1."""
    find_counted = counted_keys(at)

    def find_keys(arguments: Arguments) -> list[int]:
        counted = find_counted(arguments)
        return [1, *counted] if counted else []

    return find_keys
