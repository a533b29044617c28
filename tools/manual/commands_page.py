"""Generates the list of commands, and the differences of each, from their declarations."""

import re
from collections.abc import Iterator

from rafter_kv.data.command_spec import CommandSpec
from rafter_kv.data.types.registry import TYPES
from rafter_kv.server.commands.table import COMMANDS
from tools.manual.markup import DOCS, table

TITLES = {
    "generic": "Keys", "string": "Strings", "hash": "Hashes", "list": "Lists", "set": "Sets",
    "sorted-set": "Sorted sets", "stream": "Streams", "bitmap": "Bitmaps", "geo": "Geospatial",
    "hyperloglog": "HyperLogLog", "json": "JSON", "bf": "Bloom filters", "pubsub": "Pub/Sub",
    "transactions": "Transactions",
    "scripting": "Scripts", "connection": "Connections", "server": "Server", "cluster": "Cluster",
}  # fmt: skip
"""The groups of COMMAND DOCS, in the order of the page. Those of other data types follow."""
TITLES |= {t.group: t.plural.capitalize() for t in TYPES.values() if t.group not in TITLES}
TITLES["search"] = "Search"
BEGIN = """\
# Commands

Commands have the [syntax of Redis](https://redis.io/docs/latest/commands/). Those in bold
[differ](redis-differences.md#individual-commands) in some detail. `COMMAND DOCS name` describes a
command, and `COMMAND INFO name` gives its arity, keys and ACL categories.
"""
OWN = """\
## Commands of rafter

[`rafter-cli`](cli.md) sends most of these. For programs, see
[administrative commands](protocol.md#administrative-commands) and [change feeds](feeds.md).
"""
LEFT_OUT = {
    "`REPLICAOF`, `SLAVEOF`, `FAILOVER`":
        "Raft handles replication and failover. `RAFTER.LEAD` transfers leadership",
    "`CLUSTER MEET`, `ADDSLOTS`, `SETSLOT`, `RESET` and others that change a cluster":
        "Use `rafter-cli node` and `rafter-cli reshard`",
    "`SHUTDOWN`": "Send SIGTERM, or use `systemctl stop`",
    "`MODULE LOAD`, `LOADEX`, `UNLOAD`":
        "Modules cannot be loaded. [JSON](json.md), [search](search.md) and "
        "[Bloom filters](bloom-filters.md) are built in",
    "`SCRIPT DEBUG`, `PFDEBUG`, `PFSELFTEST`": "Debugging aids that depend on Redis internals",
}  # fmt: skip
"""Unsupported Redis 7.4 commands, with the reason or an alternative."""


def page() -> Iterator[str]:
    """Yield the parts of the list of commands."""
    specs = _specs()
    if unknown := {spec.group for spec in specs} - TITLES.keys():
        raise ValueError(f"groups without a title: {unknown}")
    yield BEGIN
    for group, title in TITLES.items():
        names = [
            f"**{_name(spec)}**" if spec.differs else _name(spec)
            for spec in specs
            if spec.group == group and not _is_own(spec)
        ]
        yield f"## {title}\n\n{', '.join(names)}\n"
    yield OWN
    yield table("Command | Description", ((_name(s), s.summary) for s in specs if _is_own(s)))
    yield "## Unsupported commands\n"
    yield table("Redis 7.4 command | Reason or alternative", LEFT_OUT.items())


def differences() -> Iterator[str]:
    """Yield the table that ends the differences from Redis."""
    names: dict[str, list[str]] = {}
    for spec in _specs():
        if spec.differs and not _is_own(spec):
            names.setdefault(_with_paths(spec.differs), []).append(_name(spec))
    yield table("Command | Difference", ((", ".join(same), note) for note, same in names.items()))


def _specs() -> list[CommandSpec]:
    """Return the commands and subcommands that do something by themselves, sorted by name."""
    specs = [
        part
        for spec in COMMANDS.values()
        for part in (spec, *spec.subcommands)
        if not part.name.endswith(b"|HELP") and (not part.subcommands or part.accepts(1))
    ]
    return sorted(specs, key=lambda spec: spec.name)


def _is_own(spec: CommandSpec) -> bool:
    return spec.name.startswith(b"RAFTER.")


def _name(spec: CommandSpec) -> str:
    return f"`{spec.name.decode().replace('|', ' ')}`"


def _with_paths(text: str) -> str:
    """Resolve links, which declarations give by page name alone."""

    def path(link: re.Match[str]) -> str:
        folders = ("", "../guides/", "../internals/")
        found = (each for each in folders if (DOCS / "reference" / each / link[0]).exists())
        return next(found, "") + link[0]

    return re.sub(r"(?<=\]\()[\w-]+\.md", path, text)
