"""Brings the groups that this node leads to their requested members."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from rafter_core.conf_change import ChangeKind
from rafterd.library.api.members import LEARNER, next_changes
from rafterd.library.api.session_machine import FOUND, SessionMachine
from rafterd.library.catalog.gossip import Gossip
from rafterd.multiraft.engine.member_changes import has_caught_up, propose_member_change
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.group_host import GroupHost
from rafterd.multiraft.placement import node_of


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

    def add(self, group: int) -> None:
        """Watch a group until it needs no change, or another node leads it."""
        self._unsettled.add(group)

    def poll(self) -> None:
        """Take the next step in each group that needs one. Call it several times a second."""
        groups, self._unsettled = sorted(self._unsettled), set()
        self._host.engine.for_each_in(groups, self._step)

    def _step(self, replica: Replica) -> None:
        group, machine = replica.group, replica.machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        if not replica.is_leader:
            return
        if machine.initial_members:
            self._change_members(replica, machine.roles())
            return
        self.add(group)
        if group not in self._logging_members:
            self._logging_members.add(group)
            outcome = self._submit(group, [FOUND, machine.configured_members])
            outcome.add_done_callback(lambda _: self._logging_members.discard(group))

    def _may_vote(self, replica: Replica, member: int) -> bool:
        machine, report = replica.machine, self._gossip.reports(replica.group).get(node_of(member))
        assert isinstance(machine, SessionMachine), "a node has no others"
        program = None if report is None else report.program
        return has_caught_up(replica, member) and machine.accepts(program)

    def _change_members(self, replica: Replica, roles: dict[int, str]) -> None:
        members, running = replica.node.membership, self._running(replica.group)
        unapproved = [*filter(self._gossip.has_other_disk, running)]
        for node, role in roles.items():
            if role == LEARNER and node not in replica.members:
                running.setdefault(node, node)  # it may be down
        for kind, member in next_changes(members, roles, running, unapproved):
            self.add(replica.group)
            if member == replica.node.node_id:
                self._host.leadership.hand_over_one(replica)
            elif kind is not ChangeKind.ADD_VOTER or self._may_vote(replica, member):
                if member not in members.nodes:
                    self._gossip.trust(node_of(member))
                propose_member_change(replica, kind, member)
                return
