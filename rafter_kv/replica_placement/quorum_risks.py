"""Finds groups that have no quorum, or would have none after an administrative command.

The `…_risk` methods return the reason to refuse a command, or "".
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from rafter_core.slices import Incremental
from rafter_kv.replica_placement.zones import shares

_LISTED_MAX: Final = 10


class Replicas(NamedTuple):
    """The nodes of a group, and those of them that are up with an undamaged replica."""

    group: int
    members: set[int]
    healthy: set[int]
    is_exact: bool = False
    """Whether the members of group 0 are its voters. If those are unknown, all nodes count."""

    @property
    def spare(self) -> int:
        """How many more replicas may fail; negative without a quorum."""
        return len(self.healthy) - len(self.members) // 2 - 1

    def lacks_quorum(self, without: int = 0) -> bool:
        """Return whether too few replicas are healthy, not counting the node `without`."""
        # Of an even number of nodes, one may have no vote in group 0.
        doubt = self.group == 0 and not self.is_exact
        return 2 * len(self.healthy - {without}) + doubt <= len(self.members)


class Redundancy(NamedTuple):
    """Group 0, the data groups, and the nodes that are up and may receive replicas."""

    system: Replicas
    groups: list[Replicas]
    serving: set[int]
    voters: list[Replicas]
    """All groups again, without the replicas that have no vote yet."""

    def replace_risk(self, node: int) -> str:
        """Check that no group needs the data of a node for its quorum."""
        # The map refuses to give up an only replica, forced or not.
        groups = (*self.groups, *self.voters)
        if not self.voters[0].is_exact:
            groups = (self.system, *groups)
        shared = [each for each in groups if {node} < each.members]
        return _reason(f"without node {node}", (each for each in shared if each.lacks_quorum(node)))

    def leave_risk(self, node: int, *, is_removed: bool) -> str:
        """Check that groups keep a quorum when a healthy replica leaves a node."""
        system = self.system
        found = [
            each
            for each in self.groups
            if node in each.healthy
            and self.serving <= each.members < system.members
            and each.lacks_quorum(node)
        ]
        if self.voters[0].is_exact and system.healthy <= self.voters[0].members:
            system = self.voters[0]  # no learner can take the vote
        is_counted = is_removed and node in system.healthy and len(system.members) > 1
        if is_counted and 2 * (len(system.healthy) - 1) <= len(system.members) - 1:
            found.append(system)
        return _reason(f"without node {node}", found)

    def replication_risk(self, count: int) -> str:
        """Check that groups keep a quorum with fewer replicas, whichever of them stay."""
        found = [
            each
            for each in self.groups
            if count < len(each.members) and 2 * len(each.members - each.healthy) >= count
        ]
        return _reason(f"with a replication of {count}", found)


def fatal_failures(
    groups: Iterable[Replicas], zones: Mapping[int, str]
) -> Incremental[tuple[list[int], list[str]]]:
    """Return the nodes and the zones whose loss would leave one of these groups without a quorum.

    The members of each group are its voters. It works incrementally: see `rafter_core.slices`.
    """
    nodes, domains = set[int](), set[str | int]()
    for each in groups:
        counted, spare = each.healthy or each.members, each.spare
        if spare < 1:
            nodes |= counted
        domains.update(zone for zone, share in shares(counted, zones).items() if share > spare)
        yield 4 * len(each.members)
    return sorted(nodes), sorted(zone for zone in domains if isinstance(zone, str))


def listed(numbers: Collection[int]) -> str:
    """Return the lowest of some ids, for a message."""
    rest = len(numbers) - _LISTED_MAX
    text = ", ".join(map(str, sorted(numbers)[:_LISTED_MAX]))
    return f"{text} and {rest} more" if rest > 0 else text


def _reason(change: str, found: Iterable[Replicas]) -> str:
    groups = list(found)
    if not groups:
        return ""
    failed = {node for each in groups for node in each.members - each.healthy}
    cause = f" (down or damaged: node {listed(failed)})" if failed else ""
    return f"{change}, group {listed({each.group for each in groups})} may have no quorum{cause}"
