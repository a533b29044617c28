"""A cluster of large machines in a closed loop with the policy.

Cluster clients are spread over all shards. All clients slow down when a shard is saturated. The
costs deliberately differ from those that the policy assumes.
"""

from collections import defaultdict
from collections.abc import Callable
from random import Random
from typing import Any

from rafter_kv.replica_placement.room import Room, Space
from rafter_kv.slot_table import initial_table
from rafter_kv.slots import SLOT_COUNT
from rafterd.config.schema import ShardingSection
from rafterd.split_policy.moves import Move, slot_counts
from rafterd.split_policy.policy import Policy
from rafterd.split_policy.relief import reliefs
from rafterd.split_policy.reports import Figures, History, Place, Report, Use
from rafterd.split_policy.targets import Cluster

Workload = Callable[[Random], tuple[int, ...]]
COMMANDS_PER_CORE = 20_000
CLIENT_COST, FOLLOWER_COST, CROSS_COST = 0.4, 0.3, 14
HOT = 12_000
STEPS = 64


def independent(random: Random) -> tuple[int, ...]:
    return (random.getrandbits(14),)


def hot_key(_random: Random) -> tuple[int, ...]:
    return (HOT,)


def fixed_keys(_random: Random) -> tuple[int, ...]:
    return 100, 7000, 15_000


def bullmq(random: Random) -> tuple[int, ...]:
    return fixed_keys(random) + independent(random)


def celery(random: Random) -> tuple[int, ...]:
    """LPUSH, BRPOP of all priorities, transactions on unacknowledged jobs, and results."""
    return random.choice(
        [(100,), (100, 5000, 9000, 13_000), *[(3000, 15_000)] * 4, *[independent(random)] * 4]
    )


def mix(share: float, workload: Workload) -> Workload:
    return lambda random: (workload if random.random() < share else independent)(random)


