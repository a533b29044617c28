"""The clients of a node that has lost contact with the others."""

import re
from contextlib import ExitStack
from functools import partial

import pytest

from rafter_kv.client import Client, Endpoint, Unavailable
from tests.cluster.kit import HOST, running_cluster
from tests.faults.cluster import cluster_behind_proxies
from tests.faults.proxy import CUT, Faults
from tests.support.raw_client import RawClient
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow

LATER = (b"INCR lost", b"SUBSCRIBE news", b"PUBLISH news x", b"MULTI\r\nINCR lost\r\nEXEC")


def first_reply(node, *command):
    with RawClient(node.client_port, 30) as client:
        try:
            return client.command(*command)
        except EOFError:
            return None


def test_only_the_cut_off_node_disconnects_its_clients_and_only_until_it_is_back(tmp_path):
    with (
        cluster_behind_proxies(tmp_path, shards=2, groups=1) as (cluster, network),
        ExitStack() as stack,
    ):

        def connect(port):
            return stack.enter_context(RawClient(port, 40))

        node = cluster[wait_for(lambda: cluster.leader_of(1))]
        others = [connect(each.client_port) for each in cluster if each is not node]
        idle, worker, subscriber = (connect(node.client_port + at) for at in range(3))
        subscriber.command(b"SUBSCRIBE", b"news")
        worker.send(b"BLPOP jobs 0\r\n")
        wait_for(lambda: b"blocked_clients:1" in idle.command(b"INFO", b"clients"))
        network.cut_off(node.node)
        assert idle.rest() == subscriber.rest() == b""
        worker.rest()

        operator = connect(node.client_port)
        later = [connect(node.client_port + at % 3) for at in range(len(LATER))]
        for client, line in zip(later, LATER, strict=True):
            client.send(b"PING\r\n%b\r\nPING\r\n" % line)
        assert [client.rest() for client in later] == [b"+PONG\r\n"] * len(LATER)
        assert b"groups" in operator.command(b"RAFTER.STATUS")
        with (
            Client([Endpoint(HOST, node.client_port)], timeout_seconds=30) as tool,
            pytest.raises(Unavailable),
        ):
            tool.call("INCR", "lost")

        network.heal()
        wait_for(lambda: first_reply(node, b"SET", b"k", b"v") == b"+OK\r\n", "it serves", 60)
        for client in (operator, *others):
            assert client.command(b"GET", b"lost") == b"$-1\r\n"


def test_a_cut_off_leader_does_not_wait_for_its_links_to_time_out(tmp_path):
    extra = {"peer": "idle_seconds = 600"}
    with cluster_behind_proxies(tmp_path, groups=1, extra=extra) as (cluster, network):
        leader = cluster[wait_for(lambda: cluster.leader_of(1))]
        with RawClient(leader.client_port, 40) as client:
            assert client.command(b"SET", b"k", b"v") == b"+OK\r\n"
            network.cut_off(leader.node)
            assert client.rest() == b""


def test_a_node_can_be_told_to_keep_its_clients(tmp_path):
    extra = {1: {"client": "close_when_cut_off = false"}}
    with (
        running_cluster(tmp_path, 4, groups=1, replication=4, extra_of_node=extra) as cluster,
        RawClient(cluster[1].client_port, 40) as kept,
        RawClient(cluster[2].client_port, 40) as closed,
    ):
        cluster[3].kill()
        cluster[4].kill()
        assert closed.rest() == b""
        assert kept.command(b"GET", b"k").startswith(b"-CLUSTERDOWN")
        assert kept.command(b"PING") == b"+PONG\r\n"


def test_a_node_that_misses_the_leader_is_not_ready_and_disconnects_its_clients(tmp_path):
    extra = {"raft": 'first_leader = "none"\nelection_timeout_ticks = 20'}
    with cluster_behind_proxies(tmp_path, 4, groups=1, extra=extra) as (cluster, network):
        leader = wait_for(lambda: cluster.leader_of(1))
        (empty,) = (n.node for n in cluster if "group_1" not in n.http("/readyz?verbose")[1])
        follower, other = cluster.nodes.keys() - {leader, empty}
        with ExitStack() as stack:
            clients = {n.node: stack.enter_context(RawClient(n.client_port, 60)) for n in cluster}
            for node in (follower, empty):
                network.to[leader][0].set(CUT, CUT, node=node)
                network.to[node][0].set(CUT, CUT, node=leader)
            for node in (follower, empty):
                assert clients[node].rest() == b""
                assert "node failed: it is cut off" in cluster[node].http("/readyz")[1]
            for node in (leader, other):
                assert clients[node].command(b"SET", b"k", b"v") == b"+OK\r\n"
                assert cluster[node].is_ready()
        network.heal()
        wait_for(lambda: all(node.is_ready() for node in cluster), "all are ready again", 60)
        network.cut_off(empty)
        wait_for(lambda: "it is cut off" in cluster[empty].http("/readyz")[1], "not ready", 60)


@pytest.mark.long
def test_a_group_that_loses_its_quorum_during_a_move_cuts_no_node_off(tmp_path):
    extra = {"raft": "election_timeout_ticks = 20"}
    with cluster_behind_proxies(tmp_path, 4, groups=2, replication=1, extra=extra) as running:
        cluster, network = running
        lost, other = (wait_for(partial(cluster.leader_of, group)) for group in (1, 2))
        spare = [cluster[node] for node in cluster.nodes.keys() - {lost, other}]
        for node in spare:  # the new replica stays a learner for some round trips
            network.to[node.node][0].set(Faults(delay_seconds=0.7), node=lost)
        with RawClient(cluster[other].client_port, 60) as operator:
            assert not operator.command(b"RAFTER.NODE", b"DRAIN", b"%d" % lost).startswith(b"-")
        knows = re.compile("group_1 (ok|failed: it is catching up)").search
        learners = wait_for(
            lambda: [node for node in spare if knows(node.http("/readyz?verbose")[1])], "a move", 60
        )
        cluster[lost].kill()
        (bystander,) = (node for node in spare if node not in learners)
        with RawClient(bystander.client_port, 60) as client:
            assert client.command(b"BLPOP", b"a", b"15") == b"*-1\r\n"  # a key of group 2
            assert bystander.is_ready()
