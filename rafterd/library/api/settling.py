"""Brings the groups that this node leads to their requested members.

The requested roles are in the group's state, and each node reports which replica it runs. So any
leader continues a change.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any

from rafter_core import Membership
from rafterd.library.api.session_machine import FOUND, SessionMachine
from rafterd.library.catalog.gossip import Gossip
from rafterd.multiraft.engine.member_changes import take_step, view_of
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.group_host import GroupHost
from rafterd.multiraft.placement import node_of, replica_on
from rafterd.multiraft.reconciler import LEARNER, NOTHING, VOTER, WAIT, has_role, next_step


class Settler:
    """Use it on the node's loop.

    `running(group)` returns the replica on each node, and `submit(group, command)` proposes.
    """

    def __init__(
        self,
        host: GroupHost,
        gossip: Gossip,
        running: Callable[[int], dict[int, int]],
        submit: Callable[[int, list[bytes]], asyncio.Future[Any]],
    ) -> None:
        self._host = host
        self._gossip = gossip
        self._running = running
        self._submit = submit
        self._unsettled: set[int] = set()
        self._logging_members: set[int] = set()
        self._demoted: dict[int, int] = {}

    def add(self, group: int) -> None:
        """Watch a group until it needs no change, or another node leads it."""
        self._unsettled.add(group)

    @contextlib.contextmanager
    def demoting(self, group: int, member: int) -> Iterator[None]:
        """Make a voter a learner meanwhile. It is not stored, so any later leader undoes it."""
        self._demoted[group] = member
        self.add(group)
        try:
            yield
        finally:
            del self._demoted[group]
            self.add(group)

    def poll(self) -> None:
        """Take the next step in each group that needs one. Call it several times a second."""
        groups, self._unsettled = sorted(self._unsettled), set()
        self.advance(groups)

    def advance(self, groups: Iterable[int]) -> None:
        """Take the next step in some groups now."""
        self._host.engine.for_each_in(groups, self._step)

    def _step(self, replica: Replica) -> None:
        group, machine = replica.group, replica.machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        if not replica.is_leader:
            return
        if machine.initial_members:
            self._change_members(replica, machine)
            return
        self.add(group)
        if group not in self._logging_members:
            self._logging_members.add(group)
            outcome = self._submit(group, [FOUND, machine.configured_members])
            outcome.add_done_callback(lambda _: self._logging_members.discard(group))

    def _may_vote(self, machine: SessionMachine, member: int) -> bool:
        report = self._gossip.reports(machine.group).get(node_of(member))
        return machine.accepts(None if report is None else report.program)

    def _change_members(self, replica: Replica, machine: SessionMachine) -> None:
        """Change the first node that can change now: one that is down delays no other."""
        group, roles, running = replica.group, machine.roles(), self._running(replica.group)
        view = view_of(replica)
        if view is None:
            self.add(group)
            return
        demoted = self._demoted.get(group, 0)
        if demoted in view.members.nodes and roles.get(node_of(demoted)) == VOTER:
            roles = {**roles, node_of(demoted): LEARNER}
        unapproved = [*filter(self._gossip.has_other_disk, running)]
        for node, role in roles.items():
            if role == LEARNER and node not in replica.members:
                running.setdefault(node, node)  # it may be down
        for member, role in unmet_roles(view.members, roles, running, unapproved):
            self.add(group)
            if role == VOTER and member in view.ready and not self._may_vote(machine, member):
                continue
            step = next_step(view, {member: role}) or WAIT
            if step.successors:
                self._host.leadership.hand_over_one(replica)  # which knows who is willing to lead
            elif step.changes:
                if member not in view.members.nodes:
                    self._gossip.trust(node_of(member))
                take_step(replica, step)
                return


def unmet_roles(
    members: Membership,
    roles: Mapping[int, str],
    running: Mapping[int, int],
    unapproved: Collection[int],
) -> Iterator[tuple[int, str]]:
    """Yield a Raft ID and its wanted role for each node that needs a change.

    `running` has the replica on each node that can be reached. The replicas on `unapproved` nodes
    do not displace a member. The last voter stays.
    """
    for node, role in roles.items():
        present = replica_on(members.nodes, node)
        member = present or running.get(node, 0)
        is_displaced = running.get(node, member) != member and node not in unapproved
        wanted = NOTHING if is_displaced else role
        if member and members.voters != (member,) and not has_role(members, member, wanted):
            yield member, wanted
