"""RAFTER.TOP: what the clients of a node and its gateways keep the cluster busy with."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from rafter_core.features import EXECUTION_TIMES_LEVEL
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.machine.stopwatch import TICKS_PER_MICROSECOND
from rafter_kv.server.commands.local_command import NO_SCRIPT, REGISTRY, server_commands
from rafter_kv.server.commands.long_handlers import ask_shards
from rafter_kv.server.commands.permissions import why_forbidden
from rafter_kv.server.front_end.monitoring.command_watch import (
    PROFILE,
    SILENT,
    SPANNING_KEYS,
    TOO_MANY,
)
from rafter_kv.server.front_end.monitoring.load_profile import FIELDS, VIEWERS_MAX, Ranking

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

SECONDS_MAX: Final = 600
_PUBLIC: Final = (b"commands", b"scripts")

local: Final = server_commands(group="server")


@local(b"RAFTER.TOP", 2, NO_SCRIPT, "7.2.4",
       "Returns the busiest commands, scripts, keys and clients since the last call.",
       level=EXECUTION_TIMES_LEVEL, categories=("dangerous",),
       differs="See [monitoring](monitoring.md#finding-the-load).")  # fmt: skip
def _top(connection: ClientConnection, command: list[bytes]) -> Result:
    """RAFTER.TOP seconds | SPANNING.

    The first form also samples for the connection's next call, if that comes within the seconds.
    The second lists the keys that cross-group transactions keep locking on this node.
    """
    # Whoever may read the slow log sees the keys and addresses of all clients anyway.
    is_admin = why_forbidden(connection.user, REGISTRY[b"SLOWLOG"], [b"SLOWLOG", b"GET"]) is None
    if command[1].upper() == b"SPANNING":
        if not is_admin:
            return "-NOPERM RAFTER.TOP SPANNING needs the permission for SLOWLOG GET"
        return ask_shards(connection, [SPANNING_KEYS], _all_keys)
    seconds = parse_integer(command[1])
    if seconds is None or not 0 <= seconds <= SECONDS_MAX:
        return f"-ERR seconds must be an integer from 0 to {SECONDS_MAX}"
    query = [PROFILE, connection.client_id, seconds, is_admin]
    return ask_shards(connection, query, partial(_join, is_admin))


def _all_keys(answers: list[Any]) -> Result:
    return [key for keys in answers for key in keys or ()]


def _join(is_admin: bool, answers: list[Any]) -> Result:
    if None in answers:
        return f"-ERR {VIEWERS_MAX} other clients are running RAFTER.TOP on this node; retry later"
    if TOO_MANY in answers:
        return TOO_MANY
    reports = [dict(each) for each in answers if type(each) is list and each]
    ages = [each[b"milliseconds"] for each in reports if b"milliseconds" in each]  # of the shards
    reply: dict[Result, Result] = {
        b"shards": len(ages),
        b"gateways_missing": answers.count(SILENT),
        b"milliseconds": max(ages, default=0),
        b"calls": sum(each[b"calls"] for each in reports),
        b"usec": sum(each[b"ticks"] for each in reports) // TICKS_PER_MICROSECOND,
    }
    for name in FIELDS if is_admin else _PUBLIC:
        ranking = Ranking()
        for report in reports:
            ranking.add_rows(report[name])
        fields = [*FIELDS[name], b"calls", b"usec"]
        reply[name] = [
            dict(zip(fields, [*row, ticks // TICKS_PER_MICROSECOND], strict=True))
            for *row, ticks in ranking.rows()
        ]
    return reply
