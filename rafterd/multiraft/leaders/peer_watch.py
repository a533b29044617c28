"""Detects silent shards of other nodes, for all groups at once: sleeping groups send no heartbeats.

Every shard sends a keepalive, an empty frame, to each shard that shares a group with it. Keepalives
leave as often as the heartbeats of an awake leader, and their number does not grow with the number
of groups. If nothing arrives from a shard for almost an election timeout, the groups that it shares
are told. Groups with a leader there then start an election as early as if they had been awake.

Time is counted in ticks, as in raft: after this process was stopped for a while, it does not
consider the other shards silent.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.placement import shard_of_group

OnSilence = Callable[[int, int, int], None]
"""Called with (node, shard, ticks) when a shard has been silent for that many ticks."""

OnReturn = Callable[[int, int], None]
"""Called with (node, shard) when a silent shard responds again."""


class KeepaliveExchanger(Protocol):
    """The part of the exchanger that `PeerWatch` uses."""

    def pulse(self, node: int, shard: int) -> None:
        """Send a keepalive to a shard."""

    def heard_seconds(self, node: int, shard: int) -> float:
        """Return when the last frame of a shard arrived, 0.0 while it is not connected."""

    def has_met(self, node: int) -> bool:
        """Return whether a node has ever connected."""


class _Peer:
    """A shard of another node: the time of its last frame, and the ticks since then."""

    __slots__ = ("heard_seconds", "silent_ticks")

    def __init__(self) -> None:
        self.heard_seconds = 0.0
        self.silent_ticks = 0


class PeerWatch:
    """Sends the keepalives of one shard, and watches the shards of other nodes. On its loop.

    `groups` are, by node, the groups of this shard that also have a replica on that node.
    """

    def __init__(
        self,
        *,
        groups: Mapping[int, Iterable[int]],
        exchanger: KeepaliveExchanger,
        shard_counts: ShardCounts,
        heartbeat_ticks: int,
        timeout_ticks: int,
        on_silence: OnSilence,
        on_return: OnReturn,
    ) -> None:
        self._groups = {node: set(common) for node, common in groups.items()}
        self._exchanger = exchanger
        self._shard_counts = shard_counts
        self._heartbeat_ticks = heartbeat_ticks
        self._timeout_ticks = timeout_ticks
        self._on_silence = on_silence
        self._on_return = on_return
        self._ticks = 0
        self.returns = 0
        """How often a silent shard has responded again, or a node for the first time."""
        # By node: its number of shards, and those of its shards that are watched.
        self._shards: dict[int, tuple[int, dict[int, _Peer]]] = {}

    def add_group(self, group: int, nodes: Iterable[int]) -> None:
        """Watch the shards of `nodes` for another group. `nodes` are its other members."""
        for node in nodes:
            self._groups.setdefault(node, set()).add(group)
            if node in self._shards:
                count, peers = self._shards[node]
                peers.setdefault(shard_of_group(group, count), _Peer())

    def tick(self) -> None:
        """Send keepalives and check for silent shards. Call it before the tick of the groups."""
        self._ticks += 1
        exchanger = self._exchanger
        for node in self._groups:
            if not exchanger.has_met(node):
                continue
            for shard, peer in self._peers(node).items():
                if not self._ticks % self._heartbeat_ticks:
                    exchanger.pulse(node, shard)
                self._check_shard(node, shard, peer)

    def is_silent(self, node: int, group: int) -> bool:
        """Return whether a node's shard for a group was not heard for an election timeout."""
        if node not in self._shards:
            is_absent = node in self._groups and not self._exchanger.has_met(node)
            return is_absent and self._ticks >= self._timeout_ticks
        count, peers = self._shards[node]
        peer = peers.get(shard_of_group(group, count))
        return peer is not None and peer.silent_ticks + 1 >= self._timeout_ticks

    def neighbours(self) -> list[tuple[int, int]]:
        """Return the watched shards, as (node, shard)."""
        return [(node, shard) for node in self._groups for shard in self._peers(node)]

    def _peers(self, node: int) -> dict[int, _Peer]:
        """Return the shards of a node that share groups with this shard."""
        count = self._shard_counts.shard_count(node)
        if count is None:
            return {}
        known = self._shards.get(node)
        if known is None or known[0] != count:
            shards = sorted({shard_of_group(group, count) for group in self._groups[node]})
            known = self._shards[node] = count, {shard: _Peer() for shard in shards}
            self.returns += 1
        return known[1]

    def _check_shard(self, node: int, shard: int, peer: _Peer) -> None:
        heard_seconds = self._exchanger.heard_seconds(node, shard)
        if heard_seconds > peer.heard_seconds:
            peer.heard_seconds = heard_seconds
            was_silent = peer.silent_ticks + 1 >= self._timeout_ticks
            peer.silent_ticks = 0
            if was_silent:
                self.returns += 1
                self._on_return(node, shard)
            return
        peer.silent_ticks += 1
        if (peer.silent_ticks + 1) % self._timeout_ticks == 0:
            # Repeat the call after each further timeout: a delayed message may have let a group
            # fall asleep in the meantime.
            self._on_silence(node, shard, peer.silent_ticks)
