"""Simulates the life cycle of groups under load, while one node after another is absent.

An operator creates, exports, moves, recovers and deletes groups, and uses their numbers again. No
command or read may reach another group, no acknowledged command may be lost except by a recovery,
every operation must finish, and no replica may be left behind. This tests rafter itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from rafter_storage.errors import StorageError
from rafter_storage.snapshot_files import read_manifest
from rafterd.library.api.errors import GroupError
from rafterd.library.api.group import Group
from rafterd.library.api.offline import StoppedNode, exported_state, stopped_node
from rafterd.library.api.storage import open_storage
from rafterd.testing.determinism import determined_by
from rafterd.testing.disks import ProcessFiles
from rafterd.testing.hosts import DATA, SEGMENT_BYTES
from rafterd.testing.network import Network
from rafterd.testing.run import DELAY_SECONDS, outside_of_loops
from rafterd.testing.world import Violation, World
from tests.daemon.testing.tenants import ATTEMPT_SECONDS, Tenant, TenantHost, Tenants

NODES: Final = 4
REPLICAS: Final = 3
NUMBERS: Final = (1, 2)
STEP_SECONDS_MAX: Final = 60.0
PAUSE_SECONDS: Final = (0.05, 1.0)

Call = Callable[[TenantHost], Awaitable[Any]]


class _Backup(NamedTuple):
    log_index: int
    term: int
    serials: list[int]


def simulate_life_cycles(seed: int, steps: int = 12) -> Counter[str]:
    """Run one seed, and return how often each step was taken. Raises AssertionError."""
    world = World(seed)
    with determined_by(world), outside_of_loops():
        operator = _Operator(world)
        try:
            operator.run(steps)
        except Violation as error:
            text = "\n".join([f"seed {seed}: {error}", *operator.story, *operator.describe()])
        else:
            return operator.tally
        finally:
            for host in operator.hosts.values():
                host.kill()
    raise AssertionError(text)


class _Operator:
    """Takes one step at a time. Each advances the world until it is finished."""

    def __init__(self, world: World) -> None:
        self.story: list[str] = []
        self.tally: Counter[str] = Counter()
        self._world = world
        self._network = Network(world, DELAY_SECONDS)
        self._tenants = Tenants()
        self.hosts = {
            node: TenantHost(world, self._network, node, NODES, self._tenants)
            for node in range(1, NODES + 1)
        }
        self._living: dict[int, Tenant] = {}
        self._backup: _Backup | None = None
        self._absent = 0
        self._unaware: set[int] = set()
        """The groups that the absent node was removed from."""

    def run(self, steps: int) -> None:
        world = self._world
        self._start(*self.hosts)
        for _ in range(steps):
            if world.chance(0.4):
                self._bring_back()
            if not self._absent and world.chance(0.8):
                self._take_away(world.draw.choice([*self.hosts]))
            number = world.draw.choice(NUMBERS)
            if number in self._living:
                ways = [self._delete, self._move, self._export, self._recover]
                world.draw.choices(ways, (4, 3, 2, 2))[0](number, self._living[number])
            elif self._backup is not None and world.chance(0.6):
                self._import(number, self._backup)
            else:
                self._create(number)
            if number in self._living:
                self._do([self._any(self.hosts)], partial(_find, number=number))
            world.run_until(world.now + world.between(*PAUSE_SECONDS))
        self._bring_back()
        for number, tenant in self._living.items():
            self._verify(number, tenant)

    def describe(self) -> Iterator[str]:
        """Yield what each node knows."""
        for host in self.hosts.values():
            with contextlib.suppress(GroupError):
                if host.is_serving:
                    yield f"{host.name}: {host.program.stored_groups()} {host.program.status()}"

    def _tell(self, step: str, detail: object) -> None:
        self.tally[step] += 1
        self.story.append(f"  {self._world.now:7.3f}  {step}: {detail}")

    def _wait(self, what: str, is_over: Callable[[], bool]) -> None:
        self._world.wait(STEP_SECONDS_MAX, is_over)
        self._world.raise_violation()
        if not is_over():
            raise Violation(f"not within {STEP_SECONDS_MAX} s: {what}")

    def _any(self, nodes: set[int] | dict[int, TenantHost]) -> int:
        present: list[int] = sorted(node for node in nodes if node != self._absent)
        return self._world.draw.choice(present)

    def _begin(self, node: int, call: Call) -> asyncio.Task[Any]:
        """Have a node repeat a call until it succeeds."""
        host = self.hosts[node]

        async def repeat() -> Any:
            while True:
                try:
                    return await call(host)
                except (GroupError, ValueError) as error:
                    self.story.append(f"           {host.name}: {error!r}")
                await asyncio.sleep(PAUSE_SECONDS[1])

        assert host.loop is not None, "the program runs"
        return host.loop.enter(lambda: host.spawn(repeat()))

    def _do(self, nodes: list[int], call: Call) -> list[Any]:
        return self._finish([self._begin(node, call) for node in nodes])

    def _finish(self, tasks: list[asyncio.Task[Any]]) -> list[Any]:
        self._wait("the calls return", lambda: all(task.done() for task in tasks))
        return [task.result() for task in tasks]

    # Absence ----------------------------------------------------------------------------------

    def _start(self, *nodes: int) -> None:
        for node in nodes:
            self.hosts[node].power_up()
        self._wait("the nodes start", lambda: all(self.hosts[node].is_serving for node in nodes))

    def _links_of(self, node: int) -> list[tuple[str, str]]:
        own = self.hosts[node].address
        others = [host.address for host in self.hosts.values() if host.node != node]
        return [(own, other) for other in others] + [(other, own) for other in others]

    def _take_away(self, node: int) -> None:
        self._absent, way = node, self._world.draw.choice(("crash", "power loss", "partition"))
        self._tell(way, f"node {node}")
        if way == "partition":
            for link in self._links_of(node):
                self._network.cut(*link)
        elif way == "crash":
            self.hosts[node].kill()
        else:
            self.hosts[node].lose_power()

    def _bring_back(self, *, settles: bool = True) -> None:
        node, self._absent = self._absent, 0
        if node:
            for link in self._links_of(node):
                self._network.heal(*link)
            for number in sorted(self._unaware & self._living.keys())[:1]:
                self._tell("mistaken recovery", f"group {number} on node {node}")
                with contextlib.suppress(StorageError), self._stopped(node) as stopped:
                    stopped.recover([number], (), dry_run=False, force=False)
            self._unaware.clear()
            self._tell("return", f"node {node}")
            self._start(node)
        if settles:
            self._wait("the replicas are where they belong", self._is_settled)

    def _is_settled(self) -> bool:
        for node, host in self.hosts.items():
            stored = {each.group: each for each in host.program.stored_groups()}
            for number in NUMBERS:
                tenant, found = self._living.get(number), stored.get(number)
                if tenant is None or node not in tenant.members:
                    is_right = found is None or (tenant is not None and found.stage == "empty")
                else:
                    wanted = number, "member", True, tuple(sorted(tenant.members)), ()
                    status = Group(host.program, number).status()
                    is_right = found == wanted and status.role in ("leader", "follower")
                if not is_right:
                    return False
        return True

    @contextlib.contextmanager
    def _stopped(self, node: int) -> Iterator[StoppedNode]:
        host = self.hosts[node]
        host.kill()
        files: Any = ProcessFiles(host.disk.files)
        try:
            open_storage(host.config.host_config(), files).close()
            with stopped_node(DATA, files, SEGMENT_BYTES) as stopped:
                yield stopped
        finally:
            files.end()

    # Steps ------------------------------------------------------------------------------------

    def _new_tenant(self, step: str, number: int, members: set[int]) -> Tenant:
        name = f"tenant-{len(self._tenants.by_name) + 1}"
        self._tenants.by_name[name] = self._living[number] = tenant = Tenant(name, members)
        self._tell(step, f"group {number} for {name} on {sorted(members)}")
        return tenant

    def _open_all(self, number: int, tenant: Tenant) -> None:
        """Call `create_group` on all members. An absent one returns meanwhile."""

        async def create(host: TenantHost) -> None:
            try:
                host.use(await host.program.create_group(number, host.make, members=tenant.members))
            except ValueError:  # it is open, unless this is the deleted group, which has no quorum
                await (await _find(host, number)).read(0, timeout=PAUSE_SECONDS[1])

        late = tenant.members & {self._absent}
        tasks = [self._begin(node, create) for node in sorted(tenant.members - late)]
        if late:
            self._world.run_until(self._world.now + self._world.between(*PAUSE_SECONDS))
            self._bring_back(settles=False)
            tasks.append(self._begin(min(late), create))
        self._finish(tasks)
        if late:
            self._bring_back()

    def _create(self, number: int) -> None:
        members = {*self._world.draw.sample(sorted(self.hosts), REPLICAS)}
        tenant = self._new_tenant("creation", number, members)
        self._open_all(number, tenant)

        async def give_name(host: TenantHost) -> None:
            await (await _find(host, number)).propose(json.dumps([tenant.name, 0]).encode())

        self._do([self._any(members)], give_name)

    def _import(self, number: int, backup: _Backup) -> None:
        members = {*self._world.draw.sample(sorted(self.hosts), REPLICAS)}
        node = self._any(members)
        is_unused = not any(node in tenant.members for tenant in self._living.values())
        tenant = self._new_tenant("import", number, members)
        tenant.acknowledged = dict.fromkeys(backup.serials, 0.0)
        if is_unused and self._world.chance(0.5):
            self._tell("new disk", f"node {node}")
            self.hosts[node].lose_disk()
        state = [json.dumps([tenant.name, backup.serials]).encode()]
        with self._stopped(node) as stopped:
            nodes = tuple(sorted(members))
            stopped.begin_group(number, nodes, backup.log_index, backup.term, state)
        self._start(node)
        self._open_all(number, tenant)

    def _export(self, number: int, tenant: Tenant) -> None:
        node, kept = self._any(tenant.members), tenant.kept()
        path = Path(f"/disk/export-{len(self.story)}")
        self._tell("export", f"group {number} on node {node}")

        async def export(host: TenantHost) -> None:
            await (await _find(host, number)).export(path)

        self._do([node], export)
        files = self.hosts[node].disk.files
        name, serials = json.loads(b"".join(exported_state(files, path)))
        _compare(tenant, kept, name, serials)
        manifest = read_manifest(files, path)
        self._backup = _Backup(manifest.index, manifest.term, serials)

    def _delete(self, number: int, tenant: Tenant) -> None:
        self._verify(number, tenant)
        node = self._any(self.hosts)
        self._tell("deletion", f"group {number} on node {node}")
        self._do([node], lambda host: _find(host, number))
        self._do([node], lambda host: host.program.delete_group(number))
        self._living.pop(number).deleted_seconds = self._world.now
        self._unaware.discard(number)

    def _move(self, number: int, tenant: Tenant) -> None:
        (target,) = self.hosts.keys() - tenant.members
        if target == self._absent:
            self._bring_back()
        is_away = self._absent in tenant.members and self._world.chance(0.7)
        source = self._absent if is_away else self._world.draw.choice(sorted(tenant.members))
        node = self._any(self.hosts)
        self._tell("move", f"group {number} from node {source} to {target}, on node {node}")

        async def join(host: TenantHost) -> None:
            with contextlib.suppress(ValueError):  # it is open
                host.use(await host.program.join_group(number, host.make))

        async def move(host: TenantHost) -> None:
            await (await _find(host, number)).move(source, target)

        self._do([target], join)
        self._do([node], move)
        tenant.members = tenant.members - {source} | {target}
        if source == self._absent and self._world.chance(0.6):
            self._unaware.add(number)

    def _recover(self, number: int, tenant: Tenant) -> None:
        node, present = self._any(tenant.members), sorted(tenant.members - {self._absent})
        self._verify(number, tenant)
        self._tell("recovery", f"group {number} on node {node}")
        for each in present:
            self.hosts[each].kill()
        tenant.recovered_seconds = self._world.now
        self._unaware.discard(number)
        with self._stopped(node) as stopped:
            stopped.recover([number], (), dry_run=False, force=False)
        voters = {node}
        for each in sorted(present, key=node.__ne__):
            self._start(each)
            voters.add(each)
            for witness in (node, each):  # the latter may still show its former replica
                group = Group(self.hosts[witness].program, number)
                self._wait("it votes", partial(_has_voters, group, voters))

    def _verify(self, number: int, tenant: Tenant) -> None:
        async def read(host: TenantHost) -> object:
            return await (await _find(host, number)).read(1)

        kept = tenant.kept()
        for name, serials in self._do(sorted(tenant.members - {self._absent}), read):
            _compare(tenant, kept, name, serials)


async def _find(host: TenantHost, number: int) -> Group:
    group = await host.program.find_group(number, timeout=ATTEMPT_SECONDS)
    host.use(group)
    return group


def _has_voters(group: Group, voters: set[int]) -> bool:
    return {*group.status().voters} == voters


def _compare(tenant: Tenant, kept: set[int], name: str, serials: list[int]) -> None:
    found = {*serials}
    if name != tenant.name:
        raise Violation(f"the group of {tenant.name} has the state of {name!r}")
    if lost := kept - found:
        raise Violation(f"{name} has lost the acknowledged commands {sorted(lost)}")
    if len(found) < len(serials) or found & tenant.refused:
        raise Violation(f"{name} has executed a command twice, or one that was refused")
