"""The click group of rafter-cli, and its key commands.

Exit codes are part of the interface: 0 done, 1 error, 2 wrong usage, 3 key not found (get),
4 condition not met (put --nx/--xx), 5 unavailable or no leader, 6 timeout or unknown outcome.
Results go to standard output, everything else to standard error.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Generator
from contextlib import closing, suppress
from itertools import islice
from typing import Final, NoReturn

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import fetch_status, number_of
from rafter_kv.client.connection import (
    RafterError,
    ServerError,
    TimedOut,
    Unavailable,
    UnknownOutcome,
)
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.terminal.inputs import misspelt
from rafter_kv.terminal.output import escaped
from rafter_kv.terminal.printing import PrintingGroup, complain, printable
from rafter_kv.tools.cli.archive import archive
from rafter_kv.tools.cli.backup import backup, export
from rafter_kv.tools.cli.drill import drill
from rafter_kv.tools.cli.groups import balance, check, leader
from rafter_kv.tools.cli.health import health
from rafter_kv.tools.cli.import_file import import_file
from rafter_kv.tools.cli.nodes import node, replicas
from rafter_kv.tools.cli.opened_files import EXIT_ERROR, fail
from rafter_kv.tools.cli.options import (
    BYTES,
    SECONDS,
    VARIABLES,
    Settings,
    common_options,
    pass_settings,
)
from rafter_kv.tools.cli.quorum import RECOVERY_ADVICE, groups_without_quorum
from rafter_kv.tools.cli.reshard import reshard
from rafter_kv.tools.cli.restore import restore
from rafter_kv.tools.cli.status import write_status
from rafter_kv.tools.cli.top import top, with_spanning_keys
from rafter_kv.tools.cli.upgrade import upgrade
from rafter_kv.tools.cli.watch import watch

EXIT_NOT_FOUND: Final = 3
EXIT_CONDITION: Final = 4
EXIT_UNAVAILABLE: Final = 5
EXIT_UNKNOWN: Final = 6

STDIN_BYTES_MAX: Final = 512 << 20
"""The longest string of the Redis protocol: standard input is not read beyond it."""

TABLE_ROWS_MAX: Final = 1000
"""A table is laid out as a whole, so without --limit it ends here; other formats stream."""

_LOGIN_HINT: Final = (
    "authentication required: use RAFTERCLI_PASSWORD, --password-file or --ask-password"
)

_OPTION: Final = re.compile(r"-[A-Za-z]\w*|--[A-Za-z][\w-]*(=.*)?", re.DOTALL)


class TextCommand(click.Command):
    """A command whose arguments may be any text.

    `-5`, `- item` and `-----BEGIN` are text in any position. Text that looks like an option must
    follow `--`.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Move the arguments after a `--`, so that none is parsed as an option."""
        options: list[str] = []
        arguments: list[str] = []
        with_value = self._options_with_value(ctx)
        rest = iter(args)
        for argument in rest:
            if argument == "--":
                arguments += rest
            elif _OPTION.fullmatch(argument) is None:
                arguments.append(argument)
            else:
                options.append(argument)
                if _awaits_value(argument, with_value):
                    value = next(rest, None)
                    if value is None:
                        return super().parse_args(ctx, options)  # says that it is missing
                    options.append(value)
        try:
            return super().parse_args(ctx, [*options, "--", *arguments])
        except click.NoSuchOption as error:
            hint = "put '--' before arguments that start with '-'"
            raise click.UsageError(f"{error.format_message()} ({hint})", ctx) from error

    def _options_with_value(self, ctx: click.Context) -> frozenset[str]:
        return frozenset(
            name
            for parameter in self.get_params(ctx)
            if isinstance(parameter, click.Option) and not (parameter.is_flag or parameter.count)
            for name in parameter.opts
        )


def _awaits_value(argument: str, with_value: frozenset[str]) -> bool:
    """Whether an option's value is the next argument, as in `--ttl 5` and `-xo json`."""
    if argument.startswith("--"):
        return argument in with_value
    for place, letter in enumerate(argument[1:], start=2):
        if f"-{letter}" in with_value:
            return place == len(argument)
    return False


def _one_line(error: RafterError) -> str:
    # Much of it is the server's text, which may hold anything.
    return escaped(str(error).encode("utf-8", "surrogateescape"))


class _RafterGroup(PrintingGroup):
    """Turns the client's errors, raised in any command, into exit codes."""

    command_class = TextCommand
    host_advice = (
        "Name the server with --endpoints HOST:PORT, or put '--' before arguments that start "
        "with '-'."
    )

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return super().get_command(ctx, "put" if cmd_name == "set" else cmd_name)

    def invoke(self, ctx: click.Context) -> object:
        try:
            return super().invoke(ctx)
        except ServerError as error:
            fail(_LOGIN_HINT if error.code == "NOAUTH" else _one_line(error))
        except Unavailable as error:
            fail(_one_line(error), EXIT_UNAVAILABLE)
        except (TimedOut, UnknownOutcome) as error:
            fail(_one_line(error), EXIT_UNKNOWN)
        except RafterError as error:
            fail(_one_line(error))


