"""docs/reference/commands.md, out of the table of commands: `make commands` writes it."""

import sys
from collections.abc import Iterator
from pathlib import Path

from rafter_kv.command_spec import CommandSpec
from rafter_kv.server_commands.table import COMMANDS

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "commands.md"
TITLES = {
    "generic": "Keys", "string": "Strings", "hash": "Hashes", "list": "Lists", "set": "Sets",
    "sorted-set": "Sorted sets", "stream": "Streams", "bitmap": "Bitmaps", "geo": "Places",
    "hyperloglog": "HyperLogLog", "pubsub": "Publish and subscribe", "transactions": "Transactions",
    "scripting": "Scripts", "connection": "Connections", "server": "Server", "cluster": "Cluster",
}  # fmt: skip
"""The groups of COMMAND DOCS, in the order of the page."""
BEGIN = """\
# Commands

All commands of clients, with what differs from Redis 7.4 in *italics*. What holds for all of them
is in [protocol](protocol.md#commands) and [key-value server](kv.md#differences-from-redis).

<!-- Written by `make commands` from the rows of rafter_kv/data_commands and server_commands. -->
"""
LEFT_OUT = {
    "`REPLICAOF`, `SLAVEOF`, `FAILOVER`":
        "Raft replicates. `RAFTER.LEAD` moves a leader",
    "`CLUSTER MEET`, `ADDSLOTS`, `SETSLOT`, `RESET` and others that change a cluster":
        "Slots stay with their groups; [operations](operations.md) tells how nodes change",
    "`SHUTDOWN`": "A signal, or `systemctl stop`",
    "`MODULE LOAD`, `LOADEX`, `UNLOAD`": "There are no modules",
    "`SCRIPT DEBUG`, `PFDEBUG`, `PFSELFTEST`": "They are for developers of Redis and of scripts",
}  # fmt: skip
"""Commands of Redis 7.4 that are not there, and why, or what there is instead."""


def page() -> str:
    """Return the text of the page."""
    left_out = "".join(f"| {names} | {reason} |\n" for names, reason in LEFT_OUT.items())
    title = "\n## What is left out\n\n| Commands of Redis 7.4 | Why, or what there is instead |\n"
    return f"{BEGIN}{''.join(_sections())}{title}|---|---|\n{left_out}"


def _sections() -> Iterator[str]:
    specs = [
        part
        for spec in COMMANDS.values()
        for part in (spec, *spec.subcommands)
        if not part.name.endswith(b"|HELP") and _runs(part)
    ]
    if unknown := {spec.group for spec in specs} - TITLES.keys():
        raise ValueError(f"groups without a title: {unknown}")
    for group, title in TITLES.items():
        yield f"\n## {title}\n\n| Command | What it does |\n|---|---|\n"
        for spec in sorted(specs, key=lambda spec: spec.name):
            if spec.group == group:
                yield _line(spec)


def _runs(spec: CommandSpec) -> bool:
    """Tell whether a command does something by itself, without a subcommand."""
    return not spec.subcommands or spec.accepts(1)


def _line(spec: CommandSpec) -> str:
    name = spec.name.decode().replace("|", " ")
    differs = f" *{spec.differs}*" if spec.differs else ""
    return f"| `{name}` | {spec.summary}{differs} |\n"


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
    sys.stdout.write(f"{PAGE} has {len(COMMANDS)} commands\n")
