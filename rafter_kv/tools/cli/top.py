"""`rafter-cli top`: the busiest commands, scripts, keys and clients, summed over all nodes."""

from __future__ import annotations

import itertools
import math
import signal
import time
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any, Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import (
    ClusterStatus,
    Record,
    fetch_status,
    number_of,
    record_of,
    records_of,
)
from rafter_kv.client.connection import Endpoint, RafterError, Unavailable
from rafter_kv.terminal.output import Output, cell_text
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.cli.diagnosis import nodes_with_spanning_keys
from rafter_kv.tools.cli.options import SECONDS, Settings, pass_settings

_COMMAND: Final = "RAFTER.TOP"
_INTERVAL_SECONDS_MAX: Final = 300
_LABELS: Final = {
    "commands": ("command",),
    "scripts": ("script",),
    "keys": ("database", "key"),
    "clients": ("host", "name", "user"),
}
_ORDERS: Final = {"time": "usec_per_second", "calls": "calls_per_second"}


@click.command()
@click.option(
    "--interval", type=SECONDS, default=2, show_default=True, help="The time of each report."
)
@click.option(
    "--count",
    type=click.IntRange(0),
    default=1,
    show_default=True,
    help="The number of reports; 0 continues until interrupted.",
)
@click.option(
    "--limit", type=click.IntRange(1, 50), default=10, show_default=True, help="Rows per table."
)
@click.option(
    "--sort",
    type=click.Choice([*_ORDERS]),
    default="time",
    show_default=True,
    help="Rank by execution time or by calls.",
)
@click.option(
    "--endpoints-only",
    is_flag=True,
    help="Ask each of --endpoints, instead of the addresses that the nodes advertise.",
)
@pass_settings
def top(
    settings: Settings, interval: float, count: int, limit: int, sort: str, endpoints_only: bool
) -> None:
    """Show the busiest commands, scripts, keys and clients.

    All nodes and gateways take samples while this runs. Keys and clients need the permission for
    SLOWLOG GET. With `-o json`, each report is one line.
    """
    # Imported here: it is slow.
    from concurrent.futures import ThreadPoolExecutor

    if interval > _INTERVAL_SECONDS_MAX:
        raise click.UsageError(f"--interval is at most {_INTERVAL_SECONDS_MAX} seconds")
    with settings.client() as client:
        found = {} if endpoints_only else _shards_by_endpoint(client)
    found = found or dict.fromkeys(settings.endpoints, 1)
    nodes = [_Node(client.at(endpoint), endpoint, shards) for endpoint, shards in found.items()]
    lease_seconds = math.ceil(interval + min(3 * settings.timeout_seconds, _INTERVAL_SECONDS_MAX))
    output, ask = settings.output(default="table"), partial(_Node.ask, seconds=lease_seconds)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with suppress(KeyboardInterrupt), ThreadPoolExecutor(len(nodes)) as pool:
            _raise_if_all_failed([*pool.map(ask, nodes)])
            for _ in range(count) if count else itertools.count():
                time.sleep(interval)
                answers = [*pool.map(ask, nodes)]
                _raise_if_all_failed(answers)
                _write(output, _report(nodes, answers, _ORDERS[sort], limit))
    finally:
        for node in nodes:
            node.close()


def _shards_by_endpoint(client: Client) -> dict[Endpoint, int]:
    status = fetch_status(client)
    rows = [row for row in status.nodes if row.get("client")]
    # With gateways, the endpoint may be one of them.
    if len(rows) == 1 and client.endpoint is not None and not status.others.get("gateways"):
        return {client.endpoint: number_of(rows[0].get("shards"))}
    return {_endpoint_of(row): number_of(row.get("shards")) for row in rows}


def _endpoint_of(node: Record) -> Endpoint:
    host, _, port = cell_text(node["client"]).rpartition(":")
    return Endpoint(host.strip("[]"), int(port))


def with_spanning_keys(client: Client, status: ClusterStatus) -> ClusterStatus:
    """Add `spanning_keys` to each node that reports some, and that tells this user their names."""
    wanted = nodes_with_spanning_keys(status)
    is_alone = len(status.nodes) == 1 and not status.others.get("gateways")
    nodes = [{**row} for row in status.nodes]
    for row in nodes:
        if row.get("id") in wanted and row.get("client"):
            connected = nullcontext(client) if is_alone else client.at(_endpoint_of(row))
            with suppress(RafterError), connected as asked:
                row["spanning_keys"] = asked.call(_COMMAND, "SPANNING", read_only=True)
    return status._replace(nodes=nodes)


