"""Where replicas should be: a plan of moves towards groups that are spread evenly over the nodes.

Pure functions: the leader of the system group acts on them, and `rafter-cli balance` shows what it
is going to do.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from rafter_kv.replica_placement.loads import even_leading_loads, even_replica_loads
from rafter_kv.replica_placement.room import GAP, SHORT, Room
from rafter_kv.replica_placement.shard_leaders import even_shard_leading
from rafter_kv.replica_placement.spread import Load, Move, Spread, Steps


def planned_moves(
    members: Iterable[tuple[int, Sequence[int]]],
    zones: Mapping[int, str],
    replication: int,
    fixed: Collection[int] = (),
    loads: Mapping[int, Load] | None = None,
    leader_zones: Sequence[str] = (),
    room: Room | None = None,
    unplaced: set[int] | None = None,
    shards: Mapping[int, int] | None = None,
    *,
    keeps_replicas: bool = False,
) -> Steps:
    """Yield the moves that balance the cluster, most important first.

    `members` are the nodes of each group now, preferred leader first. `zones` has each node that
    may have replicas, with its zone. Groups in `fixed` stay. The work grows with the groups times
    the logarithm of their number.

    First each group gets `replication` replicas on such nodes, as far as there are enough, and
    until then keeps those on other nodes; then its replicas are spread evenly over the zones, with
    one in the first of `leader_zones`; then nodes that are short of memory give replicas away; then
    nodes get equally many replicas, and those of that zone lead equally often. Among equally many,
    groups are exchanged if nodes differ much in their `loads`. Each move makes one of these better
    and none before it worse, so moves come to an end.

    Last, leaders are spread over the `shards` of each node. A replica that moves prefers an empty
    shard, but none moves for that alone. With `keeps_replicas`, only leaders change.

    All moves together fit into `room`, in which they are recorded. A group whose missing replicas
    fit on no node of the right zones keeps its nodes, and is added to `unplaced`.

    A group that gets a missing replica then survives the loss of any one zone if any choice of
    nodes would, unless its other replicas have no room to separate. No later move undoes that.
    """
    spread = Spread(zones, leader_zones, room, shards)
    unplaced = set() if unplaced is None else unplaced
    for group, nodes in members:
        spread.put(group, nodes)
        yield 1
    if not zones:
        return
    movable = [group for group in spread.members if group not in fixed]
    placed = [] if keeps_replicas else movable
    yield from _repair(spread, placed, replication, unplaced)
    spread.room.requested = frozenset()  # nobody has asked for the other moves
    placed = [group for group in placed if group not in unplaced]
    yield from _separate(spread, placed)
    yield from _relieve(spread, placed)
    if max(spread.shards.values(), default=0) > 1:
        yield from _even(spread, placed, shard_gap=1)
        yield from _even(spread, placed, shard_gap=0)
    yield from _even(spread, placed)
    if loads:
        yield from even_replica_loads(spread, placed, loads)
    yield from _even_leading(spread, movable)
    if loads:
        yield from even_leading_loads(spread, movable, loads)
        # Where numbers still differed by two, an exchange may have opened a way to even them.
        yield from _even_leading(spread, movable)
    yield from even_shard_leading(spread, movable, loads or {})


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
    room: Room | None = None,
    shards: Mapping[int, int] | None = None,
) -> Iterator[Move]:
    """Yield the moves alone."""
    for item in planned_moves(
        members.items(), zones, replication, fixed, loads, leader_zones, room, shards=shards
    ):
        if isinstance(item, Move):
            yield item


def unplaced_groups(room: Room, zones: Mapping[int, str], replication: int) -> set[int]:
    """Return the groups of `room` that could not be repaired if only `zones` had replicas."""
    unplaced = set[int]()
    for _ in _try_repair(room, zones, replication, unplaced):
        pass
    return unplaced


def permit_requests(
    room: Room, zones: Mapping[int, str], replication: int, serving: Collection[int]
) -> Iterator[int]:
    """Set `room.requested`, if a drain, a removal or a higher `replication` can then complete.

    A request that would stop halfway must not fill nodes to the brim. `serving` are the nodes that
    are not to be emptied, including lost ones. Yields the work done.
    """
    room.requested = frozenset(
        group
        for group, nodes in room.members.items()
        if sum(node in serving for node in nodes) < replication
    )
    if room.requested:
        unplaced = set[int]()
        yield from _try_repair(room, zones, replication, unplaced)
        if unplaced & room.requested:
            room.requested = frozenset()


def _try_repair(
    room: Room, zones: Mapping[int, str], replication: int, unplaced: set[int]
) -> Iterator[int]:
    spread = Spread(zones, room=room.copy())
    for group, nodes in room.members.items():
        spread.put(group, nodes)
        yield 1
    for item in _repair(spread, [*room.members], replication, unplaced) if zones else ():
        if not isinstance(item, Move):
            yield item


def _repair(spread: Spread, movable: Sequence[int], replication: int, unplaced: set[int]) -> Steps:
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
        if (repaired := _repaired(spread, group, wanted)) is None:
            unplaced.add(group)
        else:
            yield spread.move(group, _separated(spread, group, repaired) + staying)
        yield len(spread.zones)


def _repaired(spread: Spread, group: int, wanted: int) -> list[int] | None:
    """Return the required number of eligible nodes, preferring the group's; None without room."""
    kept = [node for node in spread.members[group] if node in spread.zones]
    while len(kept) > wanted:
        kept.remove(_surplus(spread, kept))
    while len(kept) < wanted:
        if (node := _addition(spread, group, kept, is_repair=True)) is None:
            return None
        kept.append(node)
    return kept


