"""Brings groups to their requested state: logs the initial members, and changes members.

Both are changes that the leader of a group makes, and any member may become that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from rafterd.library.api.members import MemberKeeper
from rafterd.library.api.session_machine import FOUND, SessionMachine
from rafterd.library.engine.replica import Replica


class Settler:
    """Takes the next step in each group that is not yet as ordered. On the loop of the node.

    `replicas` are those of the open groups. `submit(group, command)` sends a command to the leader
    of a group; its result ends when the outcome is known.
    """

    def __init__(
        self,
        replicas: Mapping[int, Replica],
        keeper: MemberKeeper,
        submit: Callable[[int, list[bytes]], asyncio.Future[Any]],
    ) -> None:
        self._replicas = replicas
        self._keeper = keeper
        self._submit = submit
        self._unsettled: set[int] = set()
        # By group: ends when the log has its initial members, or nobody knows whether it does.
        self._bootstrap: dict[int, asyncio.Future[Any]] = {}

    def add(self, group: int) -> None:
        """Look at a group from now on, until it is as ordered: it was opened, or has an order."""
        self._unsettled.add(group)

    def poll(self) -> None:
        """Take the next step in each group that needs one. Called some times a second."""
        for group in sorted(self._unsettled):
            replica = self._replicas.get(group)
            if replica is None or self._is_settled(replica):
                self._unsettled.discard(group)
                self._bootstrap.pop(group, None)

    def _is_settled(self, replica: Replica) -> bool:
        machine = replica.machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        if machine.initial_members:
            return self._keeper.look_at(replica, machine.wanted)
        bootstrap = self._bootstrap.get(replica.group)
        if replica.is_leader and (bootstrap is None or bootstrap.done()):
            # The other members compare this with what their programs say.
            command = [FOUND, machine.configured_members]
            self._bootstrap[replica.group] = self._submit(replica.group, command)
        return False
