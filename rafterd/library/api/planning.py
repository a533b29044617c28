"""Proposes the commands that a `PlanningMachine` asks for, in the groups that this node leads."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from typing import Any

from rafterd.library.api.machine_thread import ThreadedMachine
from rafterd.library.api.session_machine import COMMAND, SessionMachine
from rafterd.library.catalog.gossip import Gossip
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.group_host import GroupHost
from rafterd.multiraft.routing.group_service import GroupService


class Planner:
    """Use it on the node's loop. A group has at most one planned command in flight.

    `running(group)` returns the nodes whose replica runs, and `submit(group, command)` proposes.
    """

    def __init__(
        self,
        host: GroupHost,
        gossip: Gossip,
        running: Callable[[int], Collection[int]],
        submit: Callable[[int, list[bytes]], asyncio.Future[Any]],
    ) -> None:
        self._host = host
        self._gossip = gossip
        self._running = running
        self._submit = submit
        self._changed: set[int] = set()
        self._busy: set[int] = set()
        self._plans: dict[int, tuple[Replica, float, bytes]] = {}

    def review(self, replica: Replica) -> None:
        """Tell the peers about a replica's program, and plan again after news about its group."""
        group, machine = replica.group, replica.machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        if machine.program is None or group not in self._gossip.open_groups:
            return
        if self._gossip.programs.get(group) != machine.program:
            self._gossip.programs[group] = machine.program
            self._gossip.announce([group])
        machine.on_commands = partial(self.mark, group)
        self.mark(group)

    def mark(self, group: int) -> None:
        """Have a group's machine asked again. A machine's thread may call it."""
        self._changed.add(group)

    def poll(self) -> None:
        """Ask the machines that have changed, and propose what is due. Call it every few ticks."""
        for group in sorted(self._changed - self._busy):
            self._changed.discard(group)
            self._plans.pop(group, None)
            replica = self._host.engine.replicas.get(group)
            if replica is not None and self._leads(replica):
                self._ask(replica)
        for group in [*self._plans]:
            self._propose_if_due(group)

    def holders(self, replica: Replica) -> list[int]:
        """Return the members that keep a group at the rules of the previous release."""
        machine: Any = replica.machine
        if not machine.is_observed:
            return []
        known = {node: each.program for node, each in self._gossip.reports(replica.group).items()}
        known[self._host.registry.local_node] = machine.program
        return sorted(
            node for node in replica.members if machine.machine.is_held_by(known.get(node))
        )

    def _leads(self, replica: Replica) -> bool:
        return (
            replica.is_leader
            and not (replica.is_condemned or replica.is_installing)
            and replica.group in self._gossip.programs
            and self._host.engine.replicas.get(replica.group) is replica
        )

    def _ask(self, replica: Replica) -> None:
        group, machine = replica.group, replica.machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        reports = self._gossip.reports(group)
        known = {node: reports[node].program for node in self._running(group) if node in reports}
        known[self._host.registry.local_node] = machine.program
        members = {*replica.members, *(node for node, role in machine.roles().items() if role)}
        programs = {node: known.get(node) for node in sorted(members)}
        if isinstance(machine, ThreadedMachine):
            self._busy.add(group)
            machine.plan_later(programs).add_done_callback(partial(self._planned, replica))
        elif plan := machine.plan(programs):
            self._plans[group] = replica, *plan

    def _planned(self, replica: Replica, answer: asyncio.Future[Any]) -> None:
        self._busy.discard(replica.group)
        if plan := answer.result():
            self._plans[replica.group] = replica, plan[0], plan[1]
            self._propose_if_due(replica.group)

    def _propose_if_due(self, group: int) -> None:
        replica, seconds, command = self._plans[group]
        service = replica.listener
        if not (self._leads(replica) and isinstance(service, GroupService)):
            del self._plans[group]
        elif service.now_ms() / 1000 >= seconds:
            del self._plans[group]
            self._busy.add(group)
            self.mark(group)
            proposal = self._submit(group, [COMMAND, command])
            proposal.add_done_callback(lambda _: self._busy.discard(group))