def _surplus(spread: Spread, nodes: Sequence[int]) -> int:
    """Return the node to give up: in the fullest zone, the busiest, and not the leader."""

    def cost(node: int) -> tuple[tuple[int, bool], int, int]:
        rest = [other for other in nodes if other != node]
        return spread.crowding(rest), -spread.counts[node], -nodes.index(node)

    return min(nodes, key=cost)


def _addition(
    spread: Spread, group: int, nodes: Sequence[int], is_repair: bool = False
) -> int | None:
    """Return the node to add, or None if none in the emptiest zones has room.

    It is the idlest of those with ample memory, or else the least full.
    """
    room, crowding = spread.room, spread.crowding_beside(nodes)
    size_bytes = room.sizes.get(group, 0)
    others = {node: crowding(node) for node in spread.zones if node not in nodes}
    least = min(others.values())[0]

    def cost(node: int) -> tuple[tuple[int, bool], float, int, int, int]:
        fill = 0 if room.is_ample(node, size_bytes) else room.fill(node, size_bytes)
        return others[node], fill, spread.counts[node], spread.shard_excess(group, node), node

    fitting = (
        node for node in others if others[node][0] == least and room.fits(group, node, is_repair)
    )
    return min(fitting, key=cost, default=None)


def _separate(spread: Spread, movable: Sequence[int]) -> Steps:
    """Spread the replicas of each group evenly over the zones."""
    for group in movable:
        nodes = spread.members[group]
        if len(nodes) < len(spread.zones):
            is_crowded = spread.crowding(nodes) > spread.least_crowding(len(nodes))
            if is_crowded and (moved := _separated(spread, group, nodes)) != [*nodes]:
                yield spread.move(group, moved)
            yield is_crowded * len(spread.zones)
        yield 1


def _separated(spread: Spread, group: int, nodes: Sequence[int]) -> list[int]:
    """Return nodes that are spread as evenly as room allows, with most of `nodes`."""
    while spread.crowding(nodes) > spread.least_crowding(len(nodes)):
        source = _surplus(spread, nodes)
        target = _addition(spread, group, [node for node in nodes if node != source]) or source
        moved = [target if node == source else node for node in nodes]
        if spread.crowding(moved) >= spread.crowding(nodes):
            break
        nodes = moved
    return [*nodes]


def _relieve(spread: Spread, movable: Sequence[int]) -> Steps:
    """Move replicas from nodes that are short of memory to nodes that then are still emptier."""
    room = spread.room
    targets = [*filter(room.limit_bytes, spread.zones)]
    # Migrating slots count twice, which makes nodes seem fuller than they will be.
    if room.is_migrating or all(room.fill(node) < SHORT for node in targets):
        return
    for group in movable:
        size_bytes = room.sizes.get(group, 0)
        for source in sorted(spread.members[group], key=room.fill, reverse=True):
            yield 1
            if not size_bytes or room.fill(source) < SHORT:
                break
            yield len(targets)
            for fill, target in sorted((room.fill(node, size_bytes), node) for node in targets):
                if fill > room.fill(source) - GAP:
                    break
                moved = spread.replaced(group, source, target)
                if moved is not None and room.fits(group, target):
                    yield spread.move(group, moved)
                    break


def _even(spread: Spread, movable: Sequence[int], shard_gap: int | None = None) -> Steps:
    """Move replicas from busy nodes to idle ones, until they differ by one at most.

    With `shard_gap`, a replica must go to a shard whose `shard_excess` is that much lower.
    """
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
            moved = _evened(spread, group, busy, idlest, shard_gap)
            if moved is not None:
                is_even = False
                yield spread.move(group, moved)
                idlest.sort(key=lambda node: (counts[node], node))


def _evened(
    spread: Spread, group: int, busy: Sequence[int], idlest: Sequence[int], shard_gap: int | None
) -> list[int] | None:
    for source in busy:
        for target in idlest:
            if spread.counts[source] - spread.counts[target] < 2:
                break
            moved = spread.replaced(group, source, target)
            if moved is not None and spread.room.may_balance(group, source, target):
                if shard_gap is None:
                    return moved
                excess = spread.shard_excess(group, target)
                # Other nodes than the idlest might have to pass the replica on.
                return (
                    moved
                    if excess <= min(0, spread.shard_excess(group, source) - shard_gap)
                    else None
                )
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
