"""One run: a cluster, its clients and its faults, from a seed to a result."""

from __future__ import annotations

import dataclasses
import functools
import traceback
from collections import ChainMap
from collections import Counter as Tally
from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.server.front_end.connection_state import Client
from rafterd.cluster_map.layout_changes import placement_of
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import group_members, node_of
from rafterd.testing.determinism import determined_by
from rafterd.testing.loops import SimLoop
from rafterd.testing.network import Network
from rafterd.testing.world import Clock, Violation, World
from tests.linear.cheap import check_all
from tests.linear.checker import check
from tests.linear.history import History
from tests.linear.lease_model import Lease
from tests.linear.member_models import MemberSet, Pool, Queue
from tests.linear.models import AppendList, Batch, Counter, Model, Register
from tests.sim.backups import RESTORED, Backup
from tests.sim.census import Census
from tests.sim.checks import Checks
from tests.sim.clients import SimClient
from tests.sim.cycles import dropped_cycles
from tests.sim.damage import missing_redundancy
from tests.sim.faults import KINDS, Faults
from tests.sim.gateways import GATEWAY, Entrances, SimGateway, unfinished
from tests.sim.growth import Growth
from tests.sim.intents import Intent
from tests.sim.migrator import GROUPS_MAX, Migrator
from tests.sim.mover import Mover
from tests.sim.nodes import SimNode, newest_map
from tests.sim.operator import Operator
from tests.sim.pipelines import Pipelines
from tests.sim.plans import LEAD_SECONDS, Invitation, Plan, make_plan, with_later_features
from tests.sim.readers import Readers
from tests.sim.scripts import cancel_fibers
from tests.sim.searchers import Searchers
from tests.sim.senders import Senders
from tests.sim.shards import SimMain
from tests.sim.takers import Takers
from tests.sim.transactors import Transactors
from tests.sim.workload import FILTER_KINDS, Workload
from tests.sim.workload import KINDS as KEY_KINDS

CLIENT_HOST = "127.0.2.1"
LEADER_TIMEOUTS = 10
COMMIT_TIMEOUTS = 15
SETTLE_SECONDS = 3.0
"""How long processes and links may take to be up again: each may just have failed to, and rests for
a second before its next attempt."""
DRAIN_SECONDS = 30.0
SICK_SECONDS = 10.0
LOCK_SECONDS = 1.0
"""About how long a transaction holds its locks with the slowest network and disks."""
READ_BACK_DEPTH = 16
TAKERS = 3
CENSUS_CHANCE = 0.4
ALONE = "node went on alone"
MODELS: dict[str, Model] = {
    "register": Register(),
    "counter": Counter(),
    "list": AppendList(),
    "batch": Batch(),
    "probe": Register(),
    "queue": Queue(),
    "set": MemberSet(),
    "hash": Counter(),
    "document": Register(),
    "filter": MemberSet(),
    "pool": Pool(),
    "spread": Batch(),
    "json_spread": Batch(),
    "overlap": Register(),
    "mirror": AppendList(),
    "ledger": Counter(),
    "tally": Counter(),
    "lease": Lease(),
}


class Result(NamedTuple):
    seed: int
    plan: Plan
    violation: str
    digest: str
    operations: int
    tally: Tally[str]
    history: History
    seconds: float


class Simulation:
    """One run of a seed; `show` is called with each line of the trace.

    `kinds` are the faults that may be drawn, and `change` gets the plan that was drawn and returns
    the one to be used.
    """

    def __init__(
        self,
        seed: int,
        show: Callable[[str], None] | None = None,
        kinds: tuple[str, ...] = tuple(KINDS),
        change: Callable[[Plan], Plan] = lambda plan: plan,
    ) -> None:
        self.world = World(seed, show)
        self._kinds = kinds
        self._change = change

    def run(self) -> Result:
        """Run to the end or to the first violation. Called once."""
        with determined_by(self.world):
            # All of it is gone when the world's reign ends, tasks of processes that live included.
            plan = make_plan(self.world.draw, self._kinds)
            plan = self._change(with_later_features(plan, self.world.seed))
            result = Cluster(self.world, plan).run()
            cancel_fibers()
            return result


