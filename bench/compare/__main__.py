"""Rafter, etcd and Redis under the same load, in turns, on this machine."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from bench.compare import table
from bench.compare.comparison import Measured, compare, missing_packages, running
from bench.compare.failover import seconds_without_writes
from bench.compare.rafter_members import ROUTES, Settings, check_config
from bench.compare.redis_members import RedisMembers
from bench.compare.rows import ROWS, SERVERS, Row
from bench.compare.storage import CONTENTS, measure_storage

FAILOVER = "failover"
FAILOVER_SERVERS = ("rafter", "etcd")
"""Redis has none of its own with a primary and replicas alone: Sentinel or Cluster would do it."""
STORAGE_SERVERS = ("rafter", "redis")
KEYS_STORED = 1_000_000


def main() -> None:
    """Run the selected comparisons and print the results."""
    arguments = _arguments()
    servers = [server for server in SERVERS if server in (arguments.only or SERVERS)]
    if missing := missing_packages(servers):
        sys.exit(f"Something is missing. On Debian and Ubuntu: apt-get install {' '.join(missing)}")
    settings = Settings(tuple(arguments.config), arguments.route)
    wanted = arguments.row or [*(row.name for row in ROWS), FAILOVER]
    rows = [
        row.with_other(arguments.clients, arguments.keys)
        for row in ROWS
        if row.name in wanted and set(servers) & set(row.servers)
    ]
    failing = [server for server in FAILOVER_SERVERS if server in servers and FAILOVER in wanted]
    keeping = [server for server in STORAGE_SERVERS if server in servers]
    if arguments.storage and keeping:
        _show_storage(arguments, keeping, settings)
    elif arguments.storage or not (rows or failing):
        sys.exit(f"{' and '.join(servers)} cannot take part in that")
    else:
        if rows:
            _show_rows(arguments, rows, servers, settings)
        if failing:
            _show_failover(arguments, failing, settings)


def _show_rows(
    arguments: argparse.Namespace, rows: Sequence[Row], servers: Sequence[str], settings: Settings
) -> None:
    measured: list[Measured] = []
    try:
        for so_far in compare(rows, servers, arguments.seconds, arguments.rounds, settings, _tell):
            measured = so_far
    finally:  # what was measured until an error or Ctrl-C is worth a look
        if measured:
            table.show(table.COLUMNS, table.cells(measured), as_markdown=arguments.markdown)
            print("\n" + "\n".join(f"- {note}" for note in table.notes(measured)))


def _show_failover(
    arguments: argparse.Namespace, servers: Sequence[str], settings: Settings
) -> None:
    seconds: dict[str, list[float]] = {server: [] for server in servers}
    for number in range(arguments.rounds):
        for server, found in seconds.items():
            with running(server, settings) as members:
                assert not isinstance(members, RedisMembers)
                found.append(seconds_without_writes(members))
            _tell(f"{FAILOVER} {server}, {number + 1} of {arguments.rounds}: {found[-1]:.2f} s")
    print()
    lines = table.failover_cells(seconds)
    table.show(table.FAILOVER_COLUMNS, lines, as_markdown=arguments.markdown)


def _show_storage(
    arguments: argparse.Namespace, servers: Sequence[str], settings: Settings
) -> None:
    keys = arguments.keys or KEYS_STORED
    stored = [
        measure_storage(server, content, keys, settings, _tell)
        for content in CONTENTS
        for server in servers
    ]
    table.show(table.STORAGE_COLUMNS, table.storage_cells(stored), as_markdown=arguments.markdown)


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench compare", description=__doc__)
    parser.add_argument(
        "--row", action="append", choices=[*(row.name for row in ROWS), FAILOVER],
        help="only this load, or the time until a write succeeds after the leader was killed",
    )  # fmt: skip
    parser.add_argument("--only", action="append", choices=SERVERS, help="only this server")
    parser.add_argument("--seconds", type=float, default=5.0, help="measured time of a run (5)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each, in turns (3)")
    parser.add_argument(
        "--config", action="append", default=[], metavar="LINE",
        help="a line for the configuration of rafter's nodes, such as 'storage.sync=\"inline\"'",
    )  # fmt: skip
    parser.add_argument(
        "--route", choices=ROUTES, default=ROUTES[0],
        help="rafter's clients: spread over the nodes (the default), all at the leader of group 1, "
        "or cluster clients, which send each command to the leader of its key",
    )  # fmt: skip
    parser.add_argument(
        "--storage", action="store_true",
        help="instead: memory of one node with many keys, and how long it takes to start again",
    )  # fmt: skip
    parser.add_argument("--clients", type=int, help="as many clients instead, in every load")
    parser.add_argument(
        "--keys",
        type=int,
        help=f"keys for --storage ({KEYS_STORED}), or instead of a load's own",
    )
    parser.add_argument("--markdown", action="store_true", help="print tables as Markdown")
    arguments = parser.parse_args()
    numbers = (arguments.seconds, arguments.rounds, arguments.clients, arguments.keys)
    if any(number is not None and number <= 0 for number in numbers):
        parser.error("--seconds, --rounds, --clients and --keys must be positive")
    try:
        check_config(arguments.config)
    except ValueError as error:
        parser.error(f"--config: {error}")
    return arguments


def _tell(text: str) -> None:
    """Show how far it is; the tables alone go to standard output."""
    print(text, file=sys.stderr)


if __name__ == "__main__":
    main()