class Model:
    def __init__(self, nodes: int, cores: int, **settings: Any) -> None:
        self.settings = ShardingSection(**settings)
        self.policy = Policy(self.settings)
        self.shards = dict.fromkeys(range(1, nodes + 1), cores)
        self.cores = dict.fromkeys(self.shards, float(cores))
        """What other programs leave of each machine."""
        self.places = [(node, shard) for node in self.shards for shard in range(cores)]
        self.zones = dict.fromkeys(self.shards, "")
        self.table = initial_table(1)
        self.members = {1: tuple(self.shards)[:3]}
        self.data_bytes = 1 << 20
        self.maxmemory = 1 << 40
        self.aborts = False
        self.split_slowdown = 1.0
        """How much longer clients wait with several groups, for reasons that no sample shows."""
        self.is_pipelined = False
        self.client_cost = CLIENT_COST
        self.plain_nodes: set[int] = set()
        """If any: the nodes whose shared port the clients use, so that their connections move."""
        self.random = Random(1)
        self.seconds = self.served = 0.0
        self.history = History()
        self.moves: list[Move] = []
        self.obstacles: set[str] = set()

    def replicas(self, group: int) -> list[Place]:
        return [(node, group % self.shards[node]) for node in self.members[group]]

    def leaders(self) -> set[Place]:
        return {self.replicas(group)[0] for group in self.table.groups}

    def change_leader(self) -> None:
        self.policy = Policy(self.settings)

    def run(self, minutes: float, demand: float, workload: Workload = independent) -> list[Move]:
        """Offer a load that would take `demand` cores of leaders; return the moves."""
        known, period = len(self.moves), self.policy.period_seconds
        end = self.seconds + 60 * minutes
        while self.seconds < end:
            self.seconds += period
            cluster = self.cluster(demand, workload)
            wanted = [*reliefs(cluster.room, self.table, self.zones, ())]
            decision = (
                self.policy.relieve(cluster, wanted, self.seconds)
                if wanted
                else self.policy.decide(cluster, self.seconds, period)
            )
            self.history = self.policy.history(self.seconds + period)
            if decision is not None and isinstance(decision.outcome, Move):
                self.apply(decision.outcome)
            elif decision is not None:
                self.obstacles.add(str(decision.outcome))
        return self.moves[known:]

    def apply(self, move: Move) -> None:
        assert {self.table.group_by_slot[slot] for slot in move.slots} == {move.source}
        assert bool(move.nodes) == (move.target not in self.table.groups)
        self.members[move.target] = move.nodes or self.members[move.target]
        assert all(move.size_bytes < self.free_bytes()[node] for node in self.members[move.target])
        self.moves.append(move)
        self.seconds += self.policy.period_seconds
        if not self.aborts:
            self.table = self.table.with_moved(len(self.moves), move.slots, move.target)

    def sizes(self) -> dict[int, int]:
        counts = slot_counts(self.table)
        return {group: self.data_bytes * slots // SLOT_COUNT for group, slots in counts.items()}

    def free_bytes(self) -> dict[int, int]:
        free = dict.fromkeys(self.shards, self.maxmemory)
        for group, size in self.sizes().items():
            for node in self.members[group]:
                free[node] -= size
        return free

    def costs(self, samples: list[tuple[int, ...]], workload: Workload) -> dict[Place, float]:
        """Return each shard's cores for groups per unit of demand; half of the commands write."""
        work: dict[int, float] = defaultdict(float)
        if workload is independent:
            work = {group: slots / SLOT_COUNT for group, slots in slot_counts(self.table).items()}
        else:
            for slots in samples:
                groups = {self.table.group_by_slot[slot] for slot in slots}
                for group in groups:
                    work[group] += (
                        (CROSS_COST if len(groups) > 1 else 1) / len(groups) / len(samples)
                    )
        costs = dict.fromkeys(self.places, 0.0)
        for group, amount in work.items():
            for at, place in enumerate(self.replicas(group)):
                costs[place] += amount * (FOLLOWER_COST / 2 if at else 1)
        return costs

    def client_costs(self, group_costs: dict[Place, float]) -> dict[Place, float]:
        """Return the cores for connections per unit of demand. Those that can move level a node."""
        costs = dict.fromkeys(
            self.places, 0.0 if self.plain_nodes else self.client_cost / len(self.places)
        )
        for node in self.plain_nodes:
            places = [place for place in self.places if place[0] == node]
            for _ in range(STEPS):
                coolest = min(places, key=lambda place: group_costs[place] + costs[place])
                costs[coolest] += self.client_cost / len(self.plain_nodes) / STEPS
        return costs

    def cluster(self, demand: float, workload: Workload = independent) -> Cluster:
        count = len(self.places)
        samples = [workload(self.random) for _ in range(max(96, 12 * count) if demand else 0)]
        group_costs = self.costs(samples, workload)
        client_costs = self.client_costs(group_costs)
        costs = {place: group_costs[place] + client_costs[place] for place in self.places}
        serving = [place for place in self.places if client_costs[place]]
        by_node = {n: sum(costs[n, at] for at in range(self.shards[n])) for n in self.shards}
        limits = [self.cores[node] / cost for node, cost in by_node.items()]
        served = self.served = min(demand, 1 / max(costs.values()), *limits)
        slowdown = self.split_slowdown if len(self.table.groups) > 1 else 1
        times = [("SET", served * COMMANDS_PER_CORE / count / slowdown, served / count)]
        load = served * COMMANDS_PER_CORE / max(1, len(samples))
        uses = [
            Use(load, self.random.random() < 0.5, slots, self.is_pipelined) for slots in samples
        ]
        groups, free_bytes = defaultdict(list), self.free_bytes()
        for group, size in self.sizes().items():
            for at, place in enumerate(self.replicas(group)):
                groups[place].append((group, size, at == 0))
        reports = {
            place: Report(
                cpu_cores=min(1, 0.01 + served * costs[place] * self.random.uniform(0.92, 1.08)),
                free_cores=self.cores[place[0]] - served * by_node[place[0]],
                connection_cores=served * client_costs[place] if self.plain_nodes else 0,
                uses=uses[serving.index(place) :: len(serving)] if place in serving else [],
                groups=groups[place],
                below_maxmemory_bytes=free_bytes[place[0]],
                history=self.history,
                times=times,
            )
            for place in self.places
        }
        figures = Figures(reports, self.shards)
        room = Room(dict.fromkeys(self.shards, Space(memory_limit_bytes=self.maxmemory)))
        for group, size in self.sizes().items():
            room.add(group, size, self.members[group])
        return Cluster(self.table, figures, self.members.__getitem__, self.zones, room)
