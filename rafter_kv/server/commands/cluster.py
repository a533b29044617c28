"""CLUSTER: the nodes, slots and leaders as Redis Cluster clients want to see them.

A group's slots are listed under the shard that leads it, so a client goes straight to the process
that can answer: see `discovery.topology`. A shard has failed, as far as the answering one
can tell, when no link leads to its node.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import VARIES
from rafter_kv.data.commands.scan_walks import Slots, joined
from rafter_kv.resp.marked_values import Verbatim
from rafter_kv.results import NOT_AN_INTEGER, Result
from rafter_kv.server.commands.local_command import quoted, server_commands
from rafter_kv.server.commands.slot_walk import SlotWalk
from rafter_kv.server.front_end.discovery.topology import Topology, shard_identity
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafter_kv.slots import SLOT_COUNT, slot_of

if TYPE_CHECKING:
    from rafter_kv.server.front_end.discovery.topology import GroupView, ShardAddress
    from rafter_kv.server.front_end.front_end import ClientConnection

_TERM_BITS: Final = 20

local: Final = server_commands(
    group="cluster",
    complexity="O(N) where N is the total number of groups and nodes",
    traits=Trait.CLUSTER_MODE,
)

_PER_KEY: Final = "O(N) where N is the number of keys in the slot's group"
_LISTS_KEYS: Final = Trait.CLUSTER_MODE | Trait.USES_DATA
_LIKE_KEYS: Final = "Takes as long as `KEYS` for one group."


def _slot_ranges(groups: list[GroupView]) -> Slots:
    return joined((group.slot_first, group.slot_last) for group in groups)


def _config_epoch(connection: ClientConnection, groups: Iterable[GroupView]) -> int:
    """Return an epoch that grows with a migration, even to a group with a lower term."""
    base = connection.front_end.table.epoch << _TERM_BITS
    return max((base + group.term for group in groups), default=0)


def _slot_count(groups: Iterable[GroupView]) -> int:
    return sum(group.slot_last - group.slot_first + 1 for group in groups)


def _announced(connection: ClientConnection) -> Topology:
    """Return the topology for a reply by which clients route, and notify its stand-ins."""
    topology = Topology(connection.front_end.cluster_view())
    for group, shard in topology.stand_ins().items():
        connection.front_end.notify_stand_in(shard.node, shard.shard, group)
    return topology


@local(b"CLUSTER|SLOTS", 2, ("stale",), "3.0.0", "Returns the slots and their nodes.", tips=VARIES)
def _slots(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.note_topology()
    topology = _announced(connection)
    reply: list[Result] = []
    for group in topology.view.groups:
        entry: list[Result] = [group.slot_first, group.slot_last]
        entry += [
            [shard.host.encode(), shard.port, shard.identity, []]
            for number, shard in enumerate(topology.listed(group))
            if shard.is_reachable or not number  # clients may read at any replica they are told of
        ]
        if len(entry) > 2:
            reply.append(entry)
    return reply


@local(b"CLUSTER|NODES", 2, ("stale",), "3.0.0", "Returns the nodes and their slots.", tips=VARIES)
def _nodes(connection: ClientConnection, _command: list[bytes]) -> Result:
    topology = _announced(connection)
    text = b"".join(line + b"\n" for _, line in _lines(connection, topology))
    own_line = None if connection.answers_for_shard else _shared_port_line(topology)
    return Verbatim(text if own_line is None else text.replace(b" myself,", b" ") + own_line)


def _shared_port_line(topology: Topology) -> bytes | None:
    """Return a line that lists the shared port as a replica of the answering shard, if needed.

    Tools add up DBSIZE over the masters, and use their first connection for `myself`. The shared
    port counts all keys, so it must not pass for a master that has only some of them.
    """
    view = topology.view
    own = topology.shards.get((view.node, view.shard))
    if own is None or own in topology.primaries or len(topology.served[own]) == len(view.groups):
        return None
    port = next(node.port for node in view.nodes if node.node == view.node)
    identity = shard_identity(view.cluster_id, view.node, -1)
    address = f"{own.host}:{port}@{own.peer_port}".encode()
    return b"%b %b myself,slave %b 0 0 0 connected\n" % (identity, address, own.identity)


@local(b"CLUSTER|REPLICAS", 3, ("admin", "stale"), "5.0.0", "Returns the replicas of a node.",
       tips=VARIES)  # fmt: skip
@local(b"CLUSTER|SLAVES", 3, ("admin", "stale"), "3.0.0", "Deprecated alias of CLUSTER REPLICAS.",
       tips=VARIES)  # fmt: skip
def _replicas(connection: ClientConnection, command: list[bytes]) -> Result:
    topology = Topology(connection.front_end.cluster_view())
    identity = command[2].lower()
    known = {shard.identity: shard for shard in topology.served}
    if identity not in known:
        return f"-ERR Unknown node {quoted(command[2])}"
    followed = topology.primaries
    if known[identity] in followed:
        return "-ERR The specified node is not a master"
    return [
        line
        for shard, line in _lines(connection, topology)
        if followed.get(shard) == known[identity]
    ]


def _failure_flag(shard: ShardAddress, groups: list[GroupView]) -> bytes:
    """Return the flag for a shard's health. Clients ignore `fail?`, and leave a node at `fail`.

    An unreachable leader is only suspected, since it may still have its majority.
    """
    if shard.is_reachable:
        return b""
    return b",fail?" if any(group.leader == shard.node for group in groups) else b",fail"


def _lines(
    connection: ClientConnection, topology: Topology
) -> Iterator[tuple[ShardAddress, bytes]]:
    """Yield each shard with its line in CLUSTER NODES."""
    view = topology.view
    followed = topology.primaries
    for shard, groups in topology.served.items():
        myself = b"myself," if (shard.node, shard.shard) == (view.node, view.shard) else b""
        primary = followed.get(shard)
        role = b"master" if primary is None else b"slave"
        epoch = _config_epoch(connection, groups)
        fields = [
            shard.identity,
            f"{shard.host}:{shard.port}@{shard.peer_port}".encode(),
            myself + role + _failure_flag(shard, groups),
            b"-" if primary is None else primary.identity,
            b"0 0 %d %b" % (epoch, b"connected" if shard.is_reachable else b"disconnected"),
        ]
        for first_slot, last_slot in _slot_ranges(groups):
            is_single = first_slot == last_slot
            fields.append(b"%d" % first_slot if is_single else b"%d-%d" % (first_slot, last_slot))
        yield shard, b" ".join(fields)


@local(b"CLUSTER|SHARDS", 2, ("stale",), "7.0.0", "Returns the slots and their nodes.", tips=VARIES)
def _shards(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.note_topology()
    topology = _announced(connection)
    followed = topology.primaries
    members = {shard: [shard] for shard in topology.served if shard not in followed}
    for replica, primary in followed.items():
        members[primary].append(replica)
    reply: list[Result] = []
    for primary, shards in members.items():
        ranges = _slot_ranges(topology.served[primary])
        slots: list[Result] = [border for pair in ranges for border in pair]
        nodes: list[Result] = [
            {
                b"id": shard.identity,
                b"tls-port" if shard.has_tls else b"port": shard.port,
                b"ip": shard.host.encode(),
                b"endpoint": shard.host.encode(),
                b"role": b"master" if shard is primary else b"replica",
                b"replication-offset": 0,
                b"health": b"online" if shard.is_reachable else b"fail",
            }
            for shard in shards
        ]
        reply.append({b"slots": slots, b"nodes": nodes})
    return reply


@local(b"CLUSTER|INFO", 2, ("stale",), "3.0.0",
       "Returns information about the state of the cluster.", tips=VARIES)  # fmt: skip
def _info(connection: ClientConnection, _command: list[bytes]) -> Result:
    topology = Topology(connection.front_end.cluster_view())
    view = topology.view
    led = [group for group in view.groups if group.leader]
    assigned = _slot_count(view.groups)
    served = _slot_count(led)
    unreachable = {node.node for node in view.nodes if not node.is_reachable}
    in_doubt = _slot_count([group for group in led if group.leader in unreachable])
    mine = [group for group in led if group.leader == view.node]
    fields: tuple[tuple[str, object], ...] = (
        ("cluster_state", "ok" if served == SLOT_COUNT else "fail"),
        ("cluster_slots_assigned", assigned),
        ("cluster_slots_ok", served - in_doubt),
        ("cluster_slots_pfail", in_doubt),
        ("cluster_slots_fail", assigned - served),
        ("cluster_known_nodes", len(topology.shards)),
        ("cluster_size", sum(1 for groups in topology.served.values() if groups)),
        ("cluster_current_epoch", _config_epoch(connection, view.groups)),
        ("cluster_my_epoch", _config_epoch(connection, mine)),
        ("cluster_stats_messages_sent", view.frames_sent),
        ("cluster_stats_messages_received", view.frames_received),
        ("total_cluster_links_buffer_limit_exceeded", 0),
    )
    return Verbatim("".join(f"{name}:{value}\r\n" for name, value in fields).encode())


@local(b"CLUSTER|MYID", 2, ("stale",), "3.0.0", "Returns the ID of the shard.")
def _my_id(connection: ClientConnection, _command: list[bytes]) -> Result:
    view = connection.front_end.cluster_view()
    return shard_identity(view.cluster_id, view.node, view.shard)


@local(b"CLUSTER|MYSHARDID", 2, ("stale",), "7.2.0", "Returns the ID of the primary.")
def _my_shard_id(connection: ClientConnection, _command: list[bytes]) -> Result:
    """CLUSTER MYSHARDID: the primary's ID, which its replicas report too."""
    topology = Topology(connection.front_end.cluster_view())
    view = topology.view
    own = shard_identity(view.cluster_id, view.node, view.shard)
    followed = {replica.identity: shard.identity for replica, shard in topology.primaries.items()}
    return followed.get(own, own)