class Cluster:
    """The cluster of one run, with its clients and its faults. `run` does all of it."""

    def __init__(self, world: World, plan: Plan) -> None:
        self.world = world
        self.plan = plan
        self.world.note(str(self.plan))
        self.network = Network(self.world, self.plan.delay_seconds)
        self.checks = Checks(self.world, plan.groups)
        self._group_of = self.checks.ownership.group_of
        self._founders = range(1, self.plan.nodes + 1)
        self.nodes = {node: self._make_node(node) for node in self._founders}
        self.gateways = {
            number: SimGateway(world, self.network, self.checks, plan, number, self.nodes)
            for number in range(GATEWAY, GATEWAY + plan.gateways)
        }
        self.entrances: Entrances = ChainMap[int, Any](self.nodes, self.gateways)
        self.operator = Operator(self.world, self.nodes, self._make_operator_client)
        self.faults = Faults(
            self.world, self.network, self.nodes, self.gateways, self.plan, self.operator,
            self._steps,
        )  # fmt: skip
        self.workload = Workload(
            self.world.draw,
            max(plan.groups, GROUPS_MAX) if plan.has_migrations else plan.groups,
            self.plan.clients * self.plan.depth,
            FILTER_KINDS if plan.has_filters else KEY_KINDS,
            self.plan.databases,
            has_scripts=plan.has_transactions,
        )
        self.clients: list[SimClient] = []
        self._pipelines: Pipelines | None = None
        self._census: Census | None = None
        self._readers: Readers | None = None
        self._searchers: Searchers | None = None
        self._senders: Senders | None = None
        self._mover = self._make_mover() if plan.has_moves else None
        self._transactors = self._make_transactors() if plan.has_transactions else None

    def run(self) -> Result:
        """Run to the end or to the first violation."""
        violation = ""
        try:
            self._run()
            # The last checks have no event behind them that would raise it.
            self.world.raise_violation()
        except Violation as error:
            violation = str(error)
        except Exception:  # noqa: BLE001 - of the code under test, in one of its callbacks
            violation = traceback.format_exc()
        history = self._history()
        return Result(
            self.world.seed, self.plan, violation, self.world.trace.digest,
            len(history.operations), self.world.tally, history, self.world.now,
        )  # fmt: skip

    def _run(self) -> None:
        world, plan = self.world, self.plan
        self._start_nodes()
        # Some keep to the gateways: faults there would otherwise drive all to the nodes for good.
        self.clients = [
            self._make_client(number, None if number % 3 else self.gateways)
            for number in range(plan.clients)
        ]
        takers = self._make_takers()
        if self._transactors is not None:
            self._transactors.begin()
        self._begin_searches()
        self._begin_readers()
        self._begin_senders()
        migrator = self._begin_migrations() if plan.has_migrations else None
        world.run_until(max(world.now, LEAD_SECONDS * world.draw.random()))
        self.faults.start()
        backup = self._begin_backup() if plan.ends_restored else None
        world.run_until(world.now + plan.fault_seconds)
        world.note("calm")
        self.faults.calm()
        if plan.has_repairs:
            self._await_repairs()
        if migrator is not None:
            migrator.stop()
        self._come_back()
        if self._mover is not None:
            self._replace_damaged()
        self._await_replacements()
        self._upgrade()
        if self._mover is not None:
            self._mover.finish()
        if migrator is not None:
            migrator.finish()
            if self._mover is not None:
                self._mover.finish()  # groups may have been created or emptied
        if backup is not None:
            self._await_backup(backup, takers)
        self._await_gateways()
        self._finish_clients()
        self._finish_takers(takers)
        self._read_back()
        self._await_transactions()
        self._compare_replicas()
        self._outlive_sick_disk()
        if plan.ends_alone:
            self._lose_all_but_one()
            self._await_gateways()
            self._read_back()
            self._compare_replicas()
        if migrator is not None:
            migrator.check_end()
        cycles = dropped_cycles()
        if backup is not None and backup.is_whole:
            self._restore(backup)
        self._check_history()
        self._check_cycles(cycles)  # last, since the first violation hides the others

    def _start_nodes(self) -> None:
        """Start the cluster. It needs all its nodes, so only some runs have faults before that."""
        world, plan = self.world, self.plan
        for node in self.entrances.values():
            world.after(world.draw.uniform(0.0, 0.5), node.start)
        if plan.has_migrations or plan.is_calm or plan.has_readers or plan.has_senders:
            self._await_start()
        elif world.seed % 8:
            world.wait(DRAIN_SECONDS, lambda: not self._groups_without_leader())
            world.wait(DRAIN_SECONDS, self._do_gateways_serve)

    def _do_gateways_serve(self) -> bool:
        return all(gateway.is_serving for gateway in self.gateways.values())

    def _await_start(self) -> None:
        """Wait until every shard takes all commands."""

        def is_up() -> bool:
            return self._do_gateways_serve() and all(
                node.shards and node._shared.feature_level == FEATURE_LEVEL
                for node in self.nodes.values()
            )

        self.world.wait(DRAIN_SECONDS, lambda: is_up() and not self._groups_without_leader())

    def _begin_searches(self) -> None:
        if self.plan.has_searches:
            loop = self._make_loop("of searches")
            self._searchers = Searchers(self.world, loop, self.plan, self.entrances)

    def _begin_readers(self) -> None:
        if self.plan.has_readers:
            loop = self._make_loop("of readers")
            self._readers = Readers(self.world, loop, self.plan, self.entrances, self.workload.tags)

    def _begin_senders(self) -> None:
        if self.plan.has_senders:
            loop = self._make_loop("of senders")
            self._senders = Senders(self.world, loop, self.plan, self.entrances, self.workload.tags)

    def _race_handover(self) -> None:
        if self._pipelines is not None:
            self._pipelines.race()
        if self._readers is not None:
            self._readers.burst()

    def _begin_migrations(self) -> Migrator:
        migrator = Migrator(
            self.world, self.plan, self.nodes, self.entrances, self.checks.ownership, self.faults,
            self._make_operator_client(), self.workload.tags,
        )  # fmt: skip
        loop = self._make_loop("of pipelines")
        self._pipelines = Pipelines(self.world, loop, self.plan, self.entrances, self.workload.tags)
        migrator.begin(self.clients, self._race_handover)
        if self.world.chance(CENSUS_CHANCE):
            self._census = Census(self.world, self._make_loop("census"), self.plan, self.entrances)
        return migrator

    def _make_node(self, node: int, invitation: Invitation | None = None) -> SimNode:
        return SimNode(self.world, self.network, self.checks, self.plan, node, invitation)

    def _make_mover(self) -> Mover:
        growth = Growth(self.world, self.nodes, self.plan.nodes, self._make_node)
        client = self._make_client(self.plan.clients, self.nodes)
        return Mover(self.world, self.nodes, self.plan, client, growth)

    def _steps(self) -> set[str]:
        return set() if self._mover is None else self._mover.steps()

    def _make_loop(self, client: str) -> SimLoop:
        return SimLoop(  # type: ignore[abstract]  # the rest is not used
            self.world, self.network, CLIENT_HOST, Clock(self.world),
            functools.partial(self._client_failed, client),
        )  # fmt: skip

    def _make_transactors(self) -> Transactors:
        loop = self._make_loop("of transactions")
        return Transactors(self.world, loop, self.plan, self.entrances, self._group_of)

    def _make_client(self, number: int, at: Entrances | None = None) -> SimClient:
        loop = self._make_loop(str(number))
        return SimClient(self.world, loop, self.plan, number, self.workload, at or self.entrances)

    def _make_idle_client(self, place: int = 0, at: Entrances | None = None) -> SimClient:
        """Return one that asks nothing by itself."""
        client = self._make_client(len(self.clients) + place, at)
        client.left = 0
        return client

    def _make_operator_client(self) -> SimClient:
        """Return an idle one that connects only to nodes."""
        return self._make_idle_client(at=self.nodes)

    def _make_takers(self) -> Takers:
        """Let some clients wait for values."""
        return Takers(
            self.world, self.workload, [self._make_idle_client(place) for place in range(TAKERS)]
        )

    def _client_failed(self, client: str, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if isinstance(error, BaseException):
            self.world.violated_by(f"client {client} failed", error)

    def _history(self) -> History:
        meta = {"seed": str(self.world.seed), "plan": str(self.plan)}
        operations = [
            operation for client in self.clients for operation in client.history.operations
        ]
        if self._transactors is not None:
            operations += self._transactors.history.operations
        operations.sort(key=lambda operation: operation.invoked)
        return History(operations, meta)

    # ---- after the faults ---------------------------------------------------------------------

    def _come_back(self) -> None:
        """See that each group with a live quorum has a leader, and commits, in time."""
        world = self.world
        timeout = self.plan.election_timeout_seconds
        world.wait(
            SETTLE_SECONDS + LEADER_TIMEOUTS * timeout, lambda: not self._groups_without_leader()
        )
        for group in self._groups_without_leader():
            world.violated(f"group {group} has no leader, long after the last fault")
        prober = self._make_operator_client()
        world.wait(
            SETTLE_SECONDS + (COMMIT_TIMEOUTS - LEADER_TIMEOUTS) * timeout,
            lambda: self._has_committed(prober),
        )
        if not self._has_committed(prober):
            world.violated("a group has a leader and commits nothing, long after the last fault")

    def _await_gateways(self) -> None:
        """See that every gateway commits in every group, and that the nodes know no other."""
        if not (self.gateways and self._is_level_raised):
            return
        nodes = [node for node in self.nodes.values() if not (node.is_damaged or node.is_lost)]
        if len(nodes) < len(self.nodes) and self._live_groups() != self._groups():
            return
        self.world.wait(DRAIN_SECONDS, lambda: not any(unfinished(self.gateways, nodes)))
        for problem in unfinished(self.gateways, nodes):
            self.world.violated(f"long after the last fault, {problem}")
        for number, gateway in self.gateways.items():
            prober = self._make_idle_client(at={number: gateway})
            self.world.wait(DRAIN_SECONDS, functools.partial(self._has_committed, prober))
            if not self._has_committed(prober):
                self.world.violated(f"commands fail at gateway {number}, long after the last fault")

    def _outlive_sick_disk(self) -> None:
        """Check that commands succeed on a healthy majority while a leader's disk is sick."""
        if "slow disk" not in self.plan.fault_kinds:
            return
        world, groups = self.world, self._groups()
        is_whole = not any(node.is_damaged or node.is_lost for node in self.nodes.values())
        leaders = self._leader(self._group_of(self.workload.tags[0]))
        if not (is_whole and leaders) or min(len(self.live_replicas(each)) for each in groups) < 3:
            return
        sick, prober = leaders[0][0], self._make_idle_client()
        disk, end = self.nodes[sick].disk, world.now + SICK_SECONDS
        disk.is_hung, disk.sync_seconds = world.chance(0.5), (0.8, 0.9)
        world.note(f"the disk of node {sick} {'hangs' if disk.is_hung else 'is slow'}")
        world.tally["sick leader"] += 1
        while world.now < end:
            if prober.is_idle:
                prober.ask(self.workload.probes()[:1])
            world.run_until(world.now + 0.2)
        prober.succeeded.clear()
        world.wait(2 * SETTLE_SECONDS, lambda: self._has_committed(prober))
        if not self._has_committed(prober):
            world.violated(f"commands fail although only node {sick} has a sick disk")
        if any(sick in dict(self._leader(group)) for group in groups):
            world.violated(f"node {sick} keeps leading with a sick disk")
        disk.is_hung, disk.sync_seconds = False, self.plan.sync_seconds
        self._compare_replicas()

    def live_replicas(self, group: int) -> dict[int, Replica]:
        """Return the replicas of a group that are there, by their nodes."""
        found = {}
        for number, node in self.nodes.items():
            for shard in node.shards.values():
                replica = shard.services.engine.replicas.get(group)
                if replica is not None and shard.is_serving:
                    found[number] = replica
        return found

    def _groups(self) -> list[int]:
        """Return the data groups, including those without slots."""
        state = newest_map(self.nodes)
        created = 0 if state is None else len(state.sharding.created)
        return [*range(1, self.plan.groups + created + 1)]

    def _members(self, group: int) -> Collection[int]:
        """Return the nodes that are to have a replica of a group."""
        may_differ = self._mover is not None or self.plan.has_moves or self.plan.has_migrations
        state = newest_map(self.nodes) if may_differ else None
        if state is None or not state.groups:
            return group_members(group, self._founders, self.plan.replication)
        placement = placement_of(state, group)
        return {*map(node_of, placement.replicas + placement.leaving)}

    def _live_groups(self) -> list[int]:
        """Return the groups of which a majority of replicas is sound."""
        # Only where bits have rotted, or all are gone, may a replica be missing.
        rotten = {number for number, node in self.nodes.items() if node.is_damaged}
        rotten |= self._lost_nodes()
        return [
            group
            for group in self._groups()
            if 2 * len(set(members := self._members(group)) - rotten) > len(members)
        ]

    def _groups_without_leader(self) -> list[int]:
        """Return the live groups whose members do not follow one leader."""
        return [group for group in self._live_groups() if not self._has_leader(group)]

    def _has_leader(self, group: int) -> bool:
        return any(replica.is_leader for replica in self.live_replicas(group).values())

    def _has_committed(self, prober: SimClient) -> bool:
        """Whether every live group has answered a probe."""
        if not prober.is_idle:
            return False
        live = self._live_groups()
        tags = [tag for tag in self.workload.tags if self._group_of(tag) in live]
        left = {*map(self.workload.probe_key, tags)} - prober.succeeded
        if left and prober.node in self._lost_nodes():
            # It takes no part before it has its place again.
            prober.move_on()
        elif left:
            # Together they are one transaction, which may keep losing to those of other clients.
            probes = [probe for probe in self.workload.probes() if probe.key in left]
            prober.ask(probes[:1] if prober.was_busy else probes)
        return not left

    def _lost_nodes(self) -> set[int]:
        """Return the nodes that have lost their disks and may not have their place again."""
        return {number for number, node in self.nodes.items() if node.is_lost}

    def _await_repairs(self) -> None:
        """See that all replicas are back without an operator; later checks then excuse none."""
        if self._mover is not None:
            self._mover.finish()
        self.world.wait(2 * DRAIN_SECONDS, lambda: not missing_redundancy(self.nodes))
        if missing := missing_redundancy(self.nodes):
            self.world.violated(f"a repair does not end: {missing}")
        for node in self.nodes.values():
            node.is_damaged = False

    def _replace_damaged(self) -> None:
        """Have a node whose bits have rotted replaced: replicas there may be of no use."""
        for node in [*self.nodes.values()]:
            if node.is_damaged:
                # The others may be about to hear of it.
                self.world.wait(SETTLE_SECONDS, functools.partial(self.operator.can_lose, node))
                if self.operator.can_lose(node):
                    self.operator.replace(node)

    def _await_replacements(self) -> None:
        """See that a node which had lost its disk gets its place again, and its data."""
        self.world.wait(DRAIN_SECONDS, self.operator.is_done)
        for number in self._lost_nodes():
            if self.operator.is_done():
                self.nodes[number].is_lost = False
            elif not self.nodes[number].is_damaged:
                self.world.violated(f"node {number} has not got its place again")

    def _upgrade(self) -> None:
        """Upgrade what still runs an old version: then, and not before, the level is raised."""
        for number, node in self.nodes.items():
            if node.is_old:
                if FEATURE_LEVEL in self._levels():
                    self.world.violated(f"the level was raised, and node {number} is an old one")
                self.world.tally["upgrade"] += 1
                node.kill()
                node.start()
                self._come_back()
        if any(node.is_damaged for node in self.nodes.values()):
            return
        self.world.wait(DRAIN_SECONDS, lambda: self._levels() == {FEATURE_LEVEL})
        if self._levels() != {FEATURE_LEVEL}:
            self.world.violated("all nodes are new ones, and the level is not raised")

    def _levels(self) -> set[int]:
        """Return the feature levels of the map, as the nodes know it."""
        states = [node.map_state for node in self.nodes.values()]
        return {0 if state is None else state.feature_level for state in states}

    # ---- the end ------------------------------------------------------------------------------

    def _stop_clients(self) -> None:
        for client in self.clients:
            client.is_over = True

    def _finish_clients(self) -> None:
        """Let the clients have their last answers."""
        self._stop_clients()
        self.world.wait(DRAIN_SECONDS, lambda: all(client.is_idle for client in self.clients))
        for client in self.clients:
            if not client.is_idle:
                self.world.violated("a command was never answered, and its connection never closed")
        # A server executes the pipeline of a client that has given up, which may take minutes.
        self.world.wait(10 * DRAIN_SECONDS, lambda: not self._has_closed_pipelines())
        if self._transactors is not None:
            self._transactors.finish(DRAIN_SECONDS)
            if self._live_groups() == self._groups():
                self._transactors.check_feed(10 * DRAIN_SECONDS)
        if self._pipelines is not None:
            self._pipelines.finish(2 * DRAIN_SECONDS)
        if self._census is not None:
            self._census.finish(DRAIN_SECONDS)
        if self._readers is not None:
            self._readers.finish(2 * DRAIN_SECONDS)
        if self._searchers is not None:
            self._searchers.finish(2 * DRAIN_SECONDS)
        if self._senders is not None and self._is_level_raised:
            live = self._live_groups()
            tags = [tag for tag in self.workload.tags if self._group_of(tag) in live]
            self._senders.finish(2 * DRAIN_SECONDS, tags)

    def _has_closed_pipelines(self) -> bool:
        """Return whether a server still works on a long pipeline whose client has closed."""
        shards: list[SimMain[Any]] = [
            *(shard for node in self.nodes.values() for shard in node.shards.values()),
            *(gateway.shard for gateway in self.gateways.values() if gateway.shard is not None),
        ]
        return any(
            each.has_unread_close() or each.state.client is not Client.SENDING
            for shard in shards
            if shard.is_serving
            for each in shard.services.front.clients.connections.values()
            if each.is_loading and each.blocked is None
        )

    def _await_transactions(self) -> None:
        """Check that no locks or outcomes remain, if all groups are available."""
        if self._live_groups() == self._groups():
            self.world.wait(DRAIN_SECONDS, lambda: not self._groups_in_transactions())
            for group in self._groups_in_transactions():
                self.world.violated(f"group {group} has a transaction that nobody ends")

    def _groups_in_transactions(self) -> list[int]:
        return [
            group
            for group in self._groups()
            for replica in self.live_replicas(group).values()
            if isinstance(machine := replica.machine, KeyValueMachine)
            and (machine.holds or machine.outcomes)
        ] + [
            group
            for node in self.nodes.values()
            for shard in node.shards.values()
            for group, service in shard.services.host.services.items()
            if not service.locked_keys.is_idle
        ]

    def _finish_takers(self, takers: Takers) -> None:
        """Check that blocked clients get the available values, in order."""
        live = set(self._live_groups())
        tags = [tag for tag in self.workload.tags if self._group_of(tag) in live]
        takers.stop()
        self.clients += takers.clients  # what they have taken belongs to the history in any case
        if not takers.clients or not tags or not self._is_level_raised:
            return
        feeder = self._make_idle_client()
        self.clients.append(feeder)
        takers.finish(tags, feeder)
        # A command begins to wait only when its node has learned that the cluster takes it.
        self.world.wait(SETTLE_SECONDS, lambda: self._levels() == {FEATURE_LEVEL})
        tag = self.world.draw.choice(tags)
        group = self._group_of(tag)
        takers.judge_order(
            tag, feeder, lambda: self._leader(group), lambda key: self._count_waiting(group, key)
        )

    def _count_waiting(self, group: int, key: bytes) -> int:
        """Return how many clients wait for a key, as the leaders of its group know."""
        counts = [
            shard.services.host.services[group].waiting.count_at((0, key))
            for node in self.nodes.values()
            for shard in node.shards.values()
            if group in shard.services.host.services
        ]
        return sum(counts)

    def _leader(self, group: int) -> list[tuple[int, int]]:
        """Return the leaders of a group, each with its term."""
        replicas = self.live_replicas(group)
        return [(node, each.node.term) for node, each in replicas.items() if each.is_leader]

    @property
    def _is_level_raised(self) -> bool:
        """Whether the cluster takes all commands: not if a node was damaged before it said so."""
        return FEATURE_LEVEL in self._levels()

    def _read_back(self) -> None:
        """Read every key again: what was acknowledged must be there."""
        reader = self._make_idle_client()
        self.clients.append(reader)
        for database in range(self.plan.databases if self._is_level_raised else 1):
            self._read_database(reader, database)
        if self._transactors is not None and self._is_level_raised:
            self._transactors.read_back(self._live_groups(), DRAIN_SECONDS)

    def _read_database(self, reader: SimClient, database: int) -> None:
        live = set(self._live_groups())
        intents = [
            intent
            for intent in self.workload.readback(database)
            if self._group_of(intent.command[1]) in live
        ]
        self._ask_all(reader, database, intents)

    def _ask_all(self, reader: SimClient, database: int, intents: list[Intent]) -> None:
        """Send commands that may be repeated, until each is answered."""
        reader.answered.clear()

        def is_done() -> bool:
            if not reader.is_idle:
                return False
            left = [intent for intent in intents if intent.command not in reader.answered]
            if left and reader.database != database:
                reader.choose(database)
            else:
                reader.ask(left[:READ_BACK_DEPTH])
            return not left

        self.world.wait(DRAIN_SECONDS, is_done)
        for intent in intents:
            if intent.command not in reader.answered:
                self.world.violated(f"{intent} was never answered")

    def _compare_replicas(self) -> None:
        """Wait until all replicas of a group have applied the same, and compare their states."""
        self.world.wait(DRAIN_SECONDS, self._are_level)
        for group in self._live_groups():
            replicas = self.live_replicas(group)
            for node in self._missing(group, replicas):
                self.world.violated(f"group {group}: node {node} does not serve its replica")
            for node, replica in replicas.items():
                machine: Any = replica.machine
                self.checks.same_state(node, group, replica.node.applied, machine.hash())
            if len({replica.node.applied for replica in replicas.values()}) > 1:
                self.world.violated(f"group {group}: a replica does not catch up")
            self._compare_logs(group, replicas)

    def _missing(self, group: int, replicas: dict[int, Replica]) -> list[int]:
        """Return the nodes that ought to be among those with live replicas of a group."""
        return [
            node
            for node in self._members(group)
            if node not in replicas and not self.nodes[node].is_damaged
        ]

    def _are_level(self) -> bool:
        for group in self._live_groups():
            replicas = self.live_replicas(group)
            if self._missing(group, replicas):
                return False
            if len({replica.node.applied for replica in replicas.values()}) > 1:
                return False
            if any(
                replica.node.applied != replica.node.last_index for replica in replicas.values()
            ):
                return False
        return True

    def _compare_logs(self, group: int, replicas: dict[int, Replica]) -> None:
        """Compare the committed entries that several logs still hold."""
        terms: dict[int, int] = {}
        for node, replica in replicas.items():
            log = replica.node._raft.log
            for index in range(log.first_index, replica.node.applied + 1):
                term = log.term(index)
                if terms.setdefault(index, term) != term:
                    self.world.violated(
                        f"group {group}: the log of node {node} differs at index {index}"
                    )

    def _lose_all_but_one(self) -> None:
        """Have one node go on alone, and the others come back empty. All have all groups."""
        assert self._mover is not None
        survivor = self.nodes[self.world.draw.choice(sorted(self.nodes))]
        self.world.note(f"node {survivor.node} goes on alone")
        self.world.tally[ALONE] += 1
        for node in self.nodes.values():
            node.kill()
        self.checks.ownership.is_recovering = True
        survivor.go_on_alone()
        survivor.start()
        for node in self.nodes.values():
            if node is not survivor:
                node.lose_disk()
                node.join(survivor)  # by its own configuration it may know nobody who is left
                self.world.after(self.world.between(0.05, 5.0), node.start)
        self._mover.finish()
        for node in self.nodes.values():
            node.is_lost = False

    def _begin_backup(self) -> Backup:
        backup = Backup(self.world, self._make_operator_client(), self.checks.images)
        self.world.after(self.world.draw.uniform(0.0, self.plan.fault_seconds), backup.begin)
        return backup

    def _await_backup(self, backup: Backup, takers: Takers) -> None:
        """Check that a backup succeeds after the last fault, if all groups are available.

        A transaction keeps its place in the queue for a lock only within the request timeout. If
        that is shorter than others may hold their locks, a backup needs a pause in their work.
        """
        if self._live_groups() == self._groups() and self._is_level_raised:
            timeout_seconds = float(self.plan.settings["client.request_timeout_seconds"])
            if timeout_seconds < LOCK_SECONDS and not backup.is_whole:
                self._stop_clients()
                takers.stop()
            self.world.wait(2 * DRAIN_SECONDS, lambda: backup.is_whole)
            if not backup.is_whole:
                self.world.violated("no backup can be taken, long after the last fault")

    def _restore(self, backup: Backup) -> None:
        """Restore into a cluster of another shape. What it has counts as read during the backup."""
        self.world.tally[RESTORED] += 1
        for node in self.nodes.values():
            node.retire()
        for gateway in self.gateways.values():
            gateway.kill()
        nodes, groups = self.world.draw.randint(1, 3), self.world.draw.randint(1, 3)
        plan = dataclasses.replace(
            self.plan, nodes=nodes, replication=nodes, groups=groups, shards=1, has_moves=False,
            has_migrations=False, gateways=0,
        )  # fmt: skip
        other = Cluster(self.world, plan)
        for node in other.nodes.values():
            node.start()
        self.world.wait(DRAIN_SECONDS, lambda: other._is_level_raised)
        client = other._make_idle_client()
        for database in range(plan.databases):
            other._ask_all(client, database, [*backup.commands(database)])
            # The last read of a pool stands for what is left of it in the end.
            reads = [each for each in self.workload.readback(database) if each.kind != "read_part"]
            other._ask_all(client, database, reads)
        if self._transactors is not None and other._transactors is not None:
            other._transactors.read_like(self._transactors, DRAIN_SECONDS)
        other.clients.append(client)
        self.clients[-1].history.add_reads(other._history(), -1, backup.invoked, backup.completed)

    def check_garbage(self) -> None:
        """Check that reference counts alone have freed all that the shards have dropped."""
        self._check_cycles(dropped_cycles())

    def _check_cycles(self, cycles: Tally[str]) -> None:
        if cycles:
            lines = [f"{count} of {names}" for names, count in cycles.most_common()]
            self.world.violated("\n  ".join(["reference cycles were left as garbage:", *lines]))

    def _check_history(self) -> None:
        history = self._history()
        for found in check_all(history):
            self.world.violated(f"the history is impossible: {found}")
        report = check(history, _model_of)
        if not report.is_linearizable:
            self.world.violated(f"the history is not linearizable\n{report}")


def _model_of(key: str) -> Model:
    return next(model for kind, model in MODELS.items() if key.startswith(kind))
