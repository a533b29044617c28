"""The faults of real networks, each under the load and the checks of the nemesis.

`python -m tests.networks.faults NAME DIRECTORY NAMESPACE...` runs one, under `hosts.UNSHARE`.
"""

import asyncio
import contextlib
import random
import subprocess
import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any

from rafter_kv.slot_table import initial_table
from tests.linear.history import Outcome
from tests.nemesis import judge
from tests.nemesis.clients import Address, Client, Connection, Recorder
from tests.nemesis.status import ask_groups
from tests.nemesis.workload import TEAM_CLIENTS, Team
from tests.networks.hosts import CLIENT_PORT, NAME_SERVERS, Host, Site, name_of
from tests.support.waiting import wait_for

TEAMS = 2
THINK_SECONDS = 0.1
OPERATIONS = 150
"""This many must succeed before, during and after each fault."""
WAIT_SECONDS = 120.0
LEAST_MEGABITS = 20
"""The least bandwidth that docs/guides/deployment.md asks for."""
BULK_SETS, BULK_VALUE_BYTES = 600, 10_000


class Run:
    """A running cluster, and what its clients have seen."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.hosts = site.hosts
        self.recorder = Recorder()

    async def leader_first(self) -> list[Host]:
        """Return the hosts, beginning with the leader of group 1."""

        async def ask() -> int | None:
            groups = await ask_groups(self.hosts[0].client_address)
            return next(each.leader for each in groups if each.group == 1) or None

        leader = await judge.within(WAIT_SECONDS, "group 1 has a leader", ask)
        assert isinstance(leader, int), leader
        return sorted(self.hosts, key=lambda host: host.node != leader)

    async def expect_service(self, hosts: Iterable[Host]) -> None:
        """Wait until all groups commit through these hosts, and the clients have gone on."""
        check = await judge.check_alive(_addresses(hosts), initial_table(self.site.groups))
        assert check.is_passed, check
        sys.stderr.write(f"{check.examined}\n")
        operations = self.recorder.history.operations
        first = len(operations)

        async def ask() -> bool | None:
            return (
                sum(each.outcome is Outcome.OK for each in operations[first:]) >= OPERATIONS or None
            )

        answer = await judge.within(WAIT_SECONDS, "the clients make progress", ask)
        assert answer is True, answer

    async def heal(self) -> None:
        for host in self.hosts:
            host.heal()
        await self.expect_service(self.hosts)


def _addresses(hosts: Iterable[Host]) -> dict[int, Address]:
    return {host.node: host.client_address for host in hosts}


async def silent_drops(run: Run) -> None:
    """The leader is cut off until its connections are given up."""
    leader, *others = await run.leader_first()
    lost = leader.log().count("connection lost")
    for other in others:
        leader.drop_from(other)
        other.drop_from(leader)
    await run.expect_service(others)
    await asyncio.to_thread(
        wait_for, lambda: leader.log().count("connection lost") > lost, "it gives up", WAIT_SECONDS
    )


async def one_way_drops(run: Run) -> None:
    """A leader hears nobody; then nobody hears a leader; then one follower does not."""
    leader, *others = await run.leader_first()
    leader.drop()
    await run.expect_service(others)
    await run.heal()
    leader, *others = await run.leader_first()
    for other in others:
        other.drop_from(leader)
    await run.expect_service(others)
    await run.heal()
    leader, deaf, between = await run.leader_first()
    deaf.drop_from(leader)
    await run.expect_service([between])


async def loss(run: Run) -> None:
    for host in run.hosts:
        host.drop("numgen random mod 10 0")
    for _ in range(3):
        await run.expect_service(run.hosts)


async def narrow_link(run: Run) -> None:
    """Bulk loads at the leader, through a follower, and beside a snapshot unseat no leader."""
    leader, follower, late = await run.leader_first()
    for host in run.hosts:
        host.narrow(LEAST_MEGABITS)
    before = await _data_terms(leader)
    await _load(leader)
    await _load(follower)
    late.kill()
    await _load(leader)
    late.start()
    await _load(leader)
    await run.expect_service(run.hosts)
    await asyncio.to_thread(
        wait_for, lambda: "snapshot installed" in late.log(), "it catches up", WAIT_SECONDS
    )
    assert await _data_terms(leader) == before


async def _data_terms(host: Host) -> list[int]:
    """The system group is left out: its leader may be the node that is restarted."""
    return [each.term for each in await ask_groups(host.client_address) if each.group]


async def _load(host: Host) -> None:
    value = random.Random(0).randbytes(BULK_VALUE_BYTES)
    with contextlib.closing(await Connection.open(host.client_address)) as connection:
        connection.send([(b"SET", b"bulk-%d" % (at % 300), value) for at in range(BULK_SETS)])
        replies = Counter([str(await connection.receive(WAIT_SECONDS)) for _ in range(BULK_SETS)])
    assert replies == {"b'OK'": BULK_SETS}, f"through node {host.node}: {replies}"


async def new_address(run: Run) -> None:
    """The leader's name gets another address while it runs, and then all names do."""
    leader, *_ = await run.leader_first()
    leader.readdress("192.0.2.100")
    await run.expect_service(run.hosts)
    for host in run.hosts:
        host.readdress(f"192.0.2.{200 + host.node}")
    await run.expect_service(run.hosts)


