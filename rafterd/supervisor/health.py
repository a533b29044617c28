"""The health of a node, from the shared words and the supervisor. No shard is asked for it.

- Live (/livez): every shard process answers, or is still within its time to start. Restart a node
  that is not live.
- Ready (/readyz): the node is neither sick nor cut off, it knows the cluster's feature level, every
  shard serves, and every local replica serves, knows its leader and has caught up since the start.
  Send no traffic to a node that is not ready. It may be waiting for other nodes.
  One that was removed from the cluster is live, as a restart changes nothing, and never ready.
"""

from __future__ import annotations

from collections.abc import Iterable
from http import HTTPStatus
from typing import Final, NamedTuple, Protocol

from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.condition import condition_of
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.http_server import HttpRequest, HttpResponse

FOUNDING_CHECK: Final = "founding"
"""The check of /readyz that fails while a new cluster waits for its members."""
_NO_LEVEL: Final = "this node waits for it, and a majority of the nodes must commit it"


class ShardHealth(NamedTuple):
    """The health of one shard, as the supervisor knows it."""

    shard: int
    pid: int
    """0 while the shard has no process."""
    is_alive: bool
    """Whether a process runs that answers, or that is within its time to start."""
    is_serving: bool
    restarts: int


class HealthSource(Protocol):
    """The part of the supervisor that the health checks and the metrics use."""

    @property
    def is_stopping(self) -> bool:
        """Whether the node is stopping."""

    def shard_health(self) -> list[ShardHealth]:
        """Return the health of each shard."""


class HealthCheck(NamedTuple):
    """The result of one check; `problem` is empty if the check has passed."""

    name: str
    problem: str


def liveness_checks(shards: Iterable[ShardHealth]) -> list[HealthCheck]:
    """Return the checks of /livez."""
    return [
        HealthCheck(f"shard_{shard.shard}", "" if shard.is_alive else "its process does not answer")
        for shard in shards
    ]


def readiness_checks(
    shards: Iterable[ShardHealth],
    shared: SharedState,
    local_groups: Iterable[int],
    *,
    is_stopping: bool,
) -> list[HealthCheck]:
    """Return the checks of /readyz."""
    checks = [HealthCheck("node", _node_problem(shared, is_stopping))]
    if obstacle := shared.founding_text.read():
        checks.append(HealthCheck(FOUNDING_CHECK, obstacle.decode()))
    checks.append(HealthCheck("feature_level", "" if shared.feature_level else _NO_LEVEL))
    checks += [
        HealthCheck(f"shard_{shard.shard}", "" if shard.is_serving else "it does not serve yet")
        for shard in shards
    ]
    checks += [
        HealthCheck(f"group_{group}", _group_problem(shared, group)) for group in local_groups
    ]
    return checks


def health_response(title: str, checks: list[HealthCheck], request: HttpRequest) -> HttpResponse:
    """Return status 200 if all checks have passed, else 503 and a line for each failed check.

    As in etcd, `?verbose` lists every check, and `?exclude=NAME`, repeatable, leaves a check out.
    """
    excluded = set(request.query.get("exclude", ()))
    checks = [check for check in checks if check.name not in excluded]
    failed = [check for check in checks if check.problem]
    shown = checks if "verbose" in request.query else failed
    lines = [
        f"[-]{check.name} failed: {check.problem}" if check.problem else f"[+]{check.name} ok"
        for check in shown
    ]
    if failed:
        lines.append(f"{title} check failed")
        status = HTTPStatus.SERVICE_UNAVAILABLE
    else:
        lines.append(f"{title} check passed" if lines else "ok")
        status = HTTPStatus.OK
    return HttpResponse(status, ("\n".join(lines) + "\n").encode())


def _node_problem(shared: SharedState, is_stopping: bool) -> str:
    if is_stopping:
        return "it is stopping"
    if shared.is_removed:
        return "it was removed from the cluster: stop it, its data is no longer needed"
    if condition := condition_of(shared):
        return f"it is {condition.name.lower()}: check its disk and CPU"
    if shared.get(0, Counter.IS_CUT_OFF):
        return "it is cut off from a leader or from the majority: check the network"
    return ""


def _group_problem(shared: SharedState, group: int) -> str:
    state = shared.get_group(group, GroupCounter.STATE)
    if state == GroupState.DAMAGED:
        return "its log is damaged, see the shard's log"
    if state != GroupState.SERVING:
        return "it has not started yet"
    leader, _term = shared.route(group)
    if not leader:
        return "no leader is known"
    is_building = shared.get_group(group, GroupCounter.INDEX_PERCENT)
    reason = "it is building search indexes" if is_building else "it is catching up"
    return reason if shared.get_group(group, GroupCounter.IS_CATCHING_UP) else ""
