"""The rule for zones: voters are spread over them as evenly as the nodes allow.

An even spread makes the largest share of one zone as small as possible. So if any choice of nodes
keeps its quorum through the loss of each zone, an even one does. A node without a zone fails alone.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence


def failure_domain(node: int, zones: Mapping[int, str]) -> str | int:
    """Return the zone of a node, or the node itself if it has none."""
    return zones.get(node) or node


def shares(nodes: Iterable[int], zones: Mapping[int, str]) -> Counter[str | int]:
    """Count the nodes in each failure domain."""
    return Counter(failure_domain(node, zones) for node in nodes)


def survives_zone_loss(voters: Collection[int], zones: Mapping[int, str]) -> bool:
    """Return whether a majority of the voters is left without any one zone."""
    return 2 * max(shares(voters, zones).values(), default=0) < len(voters)


def choose_voters(candidates: Sequence[int], zones: Mapping[int, str], count: int) -> list[int]:
    """Return `count` evenly spread nodes, preferring the first candidates.

    Returns a smaller, odd number if only that survives the loss of a zone: of seven nodes in the
    zones `aaaaabc`, three.
    """
    seen: dict[str | int, int] = {}
    turns = {}
    for node in candidates:
        domain = failure_domain(node, zones)
        turns[node] = seen[domain] = seen.get(domain, 0) + 1
    ordered = sorted(candidates, key=turns.__getitem__)
    if count <= 3:
        return ordered[:count]
    choices = (ordered[:size] for size in (count, *reversed(range(3, count, 2))))
    return next((each for each in choices if survives_zone_loss(each, zones)), ordered[:count])


def zones_in(text: str) -> tuple[str, ...]:
    """Return the zones in a list with commas between them."""
    return tuple(filter(None, map(str.strip, text.split(","))))


def leader_rank(zone: str, leader_zones: Sequence[str]) -> int:
    """Return the position of a zone among the preferred ones; other zones come last."""
    return leader_zones.index(zone) if zone in leader_zones else len(leader_zones)


def leading_nodes(zones: Mapping[int, str], leader_zones: Sequence[str]) -> set[int]:
    """Return the nodes of the first of `leader_zones` that has any; otherwise all nodes."""
    best = min((leader_rank(zone, leader_zones) for zone in zones.values()), default=0)
    return {node for node, zone in zones.items() if leader_rank(zone, leader_zones) == best}
