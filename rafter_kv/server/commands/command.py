"""COMMAND and its subcommands: introspection of the command table."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST, pages_of
from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.data.command_spec import CommandSpec
from rafter_kv.data.commands.declare import VARIES_IN_ORDER
from rafter_kv.data.types.registry import TYPES
from rafter_kv.resp.marked_values import SetReply
from rafter_kv.results import SYNTAX_ERROR
from rafter_kv.server.commands.local_command import ANYTIME, REGISTRY, server_commands
from rafter_kv.server.commands.long_handlers import incremental
from rafter_kv.server.commands.modules import MODULES

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

Commands: TypeAlias = Mapping[bytes, CommandSpec]
"""Commands by their names in upper case."""

_CATEGORIES: Final = (
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap",
    "hyperloglog", "geo", "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous",
    "connection", "transaction", "scripting",
)  # fmt: skip
"""The ACL categories of Redis, in its order."""
_CATEGORY_OF_GROUP: Final = {
    "generic": "keyspace",
    "transactions": "transaction",
    "pubsub": "",  # the flag tells it
}
"""The categories of groups whose names differ, besides those of data types."""
_CATEGORIES_OF_FLAGS: Final = {
    "readonly": ("read",),
    "write": ("write",),
    "pubsub": ("pubsub",),
    "admin": ("admin", "dangerous"),
    "blocking": ("blocking",),
}
_HELP: Final = (
    "(no subcommand)",
    "    Return details about all commands.",
    "COUNT",
    "    Return the total number of commands in this server.",
    "LIST [FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]",
    "    Return a list of all commands in this server.",
    "INFO [<command-name> ...]",
    "    Return details about multiple commands.",
    "    If no command names are given, details for all commands are returned.",
    "DOCS [<command-name> ...]",
    "    Return documentation details about multiple commands.",
    "    If no command names are given, documentation details for all",
    "    commands are returned.",
    "GETKEYS <full-command>",
    "    Return the keys from a full command.",
    "GETKEYSANDFLAGS <full-command>",
    "    Return the keys and the access flags from a full command.",
)
_PER_COMMAND: Final = "O(N) where N is the number of commands."

local: Final = server_commands(group="server", categories=("connection",))


def find(commands: Commands, name: bytes) -> CommandSpec | None:
    """Return a command by its name in any case, or a subcommand by "container|name"."""
    head, _, rest = name.upper().partition(b"|")
    spec = commands.get(head)
    if spec is None or not rest:
        return spec
    full = head + b"|" + rest
    return next((part for part in spec.subcommands if part.name == full), None)


def describe(spec: CommandSpec) -> Result:
    """Return a command's entry in the reply to COMMAND."""
    return [
        _name(spec),
        spec.arity,
        SetReply(f"+{flag}" for flag in spec.flags),
        spec.first_key,
        spec.last_key,
        spec.key_step,
        SetReply(f"+@{category}" for category in categories_of(spec)),
        [tip.encode() for tip in spec.tips],
        _key_specifications(spec),
        [describe(part) for part in spec.subcommands],
    ]


def document(spec: CommandSpec) -> Result:
    """Return a command's entry in the reply to COMMAND DOCS."""
    entry: dict[Result, Result] = {
        b"summary": spec.summary.encode(),
        b"since": spec.since.encode(),
        b"group": spec.group.encode(),
        b"complexity": spec.complexity.encode(),
    }
    if spec.subcommands:
        entry[b"subcommands"] = {_name(part): document(part) for part in spec.subcommands}
    return entry


def _name(spec: CommandSpec) -> bytes:
    return spec.name.lower()


def all_categories() -> list[str]:
    """Return the ACL categories of Redis, and then those of further data types and of search."""
    return [*dict.fromkeys([*_CATEGORIES, *(each.category for each in TYPES.values()), "search"])]


def categories_of(spec: CommandSpec) -> list[str]:
    """Return the categories of ACLs that a command belongs to."""
    if spec.subcommands and not spec.flags:
        return ["slow"]  # the subcommands have their own
    of_groups = _CATEGORY_OF_GROUP | {each.group: each.category for each in TYPES.values()}
    found = {*(spec.categories or (of_groups.get(spec.group, spec.group),))}
    found.add("fast" if "fast" in spec.flags else "slow")
    for flag in spec.flags:
        if flag != "readonly" or spec.group != "scripting":
            found.update(_CATEGORIES_OF_FLAGS.get(flag, ()))
    return [category for category in all_categories() if category in found]


def _key_specifications(spec: CommandSpec) -> Result:
    if not spec.first_key:
        return []
    # Redis counts the last key from the first, unless it counts from the end.
    last = spec.last_key - spec.first_key if spec.last_key > 0 else spec.last_key
    begin: dict[Result, Result] = {b"type": b"index", b"spec": {b"index": spec.first_key}}
    find_keys: dict[Result, Result] = {
        b"type": b"range",
        b"spec": {b"lastkey": last, b"keystep": spec.key_step, b"limit": 0},
    }
    flags = SetReply(_access(spec))
    if spec.handler is not None and "write" not in spec.flags:
        # Shard channels: they choose the node, as keys do.
        flags = SetReply(("+not_key",))
    return [{b"flags": flags, b"begin_search": begin, b"find_keys": find_keys}]