@local(b"CLUSTER|LINKS", 2, ("stale",), "7.0.0", "Returns an empty list.", tips=VARIES)
def _links(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return []


@local(b"CLUSTER|COUNT-FAILURE-REPORTS", 3, ("admin", "stale"), "3.0.0", "Always returns 0.",
       tips=VARIES)  # fmt: skip
def _failure_reports(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return 0


@local(b"CLUSTER|KEYSLOT", 3, ("stale",), "3.0.0", "Returns the hash slot for a key.")
def _key_slot(_connection: ClientConnection, command: list[bytes]) -> Result:
    return slot_of(command[2])


@local(b"CLUSTER|COUNTKEYSINSLOT", 3, ("stale",), "3.0.0", "Counts the keys in a slot.",
       complexity=_PER_KEY, differs=_LIKE_KEYS, traits=_LISTS_KEYS)  # fmt: skip
def count_keys(connection: ClientConnection, command: list[bytes]) -> Result:
    """CLUSTER COUNTKEYSINSLOT slot."""
    number = parse_integer(command[2])
    if number is None:
        return NOT_AN_INTEGER
    if not 0 <= number < SLOT_COUNT:
        return "-ERR Invalid slot"
    return _search(connection, number, None)


@local(b"CLUSTER|GETKEYSINSLOT", 4, ("stale",), "3.0.0", "Returns keys of a slot.", tips=VARIES,
       complexity=_PER_KEY, differs=_LIKE_KEYS, traits=_LISTS_KEYS)  # fmt: skip
def list_keys(connection: ClientConnection, command: list[bytes]) -> Result:
    """CLUSTER GETKEYSINSLOT slot count."""
    number, count = parse_integer(command[2]), parse_integer(command[3])
    if number is None or count is None:
        return NOT_AN_INTEGER
    if not 0 <= number < SLOT_COUNT or count < 0:
        return "-ERR Invalid slot or number of keys"
    return _search(connection, number, count)


def _search(connection: ClientConnection, number: int, count: int | None) -> Result:
    """Reply with `count` keys of a slot, or with None count them. Its group returns pages."""
    slot, position = connection.own_slot(), connection.current_position
    kept: list[Result] = []
    found = 0

    def take(keys: list[bytes]) -> bool:
        nonlocal found
        found += len(keys)
        if count is not None:
            kept.extend(keys)
        return count is None or found < count

    def end(error: str | None) -> None:
        deliver((slot,), (position,), (error or (found if count is None else kept[:count]),))

    SlotWalk(connection.groups, slot, position, ((number, number),), b"*", take, end).ask()
    return PENDING


_HELP: Final = (
    "COUNT-FAILURE-REPORTS <node-id>",
    "    Return 0: nodes report no failures to each other.",
    "COUNTKEYSINSLOT <slot>",
    "    Return the number of keys in <slot>.",
    "GETKEYSINSLOT <slot> <count>",
    "    Return key names stored by current node in a slot.",
    "INFO",
    "    Return information about the cluster.",
    "KEYSLOT <key>",
    "    Return the hash slot for <key>.",
    "LINKS",
    "    Return an empty list: /metrics and rafter-cli status tell of links.",
    "MYID",
    "    Return the node id.",
    "MYSHARDID",
    "    Return the node's shard id.",
    "NODES",
    "    Return cluster configuration seen by node. Output format:",
    "    <id> <ip:port> <flags> <master> <pings> <pongs> <epoch> <link> <slot> ...",
    "REPLICAS <node-id>",
    "    Return <node-id> replicas.",
    "SHARDS",
    "    Return information about slot range mappings and the nodes associated with them.",
    "SLOTS",
    "    Return information about slots range mappings. Each range is made of:",
    "    start, end, master and replicas IP addresses, ports and ids",
)


local.container(b"CLUSTER", "3.0.0", "Redis Cluster", _HELP)