def _version() -> str:
    # Imported here: no other command needs it, and it is slow.
    from importlib.metadata import PackageNotFoundError, version

    try:
        return version("rafter")
    except PackageNotFoundError:
        return "(running from a source tree that is not installed)"


def _print_version(ctx: click.Context, _: click.Parameter, value: bool) -> None:
    if value and not ctx.resilient_parsing:
        click.echo(f"rafter-cli {_version()}")
        ctx.exit()


@click.group(
    cls=_RafterGroup,
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog='Shell completion: `eval "$(_RAFTER_CLI_COMPLETE=bash_source rafter-cli)"`. zsh and '
    "fish are also supported.",
)
@common_options(top=True)
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Print the version and exit.",
)
def cli() -> None:
    """Query and administer a rafter cluster.

    Connection and output options may precede or follow the command; the last one wins.

    Exit codes: 0 success, 1 error, 2 usage error, 3 key not found, 4 condition not met, 5
    unavailable or no leader, 6 timeout or unknown outcome.
    """
    for variable, near in misspelt(os.environ, "RAFTERCLI_", VARIABLES):
        if near is not None:
            complain(f"warning: {printable(variable)} is ignored; did you mean {near}?")


@cli.command()
@click.argument("key", type=BYTES)
@pass_settings
def get(settings: Settings, key: bytes) -> None:
    """Print the raw value of KEY.

    Exits with code 3 if the key does not exist.
    """
    with settings.client() as client:
        value = client.get(key)
    output = settings.output()
    if output.format == "json":
        output.json({"key": key, "value": value})
    elif value is not None:
        if output.format == "table":
            output.table("", ["key", "value"], [[escaped(key), escaped(value)]])
        else:
            output.raw(value)
    if value is None:
        fail(f"key not found: {escaped(key)}", EXIT_NOT_FOUND)


@cli.command()
@click.argument("key", type=BYTES)
@click.argument("value", type=BYTES, required=False)
@click.option("-x", "from_stdin", is_flag=True, help="Read the value from standard input.")
@click.option("--ttl", type=SECONDS, help="Expire the key after this time.")
@click.option("--nx", is_flag=True, help="Set only a new key; otherwise exit with code 4.")
@click.option("--xx", is_flag=True, help="Set only an existing key; otherwise exit with code 4.")
@pass_settings
def put(
    settings: Settings,
    key: bytes,
    value: bytes | None,
    from_stdin: bool,
    ttl: float | None,
    nx: bool,
    xx: bool,
) -> None:
    """Set KEY to VALUE.

    With `-` as VALUE, or with -x, the raw value is read from standard input. `set` is an alias.
    """
    if nx and xx:
        raise click.UsageError("--nx and --xx are mutually exclusive")
    if from_stdin and value not in {None, b"-"}:
        raise click.UsageError("-x reads the value from standard input: leave VALUE out")
    if from_stdin or value == b"-":
        value = _read_stdin()
    if value is None:
        raise click.UsageError("Missing argument 'VALUE' (or -x to read standard input)")
    with settings.client() as client:
        is_done = client.put(
            key,
            value,
            ttl_milliseconds=None if ttl is None else round(ttl * 1000),
            only_if_absent=nx,
            only_if_present=xx,
        )
    output = settings.output()
    output.fields({"key": key, "done": is_done}, plain="OK" if is_done else None)
    if not is_done:
        state = "exists" if nx else "does not exist"
        fail(f"not stored: {escaped(key)} {state}", EXIT_CONDITION)


def _read_stdin() -> bytes:
    if sys.stdin is None:
        fail("standard input is closed")
    try:
        value = sys.stdin.buffer.read(STDIN_BYTES_MAX + 1)
    except OSError as error:
        fail(f"standard input cannot be read: {error.strerror}")
    if len(value) > STDIN_BYTES_MAX:
        fail(f"standard input is longer than {STDIN_BYTES_MAX} bytes, the largest value")
    return value


@cli.command(name="del")
@click.argument("keys", type=BYTES, nargs=-1, required=True)
@pass_settings
def delete(settings: Settings, keys: tuple[bytes, ...]) -> None:
    """Delete KEYS and print how many existed."""
    with settings.client() as client:
        deleted = client.delete(*keys)
    settings.output().fields({"deleted": deleted}, plain=str(deleted))