def _access(spec: CommandSpec) -> tuple[str, str]:
    """Return the flags of a command's keys."""
    return ("+RW", "+update") if spec.is_write or "write" in spec.flags else ("+RO", "+access")


@local(b"COMMAND", -1, ANYTIME, "2.8.13", "Returns detailed information about all commands.",
       tips=VARIES_IN_ORDER, help=_HELP)  # fmt: skip
def _all(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return [describe(spec) for spec in REGISTRY.values()]


@local(b"COMMAND|COUNT", 2, ANYTIME, "2.8.13", "Returns a count of commands.")
def _count(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return len(REGISTRY)


@local(b"COMMAND|INFO", -2, ANYTIME, "2.8.13", "Returns information about commands.", _PER_COMMAND,
       tips=VARIES_IN_ORDER)  # fmt: skip
@incremental
def _info(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    if len(command) == 2:
        return _all(connection, command)
    specs = yield from _find_all(command[2:])
    names = {spec.name: spec for spec in specs if spec is not None}
    described = {name: describe(spec) for name, spec in names.items()}
    return [None if spec is None else described[spec.name] for spec in specs]


def _find_all(names: list[bytes]) -> Incremental[list[CommandSpec | None]]:
    specs: list[CommandSpec | None] = []
    for page in pages_of(names, CHANGE_COST):
        specs += [find(REGISTRY, name) for name in page]
        yield CHANGE_COST * len(page)
    return specs


@local(b"COMMAND|DOCS", -2, ANYTIME, "7.0.0", "Returns documentary information about commands.",
       _PER_COMMAND, tips=VARIES_IN_ORDER)  # fmt: skip
@incremental
def _docs(_connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    specs = (yield from _find_all(command[2:])) if len(command) > 2 else REGISTRY.values()
    names = {spec.name: spec for spec in specs if spec is not None}
    return {_name(spec): document(spec) for spec in names.values()}


@local(b"COMMAND|LIST", -2, ANYTIME, "7.0.0", "Returns a list of command names.", _PER_COMMAND,
       tips=VARIES_IN_ORDER)  # fmt: skip
def _list_names(_connection: ClientConnection, command: list[bytes]) -> Result:
    specs = [*REGISTRY.values()]
    specs += [part for spec in specs for part in spec.subcommands]
    if len(command) == 2:
        return [_name(spec) for spec in specs]
    if len(command) != 5 or command[2].upper() != b"FILTERBY":
        return SYNTAX_ERROR
    kind, value = command[3].upper(), command[4]
    if kind == b"MODULE":
        prefixes = tuple([each.prefix for each in MODULES if each.name.encode() == value])
        return [_name(spec) for spec in specs if spec.name.startswith(prefixes)]
    if kind == b"ACLCAT":
        category = value.lower().decode("utf-8", "replace")
        return [_name(spec) for spec in specs if category in categories_of(spec)]
    if kind == b"PATTERN":
        matches = compile_pattern(value.lower())
        return [_name(spec) for spec in specs if matches(_name(spec))]
    return SYNTAX_ERROR


@local(b"COMMAND|GETKEYS", -3, ANYTIME, "2.8.13",
       "Extracts the key names from an arbitrary command.",
       "O(N) where N is the number of arguments to the command")  # fmt: skip
def _get_keys(_connection: ClientConnection, command: list[bytes]) -> Result:
    inner = command[2:]
    spec = None if b"|" in inner[0] else find(REGISTRY, inner[0])
    if spec is not None and spec.subcommands and len(inner) > 1:
        spec = find(REGISTRY, spec.name + b"|" + inner[1])
    if spec is None:
        return "-ERR Invalid command specified"
    if spec.handler is not None or not (spec.first_key or spec.find_keys):
        return "-ERR The command has no key arguments"
    if not spec.accepts(len(inner)):
        return "-ERR Invalid number of arguments specified for command"
    return [*spec.keys(inner)] or "-ERR Invalid arguments specified for command"


@local(b"COMMAND|GETKEYSANDFLAGS", -3, ANYTIME, "7.0.0",
       "Extracts the key names and access flags from a command.",
       "O(N) where N is the number of arguments to the command",
       differs="Reports the same flags for all keys.")  # fmt: skip
@incremental
def _get_keys_and_flags(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    keys = _get_keys(connection, command)
    if not isinstance(keys, list):
        return keys
    spec = find(REGISTRY, command[2])
    assert spec is not None, "it has keys"
    if spec.subcommands:
        spec = find(REGISTRY, spec.name + b"|" + command[3]) or spec
    flags = SetReply(_access(spec))
    found: list[Result] = []
    for page in pages_of(keys):
        found += [[key, flags] for key in page]
        yield len(page)
    return found