async def dead_name_server(run: Run) -> None:
    """All nodes restart while each look-up takes five seconds."""
    run.site.dead_name_servers.add(NAME_SERVERS[0])
    for host in run.hosts:
        host.kill()
    await asyncio.to_thread(_start, run.hosts)
    await run.expect_service(run.hosts)
    tool = [str(Path(sys.executable).with_name("rafter-cli")), "--timeout", "4", "--endpoints"]
    command = [*tool, f"{name_of(1)}:{CLIENT_PORT}", "node", "list"]
    await asyncio.to_thread(subprocess.run, command, check=True, timeout=WAIT_SECONDS)


FAULTS: dict[str, Callable[[Run], Awaitable[None]]] = {
    fault.__name__: fault
    for fault in (silent_drops, one_way_drops, loss, narrow_link, new_address, dead_name_server)
}


def _start(hosts: list[Host]) -> None:
    for host in hosts:
        host.start()
    for host in hosts:
        host.wait_ready(WAIT_SECONDS)
        wait_for(partial(host.has_all_commands), "it has its level", WAIT_SECONDS)


async def _under_load(
    run: Run, fault: Callable[[Run], Awaitable[None]]
) -> tuple[list[judge.Check], dict[str, Any], dict[int, dict[int, int]]]:
    """Return the checks of the running cluster, its last values, and its applied indexes."""
    addresses, is_over = _addresses(run.hosts), asyncio.Event()
    teams = [Team(number, random.Random(number)) for number in range(TEAMS)]
    async with asyncio.TaskGroup() as group:
        for number in range(TEAMS * TEAM_CLIENTS):
            team, generator = teams[number // TEAM_CLIENTS], random.Random(number)
            targets = [*addresses.values()]
            client = Client(number, team, targets, run.recorder, generator, THINK_SECONDS)
            group.create_task(client.run(is_over))
        await run.expect_service(run.hosts)
        await fault(run)
        await run.heal()
        is_over.set()
    objects = [each for team in teams for each in team.objects]
    read_back, final = await judge.read_back(addresses, objects, run.recorder)
    replicas, applied = await judge.check_replicas(addresses)
    return [read_back, replicas], final, applied


def main(name: str, directory: str, *outside: str) -> int:
    """Print the checks, and return 1 if one has failed."""
    fault = FAULTS[name]
    run = Run(Site(Path(directory), [*outside], groups=1 if fault is narrow_link else 3))
    _start(run.hosts)
    checks, final, applied = asyncio.run(_under_load(run, fault))
    codes = [host.terminate() for host in run.hosts]
    checks += [
        judge.Check("stop", "exit codes", [str(code) for code in codes if code]),
        judge.Check("replies", "their forms", run.recorder.strange),
        judge.check_logs(host.log_path for host in run.hosts),
        *judge.check_disks({host.node: host.data_directory for host in run.hosts}, applied),
        *judge.check_history(run.recorder.history, final),
    ]
    sys.stderr.writelines(f"{check}\n" for check in checks)
    return not all(check.is_passed for check in checks)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
