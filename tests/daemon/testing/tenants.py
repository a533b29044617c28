"""The program of the life cycle simulation: each group belongs to a tenant, whose name it stores.

Commands carry the name that their handle has once read. So a command or an answer that reaches
another group shows, whatever the library believes about identities.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
from collections.abc import Coroutine, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from rafterd.library.api.errors import GroupError, GroupFailed, NotExecuted, OutcomeUnknown
from rafterd.library.api.group import Group
from rafterd.library.api.node import Node
from rafterd.multiraft.host.events import GroupStopped
from rafterd.testing.hosts import BareHost
from rafterd.testing.loops import SimLoop
from rafterd.testing.network import Network
from rafterd.testing.world import World

CALL_SECONDS: Final = (0.5, 20.0)
REST_SECONDS: Final = (0.05, 1.5)
ATTEMPT_SECONDS: Final = 5.0


@dataclass
class Tenant:
    """What the simulation knows of one group, from its creation to its deletion."""

    name: str
    members: set[int]
    acknowledged: dict[int, float] = field(default_factory=dict)
    """The serial numbers of commands, and when they were proposed."""
    refused: set[int] = field(default_factory=set)
    recovered_seconds: float = -1.0
    deleted_seconds: float = float("inf")

    def kept(self) -> set[int]:
        """Return the commands that the group must have. A recovery may lose earlier ones."""
        return {each for each, at in self.acknowledged.items() if at > self.recovered_seconds}


class Book:
    """A state machine: a name, and the serial numbers of its commands. Number 0 sets the name."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._name = ""
        self._serials: list[int] = []

    def apply(self, commands: Sequence[bytes]) -> list[None]:
        """Record commands, which must be meant for this group."""
        for name, serial in map(json.loads, commands):
            if not (serial or self._name):
                self._name = name
            if name != self._name:
                self._world.violated(f"a command for {name} has reached the group {self._name!r}")
            if serial:
                self._serials.append(serial)
        return [None] * len(commands)

    def query(self, question: object) -> list[Any]:
        """Return the name, and for a true `question` the serial numbers."""
        return [self._name, self._serials if question else []]

    def snapshot(self) -> Iterable[bytes]:
        """Return the state."""
        return [json.dumps([self._name, self._serials]).encode()]

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state."""
        self._name, self._serials = json.loads(b"".join(chunks))


class Tenants:
    """All tenants that there have been, by name."""

    def __init__(self) -> None:
        self.by_name: dict[str, Tenant] = {}
        self.serials = itertools.count(1)


class TenantHost(BareHost):
    """Opens its stored groups, rebuilds replicas as advised, and never gives up a handle."""

    def __init__(
        self, world: World, network: Network, node: int, nodes: int, tenants: Tenants
    ) -> None:
        super().__init__(world, network, node, nodes)
        self.is_serving = False
        self._tenants = tenants
        self._used: set[str] = set()

    def make(self) -> Book:
        """Return an empty state machine."""
        return Book(self._world)

    def kill(self) -> None:
        """Kill the program, with its handles."""
        super().kill()
        self.is_serving = False
        self._used.clear()

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run a task in the program. An exception ends the simulation."""
        assert self.loop is not None, "the program runs"

        async def run() -> Any:
            try:
                return await work
            except Exception as error:  # noqa: BLE001 - there is nobody else who would see it
                self._world.violated_by(f"a task of {self.name} has failed", error)

        return self.loop.create_task(run())

    async def _serve(self, node: Node, _loop: SimLoop) -> None:
        events = node.events()
        stored = [each.group for each in node.stored_groups()]
        await asyncio.gather(*map(self._reopen, stored))
        self.is_serving = True
        async for event in events:
            if isinstance(event, GroupStopped) and "rebuild_group" in event.reason:
                self.spawn(self._rebuild(event.group))
            elif isinstance(event, GroupStopped) and "deleted" not in event.reason:
                self._world.violated(f"{self.name} has stopped group {event.group}: {event.reason}")

    async def _reopen(self, number: int) -> None:
        with contextlib.suppress(GroupError):
            if self._world.chance(0.5):
                self.use(await self.program.open_group(number, self.make))
            else:
                self.use(await self.program.join_group(number, self.make, timeout=1.0))

    async def _rebuild(self, number: int) -> None:
        with contextlib.suppress(GroupFailed, OutcomeUnknown):
            while "rebuild_group" in Group(self.program, number).status().failure:
                with contextlib.suppress(NotExecuted):
                    self.use(await self.program.rebuild_group(number, timeout=ATTEMPT_SECONDS))
                await asyncio.sleep(REST_SECONDS[0])

    def use(self, group: Group) -> None:
        """Send commands and queries through a handle from now on."""
        self.spawn(self._use(group))

    async def _use(self, group: Group) -> None:
        world, name = self._world, ""
        while not name:
            try:
                name = await self._name_in(group, is_stale=True)
            except GroupFailed:
                return
            await asyncio.sleep(REST_SECONDS[0])
        if name in self._used:
            return
        self._used.add(name)
        while True:
            self.spawn(self._propose(group, self._tenants.by_name[name]))
            if world.chance(0.3):
                with contextlib.suppress(GroupFailed):
                    found = await self._name_in(group, is_stale=world.chance(0.5))
                    if found not in (name, ""):
                        world.violated(f"a handle of {name} on {self.name} has read {found}")
            await asyncio.sleep(world.between(*REST_SECONDS))

    async def _name_in(self, group: Group, *, is_stale: bool) -> str:
        try:
            answer: Any = await group.read(0, stale=is_stale, timeout=CALL_SECONDS[0])
        except GroupFailed:
            raise
        except GroupError:
            return ""
        return str(answer[0])

    async def _propose(self, group: Group, tenant: Tenant) -> None:
        serial, proposed_seconds = next(self._tenants.serials), self._world.now
        command = json.dumps([tenant.name, serial]).encode()
        try:
            await group.propose(command, timeout=self._world.between(*CALL_SECONDS))
        except NotExecuted:
            tenant.refused.add(serial)
        except OutcomeUnknown:
            pass
        else:
            tenant.acknowledged[serial] = proposed_seconds
            if proposed_seconds > tenant.deleted_seconds:
                self._world.violated(f"{tenant.name} has accepted a command after its deletion")
