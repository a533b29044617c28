"""One node in the simulation: its host, disk and shards, and the supervisor that starts them."""

from __future__ import annotations

import datetime as dt
import functools
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from rafter_core.errors import InvariantError
from rafter_core.features import FEATURE_LEVEL, FEATURE_LEVEL_MIN
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import StorageError
from rafter_storage.identity import Identity
from rafter_storage.shard_count import apply_shard_count
from rafterd.boot import ShardBoot
from rafterd.cluster_map.records import MapState
from rafterd.config.joining import JoinToken
from rafterd.config.schema import Config
from rafterd.config.tls import NodeTls
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.flusher import Flusher, OnDone
from rafterd.multiraft.engine.resources import Resources
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.shared import SharedState
from rafterd.multiraft.shared_text import LocalText
from rafterd.recovery.recovery import open_recovery
from rafterd.serving.connections.connection_mover import RESTLESS
from rafterd.testing.disks import Disk, ProcessFiles, SimFlusher
from rafterd.testing.loops import SimLoop
from rafterd.testing.network import Network, PairEnd
from rafterd.testing.world import Clock, World
from tests.sim.checks import Checks
from tests.sim.mailboxes import SimMailboxes
from tests.sim.message_faults import MessageFaults
from tests.sim.plans import PEER_PORT, Invitation, Plan, host_of, make_config
from tests.sim.shards import SimShard

RESTART_SECONDS = (0.05, 1.0)
START_RETRY_SECONDS = 1.0


