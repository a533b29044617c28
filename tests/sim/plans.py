"""What a seed decides before the start: the shape of the cluster, its configuration, the faults.

Most limits are tiny most of the time, so that what is rare in production happens in every run.
"""

from __future__ import annotations

import dataclasses
import functools
import random
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from rafterd.config.loading import load_config
from rafterd.config.schema import Config

CLIENT_PORT = 7379
PEER_PORT = 17379
WORK_SECONDS = 0.7
REST_TIMEOUTS = 5
"""Groups sleep after two election timeouts without work at the earliest."""
LEASE_SHARE = 0.25
"""The share of plans with lease reads."""
OLD_SHARE = 0.25
"""The share of plans that start with an older version."""
DATABASES_SHARE = 0.25
"""The share of plans with several databases, which slow down snapshots."""
DATABASES = 3
MOVES_SHARE = 0.25
"""The share of current-version plans with membership changes."""
TRANSACTIONS_SHARE = 0.5
"""The share of current-version plans with transaction clients."""
GATEWAYS_SHARE = 0.25
"""The share of current-version plans with gateways, from LATER_FIRST_SEED on."""
SENDERS_SHARE = 0.5
"""The same for clients without replies, and those that close early."""
LATER_FIRST_SEED = 10_000
"""Tests name seeds below it, whose runs must stay what they were."""
GATEWAY_FAULTS = ("gateway crash", "gateway pause", "gateway cut")
LEAD_SECONDS = 2.0
"""The faults begin no later than this after the start."""


class Invitation(NamedTuple):
    """What a node needs that joins a cluster: its host, its token, and nodes that are there."""

    host: str
    token: str
    join: str


@dataclass(frozen=True)
class Plan:
    """The cluster of one run."""

    nodes: int
    shards: int
    groups: int
    replication: int
    tick_milliseconds: int
    election_timeout_ticks: int
    clients: int
    depth: int
    operations: int
    fault_seconds: float
    fault_kinds: tuple[str, ...]
    fault_interval_seconds: float
    delay_seconds: tuple[float, float]
    sync_seconds: tuple[float, float]
    settings: dict[str, int | float | str]
    """Further settings by section and key, `raft.heartbeat_ticks`."""
    buggify_chance: float
    has_rests: bool = False
    """Whether all clients rest now and then, for long enough that groups fall asleep."""
    starts_old: bool = False
    """Whether the nodes first offer the level of the last release; each restart is an upgrade."""
    is_calm: bool = False
    """Whether the timeouts are so long that any error is a violation, unless there are faults."""
    databases: int = 1
    """How many databases the clients use, from 0 on."""
    has_moves: bool = False
    """Whether nodes come and go, and replicas are moved between them, all the time."""
    has_transactions: bool = False
    """Whether further clients run transactions, on keys of any groups."""
    has_migrations: bool = False
    """Whether slots move between groups all the time. Clients then start once the cluster is up."""
    has_searches: bool = False
    """Whether further clients change documents and search them."""
    has_filters: bool = False
    """Whether most keys are Bloom filters."""
    has_readers: bool = False
    """Whether a crowd on one node reads keys of several groups, while another client sets them."""
    has_senders: bool = False
    """Whether further clients turn their replies off, or close early."""
    has_observers: bool = False
    """Whether transactions have one writer, and clients that keep reading its single keys."""
    moves_connections: bool = False
    """Whether connections to the shared port move between the shards all the time."""
    gateways: int = 0
    """How many gateways there are. Clients of all kinds connect to them as to nodes."""

    @property
    def has_repairs(self) -> bool:
        """Whether one node after the other is damaged, and no operator helps."""
        return "damage" in self.fault_kinds

    @property
    def expects_no_errors(self) -> bool:
        """Whether only migrations disturb the clients, which must notice nothing but latency."""
        return (self.has_migrations or self.is_calm) and not (self.fault_kinds or self.has_moves)

    @property
    def ends_alone(self) -> bool:
        """Whether all nodes but one are lost in the end, and that one goes on alone."""
        return self.has_moves and self.nodes > 1 and self.operations % 2 == 0

    @property
    def ends_restored(self) -> bool:
        """Whether a backup is taken, and restored into another cluster in the end."""
        return self.has_moves and not self.ends_alone

    @property
    def has_leases(self) -> bool:
        """Whether leaders answer reads by leases."""
        return self.settings.get("raft.read_mode") == "lease"

    @property
    def election_timeout_seconds(self) -> float:
        return self.election_timeout_ticks * self.tick_milliseconds / 1000

    @property
    def work_seconds(self) -> float:
        """How long the operations are to last: until the last fault."""
        return LEAD_SECONDS + self.fault_seconds

    @property
    def _cycle_seconds(self) -> float:
        return WORK_SECONDS + REST_TIMEOUTS * self.election_timeout_seconds

    def rest_seconds(self, now: float) -> float:
        """Return how long clients are to rest from now on: work and rests take turns."""
        passed_seconds = now % self._cycle_seconds
        if not self.has_rests or now >= self.work_seconds or passed_seconds < WORK_SECONDS:
            return 0.0
        return self._cycle_seconds - passed_seconds

    def busy_seconds(self, now: float) -> float:
        """Return how long clients are to work from now on, until a rest or the last fault."""
        left_seconds = self.work_seconds - now
        if self.has_rests:
            return min(left_seconds, max(WORK_SECONDS - now % self._cycle_seconds, 0.0))
        return left_seconds

    def __str__(self) -> str:
        return (
            f"{self.nodes} nodes, {self.shards} shards, {self.groups} groups of "
            f"{self.replication}{', leases' if self.has_leases else ''}"
            f"{', upgraded' if self.starts_old else ''}"
            f"{f', {self.databases} databases' if self.databases > 1 else ''}"
            f"{', moves' if self.has_moves else ''}"
            f"{', migrations' if self.has_migrations else ''}"
            f"{', searches' if self.has_searches else ''}"
            f"{', filters' if self.has_filters else ''}"
            f"{', readers' if self.has_readers else ''}"
            f"{', senders' if self.has_senders else ''}"
            f"{f', {self.gateways} gateways' if self.gateways else ''}"
            f"{', transactions' if self.has_transactions else ''}; "
            f"faults: {', '.join(self.fault_kinds) or 'none'}"
        )


