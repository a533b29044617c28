from rafter_kv.server.front_end.discovery.topology import (
    ClusterView,
    GroupView,
    NodeView,
    Topology,
    groups_in_doubt,
    own_groups,
    shard_identity,
)

VIEW = ClusterView(
    cluster_id=5,
    node=1,
    shard=1,
    nodes=(
        NodeView(1, "one", 7379, 17379, (7380, 7381)),
        NodeView(2, "two", 7379, 17379, (7380,), is_reachable=False),
    ),
    groups=(
        GroupView(1, 0, 4095, leader=1, term=3, replicas=(1, 2)),
        GroupView(2, 4096, 8191, leader=2, term=9, replicas=(1, 2)),
        GroupView(3, 8192, 16383, leader=0, term=4, replicas=(2, 1)),
    ),
)


def test_a_shard_represents_the_groups_it_leads_and_those_without_a_reachable_leader() -> None:
    assert own_groups(VIEW) == [1, 3]
    assert own_groups(VIEW._replace(shard=0)) == []
    assert own_groups(VIEW._replace(node=2, shard=0)) == [2]
    assert own_groups(VIEW._replace(node=9)) == []


def test_groups_with_an_unknown_or_unreachable_leader_are_in_doubt() -> None:
    assert groups_in_doubt(VIEW) == [2, 3]
    assert groups_in_doubt(VIEW._replace(groups=VIEW.groups[:1])) == []


def test_a_shard_that_represents_a_group_is_not_listed_as_a_replica() -> None:
    topology = Topology(VIEW)
    listed = [[(s.node, s.shard) for s in topology.listed(group)] for group in VIEW.groups]
    assert listed == [[(1, 1)], [(2, 0), (1, 0)], [(1, 1)]]
    assert {(s.node, s.shard) for s in topology.primaries} == {(1, 0)}


def test_identities_are_forty_digits_and_differ() -> None:
    places = {(c, n, s) for c in (1, 2) for n in (1, 2) for s in (0, 1)}
    identities = {shard_identity(*place) for place in places}
    assert len(identities) == len(places)
    assert {len(identity) for identity in identities} == {40}
