"""`rafter-cli reshard`: changes the number of groups while the cluster serves."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import (
    Record,
    fetch_status,
    members_of,
    number_of,
    record_of,
    records_of,
)
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.slot_table import unpack_table
from rafter_kv.slots import SLOT_COUNT
from rafter_kv.terminal.output import cell_text
from rafter_kv.terminal.printing import complain
from rafter_kv.tools.cli.options import Settings, pass_settings

PLAN_COLUMNS: Final = ("source", "target", "slots", "data_bytes")
POLL_SECONDS: Final = 0.2
SILENCE_SECONDS: Final = 120.0
"""The wait ends with an error when the cluster has not answered for this long."""
_COMMAND: Final = "RAFTER.RESHARD"

Show = Callable[[int, str], None]
"""Receives the percentage completed and the current activity."""


@click.command()
@click.argument("groups", metavar="[N | auto]", required=False)
@click.option("--dry-run", "is_dry", is_flag=True, help="Show what would move; change nothing.")
@click.option("--cancel", is_flag=True, help="Cancel resharding. Completed moves are not undone.")
@pass_settings
def reshard(settings: Settings, groups: str | None, is_dry: bool, cancel: bool) -> None:
    """Reshard to N groups, or enable automatic sharding.

    N spreads the slots evenly and keeps that layout; `auto` follows the load. The command waits
    until the slots have moved. It is safe to interrupt and repeat: resharding continues.
    """
    if (groups is None and not cancel) or (is_dry and cancel):
        raise click.UsageError("give N or auto, with or without --dry-run; or give --cancel")
    count = 0 if groups in (None, "auto") else click.IntRange(1, SLOT_COUNT - 1)(groups) or 0
    with settings.client() as client:
        if is_dry:
            _show_plan(settings, client, count)
            return
        if count and not cancel and not _fetch_state(client).get("running"):
            client.call(_COMMAND, count, "DRYRUN", read_only=True)  # refuses what cannot fit
        # Repeating any of these is safe.
        client.call(_COMMAND, "CANCEL" if cancel else count or "AUTO", read_only=True)
        state = _fetch_state(client)
        if cancel:
            number = state.get("migration")
            state = _wait(client, state, 0, lambda now: bool(number) and now["migration"] == number)
        elif count:
            state = _wait(client, state, count, lambda now: now.get("wanted_groups") == count)
            if state.get("error") or state.get("active_groups") != count:
                reason = cell_text(state.get("error")) or "another request has replaced it"
                raise click.ClickException(f"the resharding has stopped: {reason}")
            _spread_leaders(client)
    result = {"mode": state["mode"], "groups": state["active_groups"], "epoch": state["epoch"]}
    settings.output().fields(result, plain="OK")


def _show_plan(settings: Settings, client: Client, count: int) -> None:
    moves = []
    if count:
        moves = records_of(client.call(_COMMAND, count, "DRYRUN", read_only=True), _COMMAND)
    else:
        mode = cell_text(_fetch_state(client)["mode"])
        complain(
            f"The mode is {mode}. In mode auto, slots move only when load or size call for it."
        )
    settings.output(default="table").records(PLAN_COLUMNS, moves)


def _fetch_state(client: Client) -> Record:
    return record_of(client.call(_COMMAND, "STATE", read_only=True), _COMMAND)


def _wait(client: Client, state: Record, count: int, is_busy: Callable[[Record], bool]) -> Record:
    """Show the progress toward `count` groups, or with 0 of a cancellation; return the end."""
    total, percent, heard_seconds = max(1, _slots_left(state, count)), 0, time.monotonic()
    with _shown_progress() as show:
        while is_busy(state):
            if count:
                percent = max(percent, 100 - 100 * _slots_left(state, count) // total)
            show(percent, _activity(state) if count else f"cancelling: {_activity(state)}")
            time.sleep(POLL_SECONDS)
            try:
                state, heard_seconds = _fetch_state(client), time.monotonic()
            except ServerError:
                raise
            except RafterError as error:
                if time.monotonic() - heard_seconds > SILENCE_SECONDS:
                    raise
                state["waiting"] = f"no answer: {error}"
    return state


def _slots_left(state: Record, count: int) -> int:
    """Return about how many slots have yet to be copied until groups 1 to `count` are even."""
    owned = Counter(unpack_table(cell_text(state["table"]).encode()).group_by_slot)
    left = sum(max(0, SLOT_COUNT // count - owned[group]) for group in range(1, count + 1))
    if state["migration"] != state["epoch"]:
        left -= number_of(state.get("slots")) * number_of(state.get("percent")) // 100
    return max(0, left)


def _activity(state: Record) -> str:
    slots, source, target, waiting = (
        cell_text(state.get(name)) for name in ("slots", "source", "target", "waiting")
    )
    text = f"{slots} slots from group {source} to {target}" if state["migration"] else "planning"
    return f"{text} ({waiting})" if waiting else text


@contextmanager
def _shown_progress() -> Iterator[Show]:
    """Show a bar on a terminal; elsewhere a line for each step and each tenth of the work."""
    if not sys.stderr.isatty():
        shown = 0, ""

        def show_line(percent: int, text: str) -> None:
            nonlocal shown
            if shown != (percent // 10, text):
                shown = percent // 10, text
                complain(f"{percent}%: {text}")

        yield show_line
        return
    # Imported here: it is slow, and most commands do not need it.
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn

    columns = BarColumn(), TaskProgressColumn(), TextColumn("{task.description}", markup=False)
    with Progress(*columns, console=Console(stderr=True), transient=True) as bars:
        task = bars.add_task("", total=100)
        yield lambda percent, text: bars.update(task, completed=percent, description=text)


def _spread_leaders(client: Client) -> None:
    """Let the nodes lead equally many groups with slots, if the cluster spreads its leaders."""
    status = fetch_status(client)
    up = {node.get("id") for node in status.nodes if cell_text(node.get("state")) == "up"}
    groups = [group for group in status.groups if group.get("slots") and group.get("preferred")]
    leads = Counter(number_of(group["preferred"]) for group in groups)
    for group in groups:
        preferred, number = number_of(group["preferred"]), number_of(group["group"])
        leads[preferred] -= 1
        candidates = [node for node in (preferred, *members_of(group)) if node in up]
        node = min(candidates, key=leads.__getitem__, default=preferred)
        leads[node] += 1
        if node != group.get("leader"):
            try:
                client.call(b"RAFTER.LEAD", number, node)
            except RafterError as error:
                complain(f"warning: node {node} does not lead group {number}: {cell_text(error)}")