class _Node:
    """A connection to one node, which keeps samples for it from one request to the next."""

    def __init__(self, client: Client, endpoint: Endpoint, shards: int) -> None:
        self._client = client
        self.endpoint = endpoint
        self.shards = shards

    def ask(self, seconds: int) -> Record | RafterError:
        try:
            return record_of(self._client.call(_COMMAND, seconds, read_only=True), _COMMAND)
        except RafterError as error:
            return error

    def close(self) -> None:
        if self._client.endpoint is not None:
            self.ask(0)
        self._client.close()


def _raise_if_all_failed(answers: list[Record | RafterError]) -> None:
    errors = [each for each in answers if isinstance(each, RafterError)]
    if len(errors) == len(answers):
        if isinstance(errors[0], Unavailable):
            complain("If the nodes have other addresses from here, list them with --endpoints-only")
        raise errors[0]


def _report(
    nodes: list[_Node], answers: list[Record | RafterError], order: str, limit: int
) -> dict[str, Any]:
    """Add up the nodes' rates. A ranking that the user may not see is None."""
    missing, replies = [], []
    for node, answer in zip(nodes, answers, strict=True):
        if isinstance(answer, RafterError):
            missing.append({"endpoint": str(node.endpoint), "reason": str(answer)})
            continue
        replies.append(answer)
        if (shards := number_of(answer.get("shards"))) < node.shards:
            reason = f"only {shards} of {node.shards} shards have samples"
            missing.append({"endpoint": str(node.endpoint), "reason": reason})
        if gateways := number_of(answer.get("gateways_missing", 0)):
            reason = f"{gateways} of its gateways have sent no samples"
            missing.append({"endpoint": str(node.endpoint), "reason": reason})
    report: dict[str, Any] = {**_rates([(each, each) for each in replies]), "missing": missing}
    for name, fields in _LABELS.items():
        parts: dict[tuple[object, ...], list[tuple[Record, Record]]] = {}
        for reply in replies:
            for row in records_of(reply.get(name, []), _COMMAND):
                parts.setdefault(tuple(map(row.get, fields)), []).append((reply, row))
        rows: list[dict[str, Any]] = [
            {**dict(zip(fields, label, strict=True)), **_rates(each)}
            for label, each in parts.items()
        ]
        rows.sort(key=lambda row: row[order], reverse=True)
        report[name] = rows[:limit] if any(name in reply for reply in replies) else None
    return report


def _rates(parts: list[tuple[Record, Record]]) -> dict[str, float]:
    """Sum up rows, each with the reply that tells for how long its node has sampled."""
    calls = usec = 0.0
    for reply, row in parts:
        seconds = max(1, number_of(reply.get("milliseconds"))) / 1000
        calls += number_of(row.get("calls")) / seconds
        usec += number_of(row.get("usec")) / seconds
    return {
        "calls_per_second": round(calls, 3),
        "usec_per_second": round(usec, 3),
        "usec_per_call": round(usec / calls, 1) if calls else 0.0,
    }


def _write(output: Output, report: dict[str, Any]) -> None:
    for each in report["missing"]:
        complain(printable(f"Warning: {each['endpoint']} is not fully counted: {each['reason']}"))
    if output.format == "json":
        output.json(report)
        return
    if output.format == "table":
        _write_tables(output, report)
    else:
        for name in _LABELS:
            for row in report[name] or ():
                output.line("\t".join([name, *map(cell_text, row.values())]))
    if report["keys"] is None:
        complain("Keys and clients are hidden: this user may not run SLOWLOG GET")


def _write_tables(output: Output, report: dict[str, Any]) -> None:
    calls, usec = report["calls_per_second"], report["usec_per_second"]
    output.line(f"{calls:,.0f} commands and {usec / 1000:,.1f} ms of execution per second\n")
    for name, fields in _LABELS.items():
        rows = [
            [
                *[cell_text(row[field]) for field in fields],
                f"{min(1, row['usec_per_second'] / usec) if usec else 0:.1%}",
                f"{row['calls_per_second']:,.1f}",
                f"{row['usec_per_call']:,.1f}",
            ]
            for row in report[name] or ()
        ]
        if rows:
            output.table("", [*fields, "time", "calls/s", "usec/call"], rows)
            output.line("")