@cli.command()
@click.argument("key", type=BYTES)
@click.argument("by", type=click.IntRange(-(1 << 63), (1 << 63) - 1), default=1)
@pass_settings
def incr(settings: Settings, key: bytes, by: int) -> None:
    """Increment KEY and print the new value.

    BY defaults to 1 and may be negative.
    """
    with settings.client() as client:
        value = client.increment(key, by)
    settings.output().fields({"key": key, "value": value}, plain=str(value))


@cli.command()
@click.option("--match", "pattern", type=BYTES, help="Only keys that match this glob pattern.")
@click.option(
    "--count", type=click.IntRange(1, 1_000_000), help="Keys to examine per request (a hint)."
)
@click.option("--limit", type=click.IntRange(1), help="Stop after this many keys.")
@click.option(
    "--values", is_flag=True, help="Print the values too, and leave out other types than strings."
)
@pass_settings
def scan(
    settings: Settings, pattern: bytes | None, count: int | None, limit: int | None, values: bool
) -> None:
    r"""List keys in no particular order.

    Output is escaped: \n, \t, \r, \\, and \xNN for control characters and invalid UTF-8. JSON
    output uses {"base64": …} for invalid UTF-8. Keys created or deleted during the scan may be
    missing.
    """
    output = settings.output()
    columns = ["key", "value"] if values else ["key"]
    with settings.client() as client, closing(_scan_rows(client, pattern, count, values)) as rows:
        if output.format != "table":
            output.rows(columns, islice(rows, limit))
            return
        shown = [[*map(escaped, row)] for row in islice(rows, limit or TABLE_ROWS_MAX + 1)]
    if limit is None and len(shown) > TABLE_ROWS_MAX:
        del shown[TABLE_ROWS_MAX:]
        hint = f"only the first {TABLE_ROWS_MAX} keys: use --limit or -o plain for more"
        complain(hint)
    output.table("", columns, shown)


def _scan_rows(
    client: Client, pattern: bytes | None, count: int | None, with_values: bool
) -> Generator[list[bytes], None, None]:
    """Yield the rows. At the end, or when closed, report the keys that were left out."""
    omitted = 0
    try:
        for keys in client.scan(pattern, count):
            if not with_values:
                yield from ([key] for key in keys)
            elif keys:
                pairs = [*zip(keys, client.get_many(keys), strict=True)]
                omitted += _count_existing(client, [key for key, value in pairs if value is None])
                yield from ([key, value] for key, value in pairs if value is not None)
    finally:
        if omitted:
            complain(
                f"Keys left out because they are not strings: {omitted:,}; scan without --values"
            )


def _count_existing(client: Client, keys: list[bytes]) -> int:
    """Count the keys that were not removed meanwhile; all of them if the user may not ask."""
    with suppress(ServerError):
        return number_of(client.call(b"EXISTS", *keys)) if keys else 0
    return len(keys)


@cli.command()
@click.option("--all", "is_full", is_flag=True, help="List every shard, group and replica.")
@pass_settings
def status(settings: Settings, is_full: bool) -> None:
    """Show the cluster's health, nodes and groups.

    The tables are a summary; JSON and plain output are always complete. Exits with code 5 if a
    group has no leader.
    """
    with settings.client() as client:
        found = with_spanning_keys(client, fetch_status(client))
    write_status(found, settings.output(default="table"), is_full=is_full)
    if lost := groups_without_quorum(found):
        complain(f"Group {listed(lost)} has no quorum. {RECOVERY_ADVICE}")
    leaderless = found.groups_without_leader()
    if leaderless:
        names = listed([number_of(group.get("group")) for group in leaderless])
        fail(f"no leader for group {names}", EXIT_UNAVAILABLE)
    if not found.groups:
        fail("the server reports no groups", EXIT_UNAVAILABLE)


cli.add_command(archive)
cli.add_command(backup)
backup.add_command(drill)
cli.add_command(check)
cli.add_command(restore)
cli.add_command(import_file)
cli.add_command(export)
cli.add_command(health)
cli.add_command(leader)
cli.add_command(node)
cli.add_command(replicas)
cli.add_command(balance)
cli.add_command(reshard)
cli.add_command(top)
cli.add_command(upgrade)
cli.add_command(watch)


@cli.command(name="version")
def print_version() -> None:
    """Print the version of rafter-cli."""
    click.echo(f"rafter-cli {_version()}")


def main() -> NoReturn:
    """Run rafter-cli; the entry point of the package."""
    if sys.stdout is None or sys.stderr is None:
        # Fail before sending: do not start a write whose result cannot be printed.
        sys.exit(EXIT_ERROR)
    cli(prog_name="rafter-cli")
    raise AssertionError("click ends the process itself")
