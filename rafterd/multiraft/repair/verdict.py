"""Judges the digests of a group's replicas, which are identified by node."""

from collections.abc import Collection, Hashable, Mapping
from typing import Final, NamedTuple

OK: Final = "ok"
INCOMPLETE: Final = "incomplete"
REBUILDING: Final = "rebuilding"
ALARM: Final = "alarm"

VOTERS_MIN: Final = 3
"""No replica of a group with fewer voters is rebuilt."""


class Verdict(NamedTuple):
    """The result of a check. `node` has the replica to rebuild, or is 0."""

    state: str
    detail: str = ""
    node: int = 0


def partition(digests: Mapping[int, Hashable]) -> list[list[int]]:
    """Return the sets of nodes with equal digests, in ascending order."""
    sets: dict[Hashable, list[int]] = {}
    for node in sorted(digests):
        sets.setdefault(digests[node], []).append(node)
    return [*sets.values()]


def judge(
    sets: list[list[int]],
    damaged: Collection[int],
    *,
    members: Collection[int],
    voters: Collection[int],
    leader: int,
) -> Verdict:
    """Choose a repair for a confirmed `partition`, and for nodes whose log is `damaged`.

    One replica at a time is rebuilt, and only if a majority of the voters is equal and intact. The
    leader goes first, because new replicas copy its state.
    """
    answered = {node for nodes in sets for node in nodes}
    faults = []
    if len(sets) > 1:
        faults.append(f"the data differs between {' and '.join(map(_names, sets))}")
    if damaged:
        faults.append(f"the log is damaged on {_names(damaged)}")
    missing = {*members} - answered
    detail = "; ".join([*faults, f"no answer from {_names(missing)}"] if missing else faults)
    if not faults or leader not in answered:
        return Verdict(INCOMPLETE if missing else OK, detail)
    for nodes in sets:
        healthy = {*nodes} - {*damaged}
        if 2 * len(healthy & {*voters}) > len(voters) >= VOTERS_MIN:
            faulty = {*answered, *damaged} - healthy
            return Verdict(REBUILDING, detail, leader if leader in faulty else min(faulty))
    return Verdict(ALARM, detail)


def _names(nodes: Collection[int]) -> str:
    return f"node{'s' * (len(nodes) > 1)} {', '.join(map(str, sorted(nodes)))}"
