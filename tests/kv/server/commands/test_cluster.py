import redis

from rafter_kv.results import Result
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.discovery.topology import (
    ClusterView,
    GroupView,
    NodeView,
    shard_identity,
)
from tests.kv.fake_front_end import FakeFrontEnd, serving

VIEW = ClusterView(
    cluster_id=5,
    node=1,
    shard=1,
    nodes=(
        NodeView(1, "one", 7379, 17379, (7380, 7381)),
        NodeView(2, "two", 7379, 17379, (7380,)),
        NodeView(3, "three", 7379, 17379, (7379,)),
    ),
    groups=(
        GroupView(1, 0, 4095, leader=1, term=3, replicas=(1, 2)),
        GroupView(2, 4096, 8191, leader=2, term=9, replicas=(1, 2)),
        GroupView(3, 8192, 12287, leader=1, term=4, replicas=(1, 2)),
        GroupView(4, 12288, 16383, leader=0, term=2, replicas=(2, 1)),
    ),
)


class FrontEnd(FakeFrontEnd):
    view = VIEW

    def cluster_view(self) -> ClusterView:
        return self.view


def ask(*arguments: bytes, view: ClusterView = VIEW, is_shared: bool = False) -> Result:
    front_end = FrontEnd()
    front_end.view = view
    handler = COMMANDS[b"CLUSTER"].handler
    assert handler is not None
    return handler(RespConnection(front_end, not is_shared), [b"CLUSTER", *arguments])


def address(node: int, shard: int) -> list[Result]:
    host = VIEW.nodes[node - 1].host.encode()
    return [host, VIEW.nodes[node - 1].shard_ports[shard], shard_identity(5, node, shard), []]


def test_slots_name_the_shard_that_leads_and_as_replicas_those_that_lead_nothing() -> None:
    # redis-py takes a node that is named in both roles for a replica, and asks it no more.
    assert ask(b"SLOTS") == [
        [0, 4095, address(1, 1)],
        [4096, 8191, address(2, 0), address(1, 0)],
        [8192, 12287, address(1, 1)],
        [12288, 16383, address(2, 0), address(1, 0)],  # no leader: the first replica
    ]


def test_nodes_are_shards_with_the_slots_they_stand_for() -> None:
    text = ask(b"NODES")
    assert isinstance(text, bytes)
    lines = [line.split() for line in text.decode().splitlines()]
    identities = [shard_identity(5, *place).decode() for place in ((1, 0), (1, 1), (2, 0), (3, 0))]
    assert [line[0] for line in lines] == identities
    assert [line[1] for line in lines] == [
        "one:7380@17379",
        "one:7381@17380",
        "two:7380@17379",
        "three:7379@17379",
    ]
    assert [line[2] for line in lines] == ["slave", "myself,master", "master", "master"]
    assert [line[3] for line in lines] == [identities[2], "-", "-", "-"]
    assert [line[6] for line in lines] == ["0", "4", "9", "0"]
    assert [line[8:] for line in lines] == [
        [],
        ["0-4095", "8192-12287"],
        ["4096-8191", "12288-16383"],
        [],
    ]


def test_the_shared_port_does_not_pass_for_a_master_with_some_of_the_keys() -> None:
    text = ask(b"NODES", is_shared=True)
    assert isinstance(text, bytes)
    (own,) = (line.split() for line in text.splitlines() if b"myself" in line)
    assert own[1:4] == [b"one:7379@17380", b"myself,slave", shard_identity(5, 1, 1)]
    for view in (VIEW._replace(shard=0), VIEW._replace(groups=VIEW.groups[:1])):
        assert ask(b"NODES", view=view, is_shared=True) == ask(b"NODES", view=view)


def test_shards_name_every_shard_once_with_all_its_slots() -> None:
    shards = ask(b"SHARDS")
    assert isinstance(shards, list)
    found = []
    for shard in shards:
        assert isinstance(shard, dict)
        nodes = shard[b"nodes"]
        assert isinstance(nodes, list)
        roles = [(node[b"id"], node[b"role"]) for node in nodes if isinstance(node, dict)]
        found.append((shard[b"slots"], roles))
    assert found == [
        ([0, 4095, 8192, 12287], [(shard_identity(5, 1, 1), b"master")]),
        (
            [4096, 8191, 12288, 16383],
            [(shard_identity(5, 2, 0), b"master"), (shard_identity(5, 1, 0), b"replica")],
        ),
        ([], [(shard_identity(5, 3, 0), b"master")]),
    ]


