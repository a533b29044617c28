"""The administrator of a simulated cluster, who replaces a lost disk and changes the members."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from rafterd.library.api.errors import GroupError
from rafterd.library.api.group import Group
from rafterd.library.api.node import Node
from rafterd.testing.hosts import PORT, Host
from rafterd.testing.world import World

ATTEMPT_SECONDS: Final = 1.0


class Administrator:
    """Repeats its calls on random nodes until the group has the wanted members."""

    def __init__(self, world: World, hosts: Sequence[Host], spare: Host) -> None:
        self.spare = spare
        """A node that the others are not configured with."""
        self.is_spare_wanted = False
        self.wiped: Host | None = None
        self._world = world
        self._hosts = hosts
        world.after(ATTEMPT_SECONDS, self._repeat)

    def is_finished(self) -> bool:
        """Return whether every node that should vote does."""
        hosts = [*self._hosts, self.spare] if self.is_spare_wanted else self._hosts
        return all(host.voters() == tuple(each.node for each in hosts) for host in hosts)

    def _repeat(self) -> None:
        self._world.after(ATTEMPT_SECONDS, self._repeat)
        self.act()

    def act(self) -> None:
        """Make one attempt at each unfinished change."""
        if self.is_finished():
            return
        if wiped := self.wiped:
            self._call(lambda node, _: node.replace_node(wiped.node, timeout=ATTEMPT_SECONDS))
        if self.spare.loop is not None:
            self._call(self._change_spare)

    async def _change_spare(self, _node: Node, group: Group) -> None:
        spare = self.spare
        if self.is_spare_wanted:
            await group.add(spare.node, f"{spare.address}:{PORT}", timeout=ATTEMPT_SECONDS)
            await group.transfer(spare.node, timeout=ATTEMPT_SECONDS)
        else:
            await group.remove(spare.node, timeout=ATTEMPT_SECONDS)

    def _call(self, call: Callable[[Node, Group], Awaitable[None]]) -> None:
        running = [(h.loop, h.program, h.group) for h in self._hosts if h.loop and h.group]
        if not running:
            return
        loop, node, group = self._world.draw.choice(running)

        async def attempt() -> None:
            with contextlib.suppress(GroupError):
                await call(node, group)

        loop.enter(lambda: loop.create_task(attempt()))