class SimNode:
    """One node. Starts with `start`; what then ends it is a fault or the end of the run."""

    def __init__(
        self,
        world: World,
        network: Network,
        checks: Checks,
        plan: Plan,
        node: int,
        invitation: Invitation | None = None,
    ) -> None:
        self.node = node
        self.host = host_of(node) if invitation is None else invitation.host
        self._invitation = invitation
        self.world = world
        self.network = network
        self.checks = checks
        self.plan = plan
        self.disk = Disk(world, plan.sync_seconds)
        self.clock = Clock(world)
        self.message_faults = MessageFaults(world)
        self.shard_count = plan.shards
        self.settings = dict(plan.settings)
        self._remains: list[object] = []
        """What killed processes held. It is kept, so that it does not count as their garbage."""
        self.shards: dict[int, SimShard] = {}
        self.is_up = False
        self.is_kept_down = False
        self.is_retired = False
        self.is_damaged = False
        """Whether bits have rotted here: some of its groups may be out of service."""
        self.is_lost = False
        """Whether it has lost its disk, and may not have its place in all groups again."""
        self.is_old = plan.starts_old and FEATURE_LEVEL_MIN < FEATURE_LEVEL
        """Whether it offers only the feature level of the last release."""
        self.incarnation = 0
        """What others know it by, 0 before the first start with the disk that it has."""
        self._files: ProcessFiles | None = None
        self._mailboxes: SimMailboxes | None = None
        self._shared: SharedState
        self._identity: Identity
        self._config: Config
        self._starts = 0

    @property
    def loops(self) -> list[SimLoop]:
        return [shard.loop for shard in self.shards.values()]

    @property
    def map_state(self) -> MapState | None:
        """The cluster's map as the system group's replica here has applied it."""
        shard = self.shards.get(0)
        system = None if shard is None else shard.services._map._system
        return None if system is None else system._machine.state

    # ---- start --------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the node, or try again later if its disk does not let it."""
        if self.is_up or self.is_kept_down or self.is_retired:
            return
        self.world.note(f"node {self.node} starts")
        self._config = make_config(
            self.plan, self.node, self.shard_count, self.settings, self._invitation
        )
        self._files = ProcessFiles(self.disk.files)
        self.is_up = True
        self.is_old = self.is_old and not self._starts
        self._starts += 1
        try:
            self._take_directory(self._config, self._files)
        except (StorageError, OSError) as error:
            if not self.disk.is_faulty:
                self.world.violated(f"node {self.node} does not start: {error!r}")
            self.world.note(f"node {self.node} does not start: {error!r}")
            self.kill()
            self.world.after(START_RETRY_SECONDS, self.start)
            return
        self._shared = SharedState(
            self.shard_count, self.plan.groups, self._config.nodes, LocalText
        )
        if self.plan.moves_connections:
            self._mailboxes = SimMailboxes(self.world, self.shard_count)
        for shard in range(self.shard_count):
            self._start_shard(shard)

    def _take_directory(self, config: Config, files: Any) -> None:
        directory = DataDirectory.acquire(Path(config.node.data_dir), files=files)
        identity = Identity.load_or_create(
            directory,
            cluster_name=config.cluster.name,
            cluster_id=config.cluster_id,
            node_id=config.node.id,
            groups=config.cluster.groups,
            replication=config.cluster.replication,
            draw=lambda: self.world.random_bits(63) + 1,
        )
        self.incarnation = identity.incarnation
        self._identity = apply_shard_count(
            directory,
            identity,
            config.node.shards,
            shard_of=shard_of_group,
            segment_bytes=config.storage.segment_bytes,
            draw=lambda: self.world.random_bits(62) + 1,
        )

    def _start_shard(self, number: int) -> None:
        loop = SimLoop(  # type: ignore[abstract]  # the rest is not used
            self.world, self.network, self.host, self.clock,
            functools.partial(self._loop_error, number),
        )  # fmt: skip
        links = self._make_links(number)
        boot = ShardBoot(
            self._config, self._identity, number, self._shared,
            None, links, NodeTls(self._config),  # type: ignore[arg-type]  # no supervisor to tell
            self._mailboxes, is_restart=self._starts > 1,
        )  # fmt: skip
        files: Any = ProcessFiles(self.disk.files)
        disk = self.disk

        def make_flusher(_mode: str, _loop: object, on_done: OnDone) -> Flusher:
            return SimFlusher(self.world, disk, loop, on_done)

        environment = Environment(
            files=files,
            wall_seconds=self.clock.wall_seconds,
            elapsed_seconds=self.clock.seconds,
            monotonic_seconds=self.clock.seconds,
            random_bits=self.world.random_bits,
            make_flusher=make_flusher,
            buggify=self._buggify,
            resources=Resources,
            cpu_seconds=float,
        )
        shard = SimShard(
            self.world, boot, loop, environment, self.checks, self.message_faults, self._fatal,
            is_old=self.is_old,
        )  # fmt: skip
        shard.files = files
        self.shards[number] = shard
        try:
            loop.enter(shard.start)
        except (StorageError, OSError) as error:
            self._fatal(shard, error)

    def _make_links(self, number: int) -> dict[int, PairEnd]:
        links = {}
        for other, shard in self.shards.items():
            near, far = self.network.pair_ends(self.host)
            links[other] = near
            shard.loop.call_soon(shard.services.exchanger.attach_shard, number, far)
        return links

    def _buggify(self, point: str) -> bool:
        if point == RESTLESS:
            return True
        if point == "reads.small_batch":  # most batches are small here
            return self.plan.buggify_chance > 0
        is_seldom_reached = point.startswith(("migration.", "scripts."))
        if self.world.chance(0.4 if is_seldom_reached else self.plan.buggify_chance):
            self.world.tally[f"buggify {point}"] += 1
            return True
        return False

    # ---- what shards report -------------------------------------------------------------------

    def _loop_error(self, number: int, context: dict[str, Any]) -> None:
        """Handle what reached a loop's exception handler, as `ShardMain` does."""
        error = context.get("exception")
        shard = self.shards.get(number)
        if (
            shard is not None
            and isinstance(error, BaseException)
            and not isinstance(error, OSError)
        ):
            self._fatal(shard, error)

    def _fatal(self, shard: SimShard, error: BaseException) -> None:
        self._remains.append(error)
        if self.shards.get(shard.boot.shard) is not shard:
            return
        is_of_disk = isinstance(error, OSError | StorageError)
        self.world.note(f"shard {shard.name} stops: {error!r}")
        if not (is_of_disk and self.disk.is_faulty) or isinstance(error, InvariantError):
            self.world.violated_by(f"shard {shard.name} stops: {error!r}", error)
        self.world.tally["shard stopped by its disk"] += 1
        self.kill_shard(shard.boot.shard)

    # ---- ends ---------------------------------------------------------------------------------

    def kill_shard(self, number: int) -> None:
        """Kill one process; the supervisor starts it again."""
        shard = self.shards.pop(number, None)
        if shard is None:
            return
        self.world.note(f"shard {shard.name} is killed")
        self.disk.end_jobs([shard.loop])
        self._end(shard)
        self._shared.clear_shard(number)
        delay = self.world.between(*RESTART_SECONDS)
        self.world.after(delay, self._restart_shard, number, self._starts)

    def _restart_shard(self, number: int, starts: int) -> None:
        if self.is_up and self._starts == starts and number not in self.shards:
            self.world.note(f"shard {self.node}.{number} starts again")
            self._start_shard(number)

    def _end(self, shard: SimShard) -> None:
        loop = shard.loop
        self._remains += [shard, *loop._ready, *loop._timers, *loop.jobs]
        self.network.process_ended(shard.loop)
        shard.loop.kill()
        shard.files.end()

    def kill(self) -> None:
        """End all processes at once; what they wrote stays with the kernel."""
        self.world.note(f"node {self.node} is killed")
        self.disk.end_jobs(self.loops)
        for shard in self.shards.values():
            self._end(shard)
        self.shards.clear()
        if self._mailboxes is not None:
            self._mailboxes.close()
        if self._files is not None:
            self._files.end()
        self.is_up = False

    def go_on_alone(self) -> None:
        """Do as `rafterd recover` with the disk of the node, which has ended."""
        now = dt.datetime.fromtimestamp(self.clock.wall_seconds(), dt.UTC)
        path = Path(self._config.node.data_dir)
        files: Any = ProcessFiles(self.disk.files)
        with open_recovery(
            self._config, path, now, files, lambda: self.world.random_bits(62) + 1
        ) as recovery:
            recovery.run()
        files.end()

    def join(self, other: SimNode) -> None:
        """Let the node start with what `rafter-cli node token` prints at another one."""
        config = other._config
        cluster = config.cluster
        token = JoinToken(
            self.node, f"{self.host}:{PEER_PORT}", config.cluster_id, cluster.name,
            cluster.groups, cluster.replication, config.founders,
        )  # fmt: skip
        member = f"{other.node}@{other.host}:{PEER_PORT}"
        self._invitation = Invitation(self.host, token.text(), member)

    def retire(self) -> None:
        self.is_retired = True
        if self.is_up:
            self.kill()

    def lose_power(self) -> None:
        """End the host: its peers hear nothing, and what was not synced may be gone."""
        self.network.host_down(self.host)
        self.kill()
        self.disk.lose_power()

    def lose_disk(self) -> None:
        """End all processes, and let nothing be left of what they had written."""
        if self.is_up:
            self.kill()
        self.world.note(f"node {self.node} loses its disk")
        self.disk = Disk(self.world, self.plan.sync_seconds)
        self.incarnation = 0
        self.is_damaged = False
        self.is_lost = True
        self.checks.forgot(self.node)

    def power_up(self) -> None:
        """Let the host boot, and the node start."""
        self.network.host_up(self.host)
        self.start()


def newest_map(nodes: Mapping[int, SimNode]) -> MapState | None:
    """Return the newest map that a node has."""
    states = [state for node in nodes.values() if (state := node.map_state) is not None]
    return max(states, key=lambda state: state.version, default=None)