def test_info_fails_the_cluster_while_a_group_has_no_leader() -> None:
    text = ask(b"INFO")
    assert isinstance(text, bytes)
    assert text.startswith(
        b"cluster_state:fail\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:12288\r\n"
    )
    groups = tuple(group._replace(leader=2) for group in VIEW.groups)
    healthy = ask(b"INFO", view=VIEW._replace(groups=groups))
    assert isinstance(healthy, bytes)
    assert b"cluster_state:ok\r\n" in healthy
    assert b"cluster_size:1\r\n" in healthy
    assert b"cluster_known_nodes:4\r\n" in healthy


def health(view: ClusterView) -> dict[bytes, set[bytes]]:
    """Return what CLUSTER SHARDS says of each shard that it names."""
    found: dict[bytes, set[bytes]] = {}
    shards = ask(b"SHARDS", view=view)
    assert isinstance(shards, list)
    for shard in shards:
        assert isinstance(shard, dict)
        nodes = shard[b"nodes"]
        assert isinstance(nodes, list)
        for node in nodes:
            assert isinstance(node, dict)
            found.setdefault(node[b"id"], set()).add(node[b"health"])  # type: ignore[arg-type]  # bytes
    return found


def test_an_unreachable_node_is_shown_as_failed_and_not_listed_as_a_replica() -> None:
    one, two, three = VIEW.nodes
    view = VIEW._replace(nodes=(one, two._replace(is_reachable=False), three))
    assert ask(b"SLOTS", view=view) == [
        [0, 4095, address(1, 1)],
        [4096, 8191, address(2, 0)],  # it still leads, as far as is known
        [8192, 12287, address(1, 1)],
        [12288, 16383, address(1, 0)],  # no leader: the first replica that can be reached
    ]
    follower = GroupView(1, 0, 16383, leader=1, term=3, replicas=(1, 2))
    assert ask(b"SLOTS", view=view._replace(groups=(follower,))) == [[0, 16383, address(1, 1)]]
    text = ask(b"NODES", view=view)
    assert isinstance(text, bytes)
    line = next(line for line in text.decode().splitlines() if "two:7380" in line)
    assert line.split()[2] == "master,fail?"
    assert line.split()[7] == "disconnected"
    assert health(view) == {
        shard_identity(5, 1, 0): {b"online"},
        shard_identity(5, 1, 1): {b"online"},
        shard_identity(5, 2, 0): {b"fail"},
        shard_identity(5, 3, 0): {b"online"},
    }
    info = ask(b"INFO", view=view)
    assert isinstance(info, bytes)
    for field in (b"slots_ok:8192", b"slots_pfail:4096", b"slots_fail:4096"):
        assert b"cluster_" + field + b"\r\n" in info


def roles(view: ClusterView) -> dict[bytes, tuple[bytes, bytes]]:
    """Return the flags and the primary of each shard in CLUSTER NODES."""
    text = ask(b"NODES", view=view)
    assert isinstance(text, bytes)
    return {line[0]: (line[2], line[3]) for line in map(bytes.split, text.splitlines())}


def test_an_unreachable_shard_that_leads_nothing_has_failed_in_every_view() -> None:
    one, two, three = VIEW.nodes
    view = VIEW._replace(
        nodes=(one, two._replace(is_reachable=False), three._replace(is_reachable=False)),
        groups=(GroupView(1, 0, 16383, leader=1, term=3, replicas=(1, 2)),),
    )
    primary, replica, empty = (shard_identity(5, *place) for place in ((1, 1), (2, 0), (3, 0)))
    assert roles(view)[replica] == (b"slave,fail", primary)
    assert roles(view)[empty] == (b"master,fail", b"-")
    assert b" slave,fail %b " % primary in str(ask(b"REPLICAS", primary, view=view)).encode()
    assert health(view)[replica] == health(view)[empty] == {b"fail"}
    assert ask(b"SLOTS", view=view) == [[0, 16383, address(1, 1)]]


