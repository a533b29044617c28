"""WAIT, WAITAOF and ROLE: durability and replication status.

An acknowledged write is already on disk on a majority of its group, so there is nothing to wait
for: the replies are lower bounds that follow from the size of that majority.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import EVERY_SHARD
from rafter_kv.results import NOT_AN_INTEGER, NOT_POSITIVE
from rafter_kv.server.commands.local_command import NO_SCRIPT, server_commands

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd

_AT_ONCE: Final = (
    "Returns immediately with the size of a majority minus one (1 for three replicas), because "
    "every acknowledged write is on disk on a majority."
)

local: Final = server_commands(group="generic")


@local(b"WAIT", 3, ("noscript",), "3.0.0",
       "Returns the number of replicas that have the preceding writes.",
       "O(N) where N is the number of groups.", tips=(*EVERY_SHARD, "response_policy:agg_min"),
       categories=("connection",), differs=_AT_ONCE)  # fmt: skip
def _wait(connection: ClientConnection, command: list[bytes]) -> Result:
    return wait_for_replicas(connection.front_end, command)


def wait_for_replicas(front_end: FrontEnd, command: list[bytes]) -> Result:
    """WAIT replicas timeout: returns at once how many replicas surely have the earlier writes."""
    if parse_integer(command[1]) is None:
        return NOT_AN_INTEGER
    return refuse_timeout(command[2]) or _copies(front_end)


@local(b"WAITAOF", 4, ("noscript",), "7.2.0",
       "Returns the number of disks that have the preceding writes.",
       "O(N) where N is the number of groups.", tips=(*EVERY_SHARD, "response_policy:agg_min"),
       categories=("connection",), differs=_AT_ONCE)  # fmt: skip
def _wait_aof(connection: ClientConnection, command: list[bytes]) -> Result:
    """WAITAOF local replicas timeout: returns at once how many disks have the earlier writes."""
    local_count, replica_count = map(parse_integer, command[1:3])
    if local_count is None:
        return NOT_AN_INTEGER
    if local_count not in (0, 1):
        return "-ERR value is out of range, value must between 0 and 1"
    if replica_count is None:
        return NOT_AN_INTEGER
    if replica_count < 0:
        return NOT_POSITIVE
    return refuse_timeout(command[3]) or [1, _copies(connection.front_end)]


def refuse_timeout(text: bytes) -> str | None:
    """Return the error for an invalid timeout in milliseconds, if any."""
    timeout_ms = parse_integer(text)
    if timeout_ms is None:
        return "-ERR timeout is not an integer or out of range"
    return "-ERR timeout is negative" if timeout_ms < 0 else None


def _copies(front_end: FrontEnd) -> int:
    """Return how many replicas besides one have each write that was answered."""
    groups = front_end.cluster_view().groups
    return min((len(group.replicas) // 2 for group in groups), default=0)


@local(b"ROLE", 1, (*NO_SCRIPT, "fast"), "2.8.12", "Returns the role of the server: master.",
       group="server", categories=("admin", "dangerous"),
       differs="Always a master without replicas, because every node accepts every "
               "command.")  # fmt: skip
def _role(_connection: ClientConnection, _command: list[bytes]) -> Result:
    """ROLE: a master without replicas, as in INFO, since any node accepts any command."""
    return [b"master", 0, []]
