"""A simulated host with its clocks, disk and application.

The application is a `Node` with one group, and clients on the same event loop.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from rafterd.library.api.config import NodeConfig
from rafterd.library.api.errors import NodeClosed
from rafterd.library.api.group import Group
from rafterd.library.api.node import Node
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.flusher import Flusher, OnDone
from rafterd.multiraft.host.events import GroupStopped, LeaderChanged
from rafterd.multiraft.settings import HostConfig
from rafterd.testing.disks import Disk, ProcessFiles, SimFlusher
from rafterd.testing.ledger import Ledger, WatchedMachine, watched
from rafterd.testing.loops import SimLoop
from rafterd.testing.network import Network
from rafterd.testing.replaying import MachineFactory
from rafterd.testing.report import Finding
from rafterd.testing.world import Clock, World

GROUP: Final = 1
PORT: Final = 7000
DATA: Final = Path("/disk/data")
SYNC_SECONDS: Final = (0.5e-3, 5e-3)
SEGMENT_BYTES: Final = 64 << 10
SNAPSHOT_ENTRIES: Final = 12
"""Entries between snapshots; small, so that lagging nodes receive one."""

Client = Callable[["Host", Group], Coroutine[Any, Any, None]]
"""The workload that runs once the group is open."""


def host_of(node: int) -> str:
    """Return the address of a node's host."""
    return f"10.0.0.{node}"


class _Config(NodeConfig):
    """The configuration of a node with tiny limits."""

    def host_config(self) -> HostConfig:
        """Return the configuration with the limits."""
        config = super().host_config()
        replace = msgspec.structs.replace
        return replace(
            config,
            storage=replace(config.storage, segment_bytes=SEGMENT_BYTES),
            snapshot=replace(config.snapshot, log_entries=SNAPSHOT_ENTRIES),
        )


class BareHost:
    """The host of one node. `start` runs the program of a subclass until a fault ends it."""

    def __init__(self, world: World, network: Network, node: int, nodes: int) -> None:
        self.name = f"node {node}"
        self.node = node
        self.address = host_of(node)
        self.clock = Clock(world)
        self.disk = Disk(world, SYNC_SECONDS)
        self.program: Node
        self.loop: SimLoop | None = None
        """The program's event loop; None while it is down."""
        peers = {peer: f"{host_of(peer)}:{PORT}" for peer in range(1, nodes + 1)}
        self.config = _Config(node_id=node, peers=peers, data=DATA, insecure=True)
        self._world = world
        self._network = network
        self._files: ProcessFiles
        self._has_power = True

    def start(self) -> None:
        """Start the program, unless it runs or there is no power."""
        if self.loop is not None or not self._has_power:
            return
        self.loop = loop = SimLoop(  # type: ignore[abstract]  # the rest is not used
            self._world, self._network, self.address, self.clock, self._loop_error
        )
        self._files = ProcessFiles(self.disk.files)
        loop.enter(lambda: loop.create_task(self._run(loop)))

    async def _run(self, loop: SimLoop) -> None:
        try:
            node = self.program = Node(self.config, environment=self._environment(loop))
            await node.start()
            await self._serve(node, loop)
            raise NodeClosed("the node has stopped")
        except Exception as error:  # noqa: BLE001 - there is nobody else who would see it
            self._world.violated_by(f"{self.name} has failed", error)

    async def _serve(self, node: Node, loop: SimLoop) -> None:
        raise NotImplementedError

    def _environment(self, loop: SimLoop) -> Environment:
        disk = self.disk

        def make_flusher(_mode: str, _loop: object, on_done: OnDone) -> Flusher:
            return SimFlusher(self._world, disk, loop, on_done)

        files: Any = self._files
        return Environment(
            files=files,
            wall_seconds=self.clock.wall_seconds,
            elapsed_seconds=self.clock.seconds,
            monotonic_seconds=self.clock.seconds,
            random_bits=self._world.random_bits,
            make_flusher=make_flusher,
            cpu_seconds=float,
        )

    def _loop_error(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if isinstance(error, BaseException) and not isinstance(error, OSError):
            self._world.violated_by(f"{self.name} has failed", error)

    # Its ends ---------------------------------------------------------------------------------

    def kill(self) -> None:
        """Kill the program. Its unsynced writes stay in the page cache."""
        if self.loop is None:
            return
        self.disk.end_jobs([self.loop])
        self._network.process_ended(self.loop)
        self.loop.kill()
        self._files.end()
        self.loop = None

    def lose_power(self) -> None:
        """Stop the host without notifying peers. Unsynced writes may be lost."""
        self._has_power = False
        self._network.host_down(self.address)
        self.kill()
        self.disk.lose_power()

    def lose_disk(self) -> None:
        """End the host, and give it an empty disk."""
        self.lose_power()
        self.disk = Disk(self._world, SYNC_SECONDS)

    def power_up(self) -> None:
        """Let the host boot, and start the program."""
        self._has_power = True
        self._network.host_up(self.address)
        self.start()


class Host(BareHost):
    """A host whose program has one group, with the user's machine."""

    def __init__(
        self,
        world: World,
        network: Network,
        ledger: Ledger,
        node: int,
        nodes: int,
        make: MachineFactory,
        client: Client,
        story: Callable[[str], None],
    ) -> None:
        super().__init__(world, network, node, nodes)
        self.tell = story
        self.machine: WatchedMachine | None = None
        self.group: Group | None = None
        """Open from when the program has caught up with its own log until it ends."""
        self._ledger = ledger
        self._make = make
        self._client = client
        self._machines: list[WatchedMachine] = []
        self.calls = 0
        """How many clients of the program wait for results."""

    @contextlib.contextmanager
    def clocks(self) -> Iterator[None]:
        """Let the code within read the clocks of this host."""
        before, self._world.clocks = self._world.clocks, self.clock
        try:
            yield
        finally:
            self._world.clocks = before

    def voters(self) -> tuple[int, ...]:
        """Return the voters that this node knows, or nothing unless it votes itself."""
        status = None if self.group is None else self.group.status()
        return status.voters if status and status.role in ("leader", "follower") else ()

    async def _serve(self, node: Node, loop: SimLoop) -> None:
        events = node.events()
        self.group = await node.open_group(GROUP, self._make_machine)
        loop.create_task(self._client(self, self.group))
        async for event in events:
            if isinstance(event, LeaderChanged) and event.leader == self.node:
                self.tell(f"{self.name} leads")
            if isinstance(event, GroupStopped):
                self._ledger.found(Finding(f"{self.name} has stopped: {event.reason}"))

    def _make_machine(self) -> WatchedMachine:
        self.machine = watched(self, self._make, self._ledger)
        self._machines.append(self.machine)
        return self.machine

    def kill(self) -> None:
        """Kill the program, with its group and clients."""
        super().kill()
        self.group = self.machine = None
        self.calls = 0

    def close_machines(self) -> None:
        """Let all machines that there were here close their files."""
        for machine in self._machines:
            machine.close()
