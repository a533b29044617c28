"""Where replicas should be: a plan of moves towards groups that are spread evenly over the nodes.

Pure functions: the leader of the system group acts on them, and `rafter-cli balance` shows what it
is going to do.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from rafter_kv.replica_placement.loads import even_leading_loads, even_replica_loads
from rafter_kv.replica_placement.spread import Load, Move, Spread, Steps


def planned_moves(
    members: Iterable[tuple[int, Sequence[int]]],
    zones: Mapping[int, str],
    replication: int,
    fixed: Collection[int] = (),
    loads: Mapping[int, Load] | None = None,
    leader_zones: Sequence[str] = (),
) -> Steps:
    """Yield the moves that balance the cluster, most important first.

    `members` are the nodes of each group now, preferred leader first. `zones` has each node that
    may have replicas, with its zone. Groups in `fixed` stay. The work grows with the groups times
    the logarithm of their number.

    First each group gets `replication` replicas on such nodes, as far as there are enough, and
    until then keeps those on other nodes; then its replicas are spread evenly over the zones, with
    one in the first of `leader_zones`; then nodes get equally many replicas, and those of that zone
    lead equally often. Among equally many, groups are exchanged if nodes differ much in their
    `loads`. Each move makes one of these better and none before it worse, so moves come to an end.

    After each move, its group survives the loss of any one zone if any choice of nodes would.
    """
    spread = Spread(zones, leader_zones)
    for group, nodes in members:
        spread.put(group, nodes)
        yield 1
    if not zones:
        return
    movable = [group for group in spread.members if group not in fixed]
    yield from _repair(spread, movable, replication)
    yield from _separate(spread, movable)
    yield from _even(spread, movable)
    if loads:
        yield from even_replica_loads(spread, movable, loads)
    yield from _even_leading(spread, movable)
    if loads:
        yield from even_leading_loads(spread, movable, loads)
        # Where numbers still differed by two, an exchange may have opened a way to even them.
        yield from _even_leading(spread, movable)


def next_move(
    members: Mapping[int, Sequence[int]],
    zones: Mapping[int, str],
    replication: int,
    fixed: Collection[int] = (),
) -> Move | None:
    """Return the first move, None if replicas and leaders are as even as they can be."""
    return next(all_moves(members, zones, replication, fixed), None)


def all_moves(
    members: Mapping[int, Sequence[int]],
    zones: Mapping[int, str],
    replication: int,
    fixed: Collection[int] = (),
    loads: Mapping[int, Load] | None = None,
    leader_zones: Sequence[str] = (),
) -> Iterator[Move]:
    """Yield the moves alone."""
    for item in planned_moves(members.items(), zones, replication, fixed, loads, leader_zones):
        if isinstance(item, Move):
            yield item


def _repair(spread: Spread, movable: Sequence[int], replication: int) -> Steps:
    """Bring each group to its replica count, using only eligible nodes."""
    wanted = min(replication, len(spread.zones))
    for group in movable:
        nodes = spread.members[group]
        # A group with fewer replicas would not bear the loss of as many nodes.
        elsewhere = [node for node in nodes if node not in spread.zones]
        staying = elsewhere[: replication - wanted]
        is_led = nodes[0] in spread.zones
        if is_led and elsewhere == staying and len(nodes) == wanted + len(staying):
            yield 1
            continue
        yield spread.move(group, _separated(spread, _repaired(spread, nodes, wanted)) + staying)
        yield len(spread.zones)


def _repaired(spread: Spread, nodes: Sequence[int], wanted: int) -> list[int]:
    """Return the required number of eligible nodes, preferring `nodes`."""
    kept = [node for node in nodes if node in spread.zones]
    while len(kept) > wanted:
        kept.remove(_surplus(spread, kept))
    while len(kept) < wanted:
        kept.append(_addition(spread, kept))
    return kept


def _surplus(spread: Spread, nodes: Sequence[int]) -> int:
    """Return the node to give up: in the fullest zone, the busiest, and not the leader."""

    def cost(node: int) -> tuple[tuple[int, bool], int, int]:
        rest = [other for other in nodes if other != node]
        return spread.crowding(rest), -spread.counts[node], -nodes.index(node)

    return min(nodes, key=cost)


def _addition(spread: Spread, nodes: Sequence[int]) -> int:
    """Return the node to add: in the emptiest zone, the idlest."""
    others = (node for node in spread.zones if node not in nodes)
    return min(
        others, key=lambda node: (spread.crowding([*nodes, node]), spread.counts[node], node)
    )


def _separate(spread: Spread, movable: Sequence[int]) -> Steps:
    """Spread the replicas of each group evenly over the zones."""
    # By number of replicas: the best that any group can reach.
    least: dict[int, tuple[int, bool]] = {}
    for group in movable:
        nodes = spread.members[group]
        if len(nodes) < len(spread.zones) and spread.crowding(nodes) != least.get(len(nodes)):
            moved = _separated(spread, nodes)
            least[len(nodes)] = spread.crowding(moved)
            if moved != [*nodes]:
                yield spread.move(group, moved)
            yield len(spread.zones)
        yield 1


def _separated(spread: Spread, nodes: Sequence[int]) -> list[int]:
    """Return evenly spread nodes, with as many of `nodes` as possible."""
    while True:
        source = _surplus(spread, nodes)
        target = _addition(spread, [node for node in nodes if node != source])
        moved = [target if node == source else node for node in nodes]
        if spread.crowding(moved) >= spread.crowding(nodes):
            return [*nodes]
        nodes = moved


def _even(spread: Spread, movable: Sequence[int]) -> Steps:
    """Move replicas from busy nodes to idle ones, until they differ by one at most."""
    counts = spread.counts
    idlest = sorted(spread.zones, key=lambda node: (counts[node], node))
    is_even = False
    while not is_even:
        is_even = True
        for group in movable:
            least = counts[idlest[0]]
            busy = [node for node in spread.members[group] if counts[node] - least > 1]
            if not busy:
                yield 1
                continue
            yield len(idlest)
            busy.sort(key=lambda node: -counts[node])
            moved = _evened(spread, group, busy, idlest)
            if moved is not None:
                is_even = False
                yield spread.move(group, moved)
                idlest.sort(key=lambda node: (counts[node], node))


def _evened(
    spread: Spread, group: int, busy: Sequence[int], idlest: Sequence[int]
) -> list[int] | None:
    for source in busy:
        for target in idlest:
            if spread.counts[source] - spread.counts[target] < 2:
                break
            moved = spread.replaced(group, source, target)
            if moved is not None:
                return moved
    return None


def _even_leading(spread: Spread, movable: Sequence[int]) -> Steps:
    """Change preferred leaders until all `leaders` lead about equally many groups."""
    leading = spread.leading
    is_even = False
    while not is_even:
        is_even = True
        for group in movable:
            yield 1
            nodes = spread.members[group]
            fit = [node for node in nodes if node in spread.leaders] or [nodes[0]]
            target = min(fit, key=leading.__getitem__)
            if nodes[0] not in fit or leading[nodes[0]] - leading[target] > 1:
                is_even = False
                yield spread.move(group, [target, *(node for node in nodes if node != target)])
