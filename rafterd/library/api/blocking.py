"""The blocking calls that a node in this process and one behind a socket have in common."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar, cast

from rafter_core import Membership
from rafterd.library.api.group import SnapshotInfo, check_command
from rafterd.library.api.integrity import Comparison
from rafterd.library.api.machine import Result
from rafterd.library.api.status import GroupStatus, StoredGroup

T = TypeVar("T")


class _Caller:
    def _call(self, returns: type[T], name: str, /, **arguments: object) -> T:
        """Call a method of the node or group, or read its property, and wait for the result."""
        raise NotImplementedError


class BlockingNode(_Caller):
    """The administrative calls of a `Node`."""

    def status(self) -> list[GroupStatus]:
        return self._call(list[GroupStatus], "status")

    def stored_groups(self) -> list[StoredGroup]:
        return self._call(list[StoredGroup], "stored_groups")

    def metrics(self) -> Mapping[str, float]:
        return self._call(dict[str, Any], "metrics")

    def delete_group(self, number: int, *, timeout: float = 60.0) -> None:
        self._call(object, "delete_group", number=number, timeout=timeout)

    def drop_replica(self, number: int, *, timeout: float = 60.0) -> None:
        self._call(object, "drop_replica", number=number, timeout=timeout)

    def replace_node(
        self, node: int, *, by: int | None = None, address: str = "", timeout: float = 60.0
    ) -> None:
        self._call(object, "replace_node", node=node, by=by, address=address, timeout=timeout)

    def reload_certificates(self) -> None:
        self._call(object, "reload_certificates")


class BlockingGroup(_Caller):
    """The calls of a `Group`."""

    @property
    def leader(self) -> int | None:
        leader = self._call(object, "leader")
        return leader if isinstance(leader, int) else None

    @property
    def members(self) -> Membership:
        return self._call(Membership, "members")

    def status(self) -> GroupStatus:
        return self._call(GroupStatus, "status")

    def propose(self, command: bytes, *, timeout: float = 5.0) -> Result:
        result = self._call(object, "propose", command=check_command(command), timeout=timeout)
        return cast("Result", result)

    def read(self, question: object, *, stale: bool = False, timeout: float = 5.0) -> Result:
        answer = self._call(object, "read", question=question, stale=stale, timeout=timeout)
        return cast("Result", answer)

    def catch_up(self, *, timeout: float = 5.0) -> None:
        self._call(object, "catch_up", timeout=timeout)

    def while_leading(self, task: Callable[[int, threading.Event], T]) -> T:
        """Call `task(term, lost)` in this thread whenever this node leads the group.

        The task should return soon after `lost` is set; it is called again when this node next
        leads. If it returns earlier, or raises, so does this call. See `Group.while_leading`.
        """
        while True:
            if results := self._lead_once(task):
                return results[0]

    def _lead_once(self, task: Callable[[int, threading.Event], T]) -> list[T]:
        """Return the task's result in a list, or an empty one to campaign again."""
        raise NotImplementedError

    def add(self, node: int, address: str, *, learner: bool = False, timeout: float = 60.0) -> None:
        self._call(object, "add", node=node, address=address, learner=learner, timeout=timeout)

    def remove(self, node: int, *, timeout: float = 60.0) -> None:
        self._call(object, "remove", node=node, timeout=timeout)

    def move(self, source: int, target: int, address: str = "", *, timeout: float = 60.0) -> None:
        self._call(object, "move", source=source, target=target, address=address, timeout=timeout)

    def transfer(self, to: int | None = None, *, timeout: float = 10.0) -> int:
        return self._call(int, "transfer", to=to, timeout=timeout)

    def snapshot(self, *, timeout: float = 60.0) -> SnapshotInfo:
        return self._call(SnapshotInfo, "snapshot", timeout=timeout)

    def export(self, path: Path, *, stale: bool = False, timeout: float = 60.0) -> SnapshotInfo:
        target = str(Path(path).absolute())
        return self._call(SnapshotInfo, "export", path=target, stale=stale, timeout=timeout)

    def check(self, *, timeout: float = 60.0) -> Comparison:
        return self._call(Comparison, "check", timeout=timeout)
