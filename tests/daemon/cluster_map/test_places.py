"""Where a shard looks for the replicas of groups."""

from __future__ import annotations

from pathlib import Path

from rafterd.cluster_map.layout import LayoutRecord, Placement
from rafterd.cluster_map.places import Places
from rafterd.multiraft.placement import replica_id
from tests.daemon.shard_kit import make_config

NEW = replica_id(4, 7)


def test_groups_keep_their_initial_placement_until_the_map_moves_them(tmp_path: Path) -> None:
    places = Places(make_config(tmp_path, nodes=3, groups=4, cluster__replication=2))
    assert (places.members(1), places.holders(1), places.own_replica(1)) == ((2, 3), (2, 3), 0)
    assert (places.preferred_leader(3), places.own_replica(3)) == (1, 1)
    moving = Placement(3, 7, [2, NEW], [1], is_settled=False)
    assert places.take(LayoutRecord(placements=[moving]), 7) == [3]
    assert places.take(LayoutRecord(placements=[moving]), 7) == []
    assert places.unsettled == [moving]
    assert (places.members(3), places.holders(3)) == ((2, 4), (1, 2, 4))
    assert places.own_replica(3) == 1, "it runs until the group has let it go"
    assert (places.replica_on(3, 4), places.replica_on(3, 3)) == (NEW, 0)
    places.take(LayoutRecord(placements=[Placement(3, 7, [2, NEW])]), 8)
    assert (places.own_replica(3), places.unsettled) == (0, [])
    assert places.preferred_leader(3) == 2


def test_no_leader_is_preferred_where_leaders_do_not_spread(tmp_path: Path) -> None:
    assert Places(make_config(tmp_path, raft__first_leader="none")).preferred_leader(1) == 0
