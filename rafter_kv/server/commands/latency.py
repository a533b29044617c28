"""LATENCY: latency spikes and histograms, over all shards of the node."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final

from rafter_core.slices import Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.commands.declare import ALL_SUCCEEDED, EVERY_NODE, VARIES
from rafter_kv.resp.marked_values import Verbatim
from rafter_kv.server.commands.local_command import ADMIN, quoted, server_commands
from rafter_kv.server.commands.long_handlers import ask_shards, incremental
from rafter_kv.server.front_end.monitoring.client_statistics import BUCKETS_AT, CALLS, bucket_end
from rafter_kv.server.front_end.monitoring.command_watch import FORGET_LATENCIES, LATENCIES
from rafter_kv.server.front_end.monitoring.latency_history import COMMAND, FAST_COMMAND, SAMPLES_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

    Events = Mapping[bytes, tuple[int, list[tuple[int, int]]]]
    """For each event the longest time ever, and samples (second, milliseconds)."""

_COLUMNS: Final = 80
_AGES: Final = ((86400, "d"), (3600, "h"), (60, "m"), (1, "s"))
_OFF: Final = (
    "The latency monitor is off. CONFIG SET latency-monitor-threshold <milliseconds> turns it on, "
    "for commands that take so long.\n"
)
_ABOUT: Final = (
    "\nThe time of a command is that from its arrival to its reply, so it contains the log, the "
    "other nodes and the commands before it.\n"
    "- SLOWLOG GET shows commands whose execution took long.\n"
    "- LATENCY HISTOGRAM tells how long the commands of each kind take.\n"
    "- /metrics tells how long the disk takes for a sync, and how far event loops are behind.\n"
)
_TIPS: Final = (*VARIES, *EVERY_NODE, "response_policy:special")

local: Final = server_commands(group="server")

_ROWS: Final = 4
_LEVELS: Final = "_o#"
"""The characters for increasing fill levels of one cell."""


def _ask(connection: ClientConnection, tell: Callable[[Events], Result]) -> Result:
    """Reply with `tell` applied to the events of all shards."""

    def join(answers: list[Any]) -> Result:
        events: dict[bytes, tuple[int, list[tuple[int, int]]]] = {}
        for answer in answers:
            for event, longest, samples in answer:
                before = events.get(event, (0, []))
                seconds = dict(before[1])
                for second, milliseconds in samples:
                    seconds[second] = max(milliseconds, seconds.get(second, 0))
                events[event] = (
                    max(longest, before[0]),
                    sorted(seconds.items())[-SAMPLES_MAX:],
                )
        return tell(events)

    return ask_shards(connection, [LATENCIES], join)


@local(b"LATENCY|LATEST", 2, ADMIN, "2.8.13", "Returns the latest sample of each event.",
       tips=_TIPS, differs="The events are `command` and `fast-command`.")  # fmt: skip
def _latest(connection: ClientConnection, _command: list[bytes]) -> Result:
    return _ask(
        connection,
        lambda events: [
            [event, *samples[-1], longest] for event, (longest, samples) in events.items()
        ],
    )


@local(b"LATENCY|HISTORY", 3, ADMIN, "2.8.13", "Returns the latency samples of an event.",
       tips=_TIPS)  # fmt: skip
def _history(connection: ClientConnection, command: list[bytes]) -> Result:
    return _ask(
        connection,
        lambda events: [[*sample] for sample in events.get(command[2], (0, []))[1]],
    )


@local(b"LATENCY|GRAPH", 3, ADMIN, "2.8.13", "Returns a latency graph for an event.", tips=_TIPS)
def _graph(connection: ClientConnection, command: list[bytes]) -> Result:
    event = command[2]

    def tell(events: Events) -> Result:
        if event not in events:
            return f"-ERR No samples available for event '{quoted(event)}'"
        longest, samples = events[event]
        now = int(time.time())
        times = [milliseconds for _, milliseconds in samples]
        text = (
            f"{event.decode()} - high {max(times)} ms, low {min(times)} ms "
            f"(all time high {longest} ms)\n{'-' * _COLUMNS}\n"
        )
        for first in range(0, len(samples), _COLUMNS):
            part = samples[first : first + _COLUMNS]
            text += sparkline([(value, _age(now - second)) for second, value in part], times) + "\n"
        return Verbatim(text.encode())

    return _ask(connection, tell)


def _age(seconds: int) -> str:
    return next((f"{seconds // unit}{name}" for unit, name in _AGES if seconds >= unit), "0s")


@local(b"LATENCY|RESET", -2, ADMIN, "2.8.13", "Deletes the latency samples of events.",
       tips=(*EVERY_NODE, *ALL_SUCCEEDED))  # fmt: skip
@incremental
def _reset(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    named: set[bytes] = set()
    for page in pages_of(command):
        named |= {COMMAND, FAST_COMMAND}.intersection(page)
        yield len(page)
    return ask_shards(
        connection,
        [FORGET_LATENCIES, *(named or command[2:3])],
        lambda answers: len({event for events in answers for event in events}),
    )


@local(b"LATENCY|DOCTOR", 2, ADMIN, "2.8.13", "Returns a human-readable latency report.",
       tips=_TIPS)  # fmt: skip
def _doctor(connection: ClientConnection, _command: list[bytes]) -> Result:
    threshold = connection.front_end.clients.watch.settings.latency_milliseconds

    def tell(events: Events) -> Result:
        if not events:
            text = _OFF if not threshold else f"No command took {threshold} ms or more.\n"
            return Verbatim(text.encode())
        lines = [f"Commands that took {threshold} ms or more:\n" if threshold else _OFF]
        for number, (event, (longest, samples)) in enumerate(sorted(events.items()), 1):
            times = [milliseconds for _, milliseconds in samples]
            lines.append(
                f"{number}. {event.decode()}: {len(times)} samples, {sum(times) // len(times)} "
                f"ms on average, {max(times)} ms at most (all time high {longest} ms).\n"
            )
        return Verbatim("".join([*lines, _ABOUT]).encode())

    return _ask(connection, tell)


@local(b"LATENCY|HISTOGRAM", -2, ADMIN, "7.0.0", "Returns the latency distribution of commands.",
       tips=_TIPS, differs="Bucket bounds are powers of two.")  # fmt: skip
@incremental
def _histogram(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    """LATENCY HISTOGRAM [command …]: how many calls took up to 1, 2, 4, … microseconds."""
    rows = connection.front_end.command_rows()
    unshown: dict[bytes, list[str]] = {}
    for each, row in rows.items():
        # A container stands for its subcommands.
        for key in {each, each.partition("|")[0]} if row[CALLS] else ():
            unshown.setdefault(key.encode(), []).append(each)
    reply: dict[Result, Result] = {}
    for name in command[2:] or [each.encode() for each in rows]:
        for each in unshown.pop(name.lower(), ()):
            reply[each.encode()] = {
                b"calls": rows[each][CALLS],
                b"histogram_usec": _doublings(rows[each][BUCKETS_AT:]),
            }
        yield 1
    return reply


def _doublings(times: list[int]) -> Result:
    """Return the cumulative call count at each power of two where it increases."""
    found: dict[Result, Result] = {}
    calls = 0
    limit = 1
    for bucket, number in enumerate(times):
        while bucket_end(bucket) > limit:
            limit *= 2
        if number:
            calls += number
            found[limit] = calls
    return found


_HISTOGRAM_HELP: Final = (
    "    Return a cumulative distribution of latencies in the format of a histogram for the "
    "specified command names."
)
_HELP: Final = (
    "DOCTOR",
    "    Return a human readable latency analysis report.",
    "GRAPH <event>",
    "    Return an ASCII latency graph for the <event> class.",
    "HISTORY <event>",
    "    Return time-latency samples for the <event> class.",
    "LATEST",
    "    Return the latest latency samples for all events.",
    "RESET [<event> ...]",
    "    Reset latency data of one or more <event> classes.",
    "    (default: reset all data for all event classes)",
    "HISTOGRAM [COMMAND ...]",
    _HISTOGRAM_HELP,
    "    If no commands are specified then all histograms are replied.",
)
local.container(b"LATENCY", "2.8.13", "latency diagnostics", _HELP)


def sparkline(samples: Sequence[tuple[int, str]], scale: Sequence[int]) -> str:
    """Draw samples (value, label): a column for each, its label below it from top to bottom.

    The lowest value of `scale` has the lowest column, the highest one the highest.
    """
    steps = _ROWS * len(_LEVELS)
    least = min(scale)
    span = max(scale) - least or 1
    heights = [min((value - least) * steps // span, steps - 1) for value, _ in samples]
    lines = []
    for row in reversed(range(_ROWS)):
        above = [height - row * len(_LEVELS) for height in heights]
        lines.append(
            "".join(
                " " if level < 0 else _LEVELS[level] if level < len(_LEVELS) else "|"
                for level in above
            )
        )
    lines.append(" " * len(samples))
    lines += [
        "".join(label[at : at + 1] or " " for _, label in samples)
        for at in range(max(len(label) for _, label in samples))
    ]
    return "\n".join(lines) + "\n"