def test_a_replica_has_the_same_one_primary_in_slots_and_nodes() -> None:
    """It lists that primary's keys, so a client must not take it for the replica of another."""
    view = VIEW._replace(
        groups=(
            GroupView(1, 0, 8191, leader=1, term=1, replicas=(1, 2, 3)),
            GroupView(2, 8192, 16383, leader=2, term=1, replicas=(2, 3)),
        )
    )
    assert roles(view)[shard_identity(5, 3, 0)] == (b"slave", shard_identity(5, 1, 1))
    assert ask(b"SLOTS", view=view) == [
        [0, 8191, address(1, 1), address(3, 0)],
        [8192, 16383, address(2, 0)],
    ]


def test_shards_name_the_kind_of_their_port() -> None:
    nodes = tuple(node._replace(has_tls=True) for node in VIEW.nodes)
    for view, kind, other in (
        (VIEW, b"port", b"tls-port"),
        (VIEW._replace(nodes=nodes), b"tls-port", b"port"),
    ):
        shards = ask(b"SHARDS", view=view)
        assert isinstance(shards, list)
        assert isinstance(shards[0], dict)
        entries = shards[0][b"nodes"]
        assert isinstance(entries, list)
        assert isinstance(entries[0], dict)
        assert entries[0][kind] == 7381
        assert other not in entries[0]


def test_info_counts_the_messages_between_nodes() -> None:
    text = ask(b"INFO", view=VIEW._replace(frames_sent=5, frames_received=6))
    assert isinstance(text, bytes)
    assert b"cluster_stats_messages_sent:5\r\ncluster_stats_messages_received:6\r\n" in text


def test_a_shard_tells_its_own_identity() -> None:
    assert ask(b"MYID") == shard_identity(5, 1, 1)


def test_replicas_on_nodes_not_in_the_view_are_left_out() -> None:
    groups = (GroupView(1, 0, 16383, leader=9, term=1, replicas=(9, 2)),)
    view = VIEW._replace(groups=groups)
    assert ask(b"SLOTS", view=view) == [[0, 16383, address(2, 0)]]
    nowhere = VIEW._replace(groups=(groups[0]._replace(replicas=(9,)),))
    assert ask(b"SLOTS", view=nowhere) == []


def test_replicas_are_listed_by_the_primary_that_they_follow() -> None:
    primary, other, replica = (shard_identity(5, *place) for place in ((2, 0), (1, 1), (1, 0)))
    nodes = ask(b"NODES")
    assert isinstance(nodes, bytes)
    line = next(line for line in nodes.split(b"\n") if line.startswith(replica))
    assert ask(b"REPLICAS", primary) == ask(b"SLAVES", primary.upper()) == [line]
    assert ask(b"REPLICAS", other) == []
    assert ask(b"REPLICAS", replica) == "-ERR The specified node is not a master"
    assert ask(b"REPLICAS", b"x") == "-ERR Unknown node x"


def test_a_replica_has_the_shard_id_of_its_primary() -> None:
    assert ask(b"MYSHARDID") == shard_identity(5, 1, 1)
    assert ask(b"MYSHARDID", view=VIEW._replace(shard=0)) == shard_identity(5, 2, 0)


def test_a_migration_raises_the_config_epoch_and_unlists_a_group_without_slots() -> None:
    front_end = FakeFrontEnd(3)
    with serving(front_end) as server, redis.Redis(port=server.port) as client:
        before = client.execute_command("CLUSTER INFO")["cluster_current_epoch"]
        front_end.move(range(10922, 16384), 1)  # which has the lowest term
        info = client.execute_command("CLUSTER INFO")
        assert int(info["cluster_current_epoch"]) > int(before)
        assert (info["cluster_state"], info["cluster_size"]) == ("ok", "2")
        assert b" connected 0-5460 10922-16383\n" in client.execute_command("CLUSTER", "NODES")
