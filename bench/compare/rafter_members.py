"""rafter: three nodes in default settings."""

from __future__ import annotations

import contextlib
import time
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from bench.compare.failover import Leader
from rafter_kv.slots import group_by_slot, slot_of
from rafterd.multiraft.placement import shard_of_group
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.modes import CLUSTER_MODE_LINE

GROUPS = 8
ROUTES = ("spread", "leader", "cluster")
"""How clients choose a node: they are dealt to the three in turn; or all are at the leader of group
1; or each command goes to the leader of its key, as with a client of Redis Cluster."""

_FOLLOWER = {"raft": 'first_leader = "none"\nelection_timeout_ticks = 60'}
ONE_LEADER = {1: {"raft": 'first_leader = "self"'}, 2: _FOLLOWER, 3: _FOLLOWER}
"""Further configuration of three nodes, with which the first one leads all groups."""


class Settings(NamedTuple):
    """What a developer may change about the nodes."""

    config: tuple[str, ...] = ()
    """Lines such as `storage.sync="inline"`."""
    route: str = ROUTES[0]


DEFAULTS = Settings()
SEVERAL_GROUPS = Settings(("node.shards=1", f"cluster.groups={GROUPS}"))


class RafterMembers:
    """A running cluster."""

    def __init__(self, cluster: Cluster, route: str = ROUTES[0]) -> None:
        self.cluster = cluster
        self._route = route

    def pids(self) -> list[int]:
        """Return all supervisors and shards."""
        found = []
        for node in self.cluster:
            if node.process is not None:
                found += [node.process.pid, *node.shard_pids()]
        return found

    def pids_of_group(self, group: int) -> list[int]:
        """Return the shards that have a group, its leader first."""
        leader = self.cluster.leader_of(group)
        nodes = sorted(self.cluster, key=lambda node: node.node != leader)
        shards = [node.shard_pids() for node in nodes]
        return [pids[shard_of_group(group, len(pids))] for pids in shards]

    def load(self) -> list[str]:
        """Return the load generator's options."""
        endpoints = [node.endpoint for node in self.cluster]
        if self._route == "leader":
            endpoints = [self.cluster[self.cluster.leader_of(1)].endpoint]
        route = "cluster" if self._route == "cluster" else "spread"
        return ["-route", route, "-addresses", ",".join(endpoints)]

    def leader_of(self, key: bytes) -> Leader:
        """Return the node that leads a key."""
        group = group_by_slot(self.cluster.groups or 1)[slot_of(key)]
        leader = self.cluster.leader_of(group)
        others = [node.endpoint for node in self.cluster if node.node != leader]
        return Leader(others, self.cluster[leader].kill)

    @property
    def address(self) -> str:
        """Where clients find node 1."""
        return self.cluster[1].endpoint

    def restart(self) -> float:
        """Stop node 1 in order, start it again, and return when that was."""
        self.cluster[1].terminate()
        started = time.monotonic()
        self.cluster[1].start()
        return started


@contextlib.contextmanager
def running_rafter(
    directory: Path, settings: Settings = DEFAULTS, nodes: int = 3
) -> Iterator[RafterMembers]:
    """Run rafter for the length of a with statement."""
    mode = [f"client.{CLUSTER_MODE_LINE}"] if settings.route == "cluster" else []
    with running_cluster(directory, nodes, **_options([*settings.config, *mode])) as cluster:
        yield RafterMembers(cluster, settings.route)


def _options(lines: Sequence[str]) -> dict[str, Any]:
    """Return the arguments of `running_cluster` for lines of configuration; raise ValueError."""
    options: dict[str, Any] = {"shards": 0, "groups": 0, "replication": 3}
    extra: dict[str, str] = {}
    for line in lines:
        section, dot, rest = line.partition(".")
        parsed = tomllib.loads(line).get(section)
        if not dot or not isinstance(parsed, dict):
            raise ValueError(
                f'{line!r} does not look like section.key=value: storage.sync="inline"'
            )
        for key, value in parsed.items():
            if key in options:  # these have a line already
                options[key] = value
            else:
                extra[section] = f"{extra.get(section, '')}{rest}\n"
    return {**options, "extra": extra}


def check_config(lines: Sequence[str]) -> None:
    """Raise ValueError if a line is not one of a configuration."""
    _options(lines)