def quick(plan: Plan) -> Plan:
    """Return a plan with fewer operations, less at once, and the faults in a third of the time."""
    return dataclasses.replace(
        plan,
        depth=plan.depth // 4,
        operations=plan.operations // 27,
        fault_seconds=plan.fault_seconds / 3,
        fault_interval_seconds=plan.fault_interval_seconds / 3,
    )


def small(plan: Plan) -> Plan:
    """Return a plan with three nodes, four processes and four groups at most at first."""
    nodes = min(plan.nodes, 3)
    return dataclasses.replace(
        with_shape(plan, nodes, min(plan.groups, 4)),
        shards=min(plan.shards, 4 // nodes),
        settings=plan.settings | {"storage.segment_bytes": 64 << 10},
    )


def light(plan: Plan, groups: int, operations: int) -> Plan:
    """Return a plan of three nodes with frequent faults, few keys and no pipelines."""
    return dataclasses.replace(
        small(plan), nodes=3, replication=3, shards=1, groups=groups, operations=operations,
        depth=1, clients=10, fault_interval_seconds=0.2, databases=1, starts_old=False,
        has_rests=False, has_moves=False, has_transactions=False,
    )  # fmt: skip


def with_filters(plan: Plan) -> Plan:
    """Return a plan whose clients mostly use Bloom filters."""
    return dataclasses.replace(plan, has_filters=True, starts_old=False)


def with_shape(plan: Plan, nodes: int | None, groups: int | None) -> Plan:
    """Return a plan that begins with so many nodes and groups; None leaves what was drawn."""
    nodes = nodes or plan.nodes
    return dataclasses.replace(
        plan, nodes=nodes, replication=min(plan.replication, nodes), groups=groups or plan.groups
    )


def with_moves(plan: Plan) -> Plan:
    """Return a plan for nodes and replicas that move, with few operations beside them."""
    return dataclasses.replace(
        plan,
        depth=plan.depth // 4,
        operations=plan.operations // 27,
        starts_old=False,
        has_moves=True,
    )


def with_repairs(plan: Plan) -> Plan:
    """Return a plan with repairs, and without the faults that could then cost a majority."""
    excluded = {"bit flip", "misdirected read", "lost disk", "other shards"}
    kinds = [kind for kind in plan.fault_kinds if kind not in excluded]
    return dataclasses.replace(
        plan,
        nodes=max(plan.nodes, 3),
        replication=max(plan.replication, 3),
        starts_old=False,
        fault_kinds=(*kinds, *["damage"] * (1 + len(kinds) // 2)),
    )


def with_transactions(plan: Plan) -> Plan:
    """Return a plan with transactions, and with several groups for their keys."""
    return dataclasses.replace(
        plan, groups=max(plan.groups, 2), starts_old=False, has_transactions=True
    )


def quick_with_transactions(plan: Plan) -> Plan:
    """Return the plan of `--quick --small --transactions`."""
    return quick(with_transactions(small(plan)))


def with_migrations(plan: Plan, has_moves: bool = False) -> Plan:
    """Return a plan in which slots move. Most of its faults and load are aimed at the handovers."""
    settings = dict(plan.settings)
    for name, least in (("snapshot.log_entries", 50), ("snapshot.log_bytes", 32 << 10)):
        settings[name] = max(int(settings[name]), least)  # or snapshots take most of the time
    if not plan.fault_kinds:
        settings["client.request_timeout_seconds"] = 5.0
    return dataclasses.replace(
        plan,
        depth=min(max(plan.depth // 4, 4), 16),
        operations=100 + plan.operations % 100,
        fault_seconds=0.6 * plan.fault_seconds,
        fault_interval_seconds=2 * plan.fault_interval_seconds,
        settings=settings,
        starts_old=False,
        has_moves=has_moves,
        has_transactions=plan.has_transactions or plan.starts_old,
        has_migrations=True,
    )


def small_with_migrations(plan: Plan) -> Plan:
    """Return the plan of `--small --migrations`."""
    return with_migrations(small(plan))


def with_searches(plan: Plan) -> Plan:
    """Return a plan with clients that search."""
    return dataclasses.replace(plan, starts_old=False, has_searches=True)


def with_readers(plan: Plan) -> Plan:
    """Return a plan in which reads of several groups share their rounds."""
    return dataclasses.replace(plan, groups=max(plan.groups, 4), starts_old=False, has_readers=True)


def with_gateways(plan: Plan) -> Plan:
    """Return a plan with one to three gateways. If it has faults, they get their own too."""
    if plan.gateways:
        return plan
    own = random.Random(plan.fault_seconds)
    count = own.randint(1, len(GATEWAY_FAULTS)) if plan.fault_kinds else 0
    kinds = (*plan.fault_kinds, *own.sample(GATEWAY_FAULTS, count))
    return dataclasses.replace(
        plan, gateways=own.randint(1, 3), starts_old=False, fault_kinds=kinds
    )


def with_later_features(plan: Plan, seed: int) -> Plan:
    """Return the plan with gateways or senders, if its seed is one of those that have them."""
    if seed < LATER_FIRST_SEED or plan.starts_old:
        return plan
    own = random.Random(plan.fault_seconds + 1)
    plan = with_gateways(plan) if own.random() < GATEWAYS_SHARE else plan
    return with_senders(plan) if own.random() < SENDERS_SHARE else plan


def with_senders(plan: Plan) -> Plan:
    """Return a plan with clients that would not see an error."""
    return dataclasses.replace(plan, starts_old=False, has_senders=True)


def host_of(node: int) -> str:
    """Return the address of a node's host."""
    return f"127.0.1.{node}"


def make_plan(draw: random.Random, kinds: tuple[str, ...]) -> Plan:
    """Draw a plan; `kinds` are the faults there are."""
    nodes = draw.choice((1, 2, 3, 3, 3, 3, 4, 5, 5, 7))
    replication = min(nodes, draw.choice((1, 3, 3, 3, 5)))
    count = draw.randint(0, 1) * draw.randint(0, 3) + draw.randint(0, 5)
    plan = Plan(
        nodes=nodes,
        shards=draw.choice((1, 1, 2, 2, 3)),
        groups=draw.choice((1, 1, 2, 3, 4, 8, 16)) if nodes < 5 else draw.choice((1, 2, 4)),
        replication=replication,
        tick_milliseconds=draw.choice((50, 100)),
        election_timeout_ticks=draw.choice((6, 10, 12)),
        clients=draw.randint(3, 10),
        # What costs is that a message comes, not what it carries: the more at once, the better.
        depth=draw.choice((16, 128, 256)),
        # In steps, so that there are as many to choose from as before, and a seed's cluster and
        # faults stay what they were.
        operations=draw.randrange(6000, 36_001, 3),
        fault_seconds=draw.uniform(4.0, 8.0),
        fault_kinds=tuple(sorted(draw.sample(kinds, min(len(kinds), count)))),
        fault_interval_seconds=draw.choice((0.2, 0.5, 1.0)),
        delay_seconds=draw.choice(((50e-6, 500e-6), (1e-3, 10e-3), (100e-6, 30e-3))),
        sync_seconds=draw.choice(((100e-6, 3e-3), (1e-3, 30e-3), (10e-3, 100e-3))),
        settings=_draw_settings(draw),
        buggify_chance=draw.choice((0.0, 0.02, 0.1)),
    )
    # Drawn already, so that a seed's cluster and faults stay what they were.
    kind = plan.operations // 3 % 3
    sleep = {"raft.quiesce_after_ticks": min(kind, 1)}
    plan = dataclasses.replace(plan, settings=plan.settings | sleep, has_rests=kind == 2)
    # From a generator of its own, for the same reason.
    own = random.Random(plan.operations)
    if own.random() < LEASE_SHARE:
        plan = with_leases(plan)
    if own.random() < OLD_SHARE:
        return dataclasses.replace(plan, starts_old=True)
    has_several = own.random() < DATABASES_SHARE
    plan = dataclasses.replace(plan, databases=DATABASES if has_several else 1)
    plan = dataclasses.replace(plan, has_moves=own.random() < MOVES_SHARE)
    return dataclasses.replace(plan, has_transactions=own.random() < TRANSACTIONS_SHARE)


def with_checks(plan: Plan) -> Plan:
    """Return a plan whose replicas are compared every second."""
    settings = plan.settings | {"storage.check_interval_seconds": 1}
    return dataclasses.replace(plan, settings=settings)


def with_moving_connections(plan: Plan) -> Plan:
    """Return a plan with several shards, which keep passing their connections on."""
    return dataclasses.replace(plan, shards=max(plan.shards, 2), moves_connections=True)


def with_leases(plan: Plan) -> Plan:
    """Return a plan whose leaders have leases, and an election timeout long enough for them."""
    return dataclasses.replace(
        plan,
        election_timeout_ticks=max(plan.election_timeout_ticks, 10),
        settings=plan.settings | {"raft.read_mode": "lease"},
    )


def _draw_settings(draw: random.Random) -> dict[str, int | float | str]:
    settings: dict[str, int | float | str] = {
        "raft.heartbeat_ticks": draw.choice((1, 2)),
        "raft.first_leader": draw.choice(("spread", "none")),
        "raft.batches_in_flight_max": draw.choice((1, 1, 2, 4)),
        "storage.segment_bytes": draw.choice((64 << 10, 128 << 10, 1 << 20)),
        "storage.tail_bytes_max": draw.choice((0, 1 << 12, 64 << 10, 1 << 20)),
        "snapshot.log_entries": draw.choice((10, 50, 200, 100_000)),
        "snapshot.log_bytes": draw.choice((4 << 10, 32 << 10, 1 << 30)),
        "snapshot.retained": draw.choice((1, 2, 2, 3)),
        "snapshot.chunk_bytes": draw.choice((4 << 10, 256 << 10)),
        "snapshot.transfers_max": draw.choice((1, 4)),
        "client.request_timeout_seconds": draw.choice((0.5, 2.0, 5.0)),
        "peer.idle_seconds": draw.choice((3.0, 10.0)),
    }
    if draw.random() < 0.5:
        settings |= {
            "raft.message_bytes_max": draw.choice((1 << 10, 4 << 10)),
            "raft.inflight_messages_max": draw.choice((1, 2, 8)),
            "raft.committed_bytes_per_ready_max": 1 << 10,
            "raft.uncommitted_bytes_max": draw.choice((4 << 10, 64 << 10)),
        }
    return settings


def make_config(
    plan: Plan,
    node: int,
    shards: int,
    settings: dict[str, int | float | str],
    invitation: Invitation | None = None,
) -> Config:
    """Return the configuration of a node; its limits may be tinier than users' may."""
    config = _load(
        plan.nodes, node, shards, plan.groups, plan.replication,
        plan.tick_milliseconds, plan.election_timeout_ticks, invitation,
    )  # fmt: skip
    return with_settings(config, settings)


def with_settings(config: Config, settings: dict[str, int | float | str]) -> Config:
    """Return a configuration with these values, which are not checked."""
    for name, value in settings.items():
        section, key = name.split(".")
        changed = msgspec.structs.replace(getattr(config, section), **{key: value})
        config = msgspec.structs.replace(config, **{section: changed})
    return config


@functools.cache
def _load(
    nodes: int,
    node: int,
    shards: int,
    groups: int,
    replication: int,
    tick: int,
    timeout: int,
    invitation: Invitation | None,
) -> Config:
    """Load a configuration once; thousands of starts need the same few."""
    host = host_of(node) if invitation is None else invitation.host
    settings: dict[str, int | str] = {
        "node.shards": shards,
        "node.data_dir": "/disk/data",
        "client.listen": f"{host}:{CLIENT_PORT}",
        "peer.listen": f"{host}:{PEER_PORT}",
        "raft.tick_milliseconds": tick,
        "raft.election_timeout_ticks": timeout,
    }
    if invitation is None:
        members = (f"{other}@{host_of(other)}:{PEER_PORT}" for other in range(1, nodes + 1))
        settings |= {
            "node.id": node,
            "cluster.initial": ",".join(members),
            "cluster.groups": groups,
            "cluster.replication": replication,
        }
    else:
        settings |= {"cluster.token": invitation.token, "cluster.join": invitation.join}
    return load_config(overrides={key: str(value) for key, value in settings.items()}).config
