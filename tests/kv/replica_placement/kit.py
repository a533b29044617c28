"""Zone layouts, and a brute-force check that a quorum survives the loss of a zone."""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping
from itertools import combinations


def survives(voters: Collection[int], zones: Mapping[int, str]) -> bool:
    """Lose each zone in turn. A node without a zone is lost alone."""
    return all(
        2 * sum((zones[node] or node) != (zones[lost] or lost) for node in voters) > len(voters)
        for lost in voters
    )


def can_survive(count: int, zones: Mapping[int, str]) -> bool:
    return any(survives(nodes, zones) for nodes in combinations(zones, count))


def zones_of(letters: str) -> dict[int, str]:
    return {node: letter.strip("-") for node, letter in enumerate(letters, 1)}


def random_zones(draw: random.Random) -> dict[int, str]:
    letters = draw.choice(["abc", "abc", "aaabc", "aabbc", "abcd", "ab", "abc-"])
    return zones_of("".join(draw.choices(letters, k=draw.randint(3, 9))))
