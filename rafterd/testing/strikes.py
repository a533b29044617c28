"""The faults that strike the hosts of a simulation, one after the other; they overlap."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from rafterd.library.api.errors import GroupError
from rafterd.library.api.group import Group
from rafterd.testing.administrator import Administrator
from rafterd.testing.hosts import Host
from rafterd.testing.network import Network
from rafterd.testing.report import Fault
from rafterd.testing.world import World

INTERVAL_SECONDS: Final = (0.1, 0.8)
LENGTH_SECONDS: Final = (0.1, 1.5)
WALL_SECONDS_MAX: Final = 7200.0
ALL_HOSTS_CHANCE: Final = 0.25
"""How often all hosts lose power, and not one."""

End = Callable[[], None]


class Strikes:
    """Starts and ends the faults of one run. All kinds are equally frequent."""

    def __init__(
        self,
        world: World,
        network: Network,
        hosts: Sequence[Host],
        administrator: Administrator,
        kinds: Sequence[Fault],
        story: Callable[[str], None],
    ) -> None:
        self.tally: Counter[Fault] = Counter()
        self._world = world
        self._network = network
        self._hosts = hosts
        self._administrator = administrator
        self._kinds = [kind for kind in kinds if kind is not Fault.DISK_LOSS or len(hosts) >= 3]
        self._tell = story
        self._next: list[Fault] = []
        self._ends: dict[int, End] = {}
        self._begun = 0
        self._is_over = False
        self._ways: dict[Fault, Callable[[Host], End]] = {
            Fault.CRASH: self._crash,
            Fault.POWER_LOSS: self._lose_power,
            Fault.PARTITION: self._cut,
            Fault.PAUSE: self._pause,
            Fault.SNAPSHOT: self._restart,
            Fault.CLOCK_JUMP: self._jump,
            Fault.DISK_LOSS: self._lose_disk,
            Fault.MEMBERSHIP: self._change_members,
        }

    def start(self) -> None:
        """Schedule the first fault."""
        if self._kinds:
            self._world.after(self._world.between(*INTERVAL_SECONDS), self._strike)

    def end(self) -> None:
        """End all faults, and begin no more."""
        self._is_over = True
        for end in list(self._ends.values()):
            end()
        self._ends.clear()
        for host in self._hosts:
            host.start()

    def _strike(self) -> None:
        if self._is_over:
            return
        world = self._world
        if not self._next:
            self._next = world.draw.sample(self._kinds, len(self._kinds))
        kind = self._next.pop()
        host = world.draw.choice(self._hosts)
        self.tally[kind] += 1
        self._begun += 1
        self._ends[self._begun] = self._ways[kind](host)
        world.after(world.between(*LENGTH_SECONDS), self._end, self._begun)
        world.after(world.between(*INTERVAL_SECONDS), self._strike)

    def _end(self, number: int) -> None:
        self._ends.pop(number, _nothing)()

    # Each begins one kind of fault, and returns what ends it --------------------------------------

    def _crash(self, host: Host) -> End:
        self._tell(f"{host.name} crashes")
        host.kill()
        return lambda: self._start(host)

    def _start(self, host: Host) -> None:
        if host.loop is None:
            self._tell(f"{host.name} restarts")
            host.start()

    def _lose_power(self, host: Host) -> End:
        is_all = self._world.chance(ALL_HOSTS_CHANCE)
        hosts = self._hosts if is_all else [host]
        self._tell(f"{'all nodes lose' if is_all else f'{host.name} loses'} power")
        for each in hosts:
            each.lose_power()

        def end() -> None:
            self._tell(f"{'all nodes have' if is_all else f'{host.name} has'} power again")
            for each in hosts:
                each.power_up()

        return end

    def _lose_disk(self, chosen: Host) -> End:
        # Always the same node: a group need not survive the loss of two disks.
        host = self._administrator.wiped = self._administrator.wiped or chosen
        self._tell(f"{host.name} loses its disk")
        host.lose_disk()
        return host.power_up

    def _change_members(self, host: Host) -> End:
        administrator, restart = self._administrator, self._crash(host)
        administrator.is_spare_wanted = is_added = not administrator.is_spare_wanted
        self._tell(f"{administrator.spare.name} is being {'added' if is_added else 'removed'}")
        administrator.spare.start()
        administrator.act()
        return restart

    def _cut(self, host: Host) -> End:
        others = [other.address for other in self._hosts if other is not host]
        ways = self._world.draw.choice(("both", "in", "out"))
        pairs = [(host.address, other) for other in others if ways != "in"]
        pairs += [(other, host.address) for other in others if ways != "out"]
        told = {
            "both": "is partitioned from the others",
            "in": "receives nothing from the others",
            "out": "cannot send to the others",
        }
        self._tell(f"{host.name} {told[ways]}")
        for pair in pairs:
            self._network.cut(*pair)

        def heal() -> None:
            self._tell(f"{host.name} is reconnected")
            for pair in pairs:
                self._network.heal(*pair)

        return heal

    def _pause(self, host: Host) -> End:
        loop = host.loop
        if loop is None:
            return _nothing
        self._tell(f"{host.name} is paused")
        loop.pause(LENGTH_SECONDS[1])

        def go_on() -> None:
            if host.loop is loop:
                self._tell(f"{host.name} resumes")
                loop.resume()

        return go_on

    def _restart(self, host: Host) -> End:
        loop, group = host.loop, host.group
        if loop is None or group is None:
            return _nothing
        task = _saved(group)
        loop.enter(lambda: loop.create_task(task))

        def crash_and_start() -> None:
            if host.loop is loop:
                self._tell(f"{host.name} crashes and restarts immediately")
                host.kill()
                host.start()

        return crash_and_start

    def _jump(self, host: Host) -> End:
        seconds = self._world.draw.uniform(-WALL_SECONDS_MAX, WALL_SECONDS_MAX)
        self._tell(f"the wall clock of {host.name} jumps by {seconds:+.0f} s")
        host.clock.jump(seconds)
        return _nothing


def _saved(group: Group) -> Coroutine[Any, Any, None]:
    async def save() -> None:
        with contextlib.suppress(GroupError):  # another fault may be quicker
            await group.snapshot(timeout=LENGTH_SECONDS[1])

    return save()


def _nothing() -> None:
    """Do nothing."""
