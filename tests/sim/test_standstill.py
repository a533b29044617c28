"""A node or gateway that has stood still runs no command that its client has given up."""

import dataclasses

import pytest

from tests.sim.gateways import GATEWAY
from tests.sim.outages import LONG_SECONDS, SHORT_SECONDS, Client, freeze, roles
from tests.sim.scripted import ask, let_pass, scripted


@pytest.mark.parametrize("is_leader", [False, True])
def test_only_the_commands_of_clients_that_still_wait_run_after_a_short_standstill(is_leader):
    with scripted() as cluster:
        frozen, other = roles(cluster, is_leader)
        gone, patient = Client(cluster, frozen), Client(cluster, frozen)
        freeze(cluster, frozen, SHORT_SECONDS)
        unaccepted = Client(cluster, frozen)
        for client in (gone, unaccepted):
            client.send("SET order pending\r\nMULTI\r\nINCR gone\r\nEXEC")
        patient.send("INCR patient")
        let_pass(cluster, 0.5)
        gone.close()
        unaccepted.close()
        assert ask(cluster, other, "SET order paid") == ["OK"]
        let_pass(cluster, SHORT_SECONDS + 1)
        assert ask(cluster, other, "GET order", "GET gone") == ["paid", "None"]
        assert (patient.received, patient.is_closed) == (b":1\r\n", False)


@pytest.mark.parametrize("is_leader", [False, True])
def test_all_clients_are_disconnected_after_a_long_standstill(is_leader):
    with scripted() as cluster:
        frozen, other = roles(cluster, is_leader)
        writer, idle, worker = (Client(cluster, frozen) for _ in range(3))
        worker.send("BLPOP jobs 0")
        let_pass(cluster, 0.1)
        freeze(cluster, frozen, LONG_SECONDS)
        writer.send("SET order pending")
        assert ask(cluster, other, "SET order paid") == ["OK"]
        let_pass(cluster, LONG_SECONDS + 1)
        assert all(each.is_closed and not each.received for each in (writer, idle, worker))
        assert ask(cluster, frozen, "GET order") == ["paid"]


def test_a_write_in_flight_is_not_sent_again_after_a_long_standstill():
    with scripted() as cluster:
        frozen, other = roles(cluster, is_leader=True)
        writer = Client(cluster, frozen)
        hosts = [node.host for number, node in cluster.nodes.items() if number != frozen]
        for host in hosts:
            cluster.network.cut(cluster.nodes[frozen].host, host)
        writer.send("SET order pending")
        let_pass(cluster, 0.05)
        freeze(cluster, frozen, LONG_SECONDS)
        let_pass(cluster, 0.5)
        writer.close()
        assert ask(cluster, other, "SET order paid") == ["OK"]
        for host in hosts:
            cluster.network.heal(cluster.nodes[frozen].host, host)
        let_pass(cluster, LONG_SECONDS + 1)
        assert ask(cluster, other, "GET order") == ["paid"]


def test_a_shard_that_was_computing_keeps_its_clients():
    with scripted() as cluster:
        busy, _ = roles(cluster, is_leader=True)
        watch = cluster.nodes[busy].shards[0].services._sentinel._cut_off
        watch._environment = dataclasses.replace(
            watch._environment, cpu_seconds=lambda: cluster.world.now
        )
        client = Client(cluster, busy)
        let_pass(cluster, 0.2)
        freeze(cluster, busy, LONG_SECONDS)
        client.send("INCR count")
        let_pass(cluster, LONG_SECONDS + 1)
        assert (client.received, client.is_closed) == (b":1\r\n", False)


def test_a_single_node_drops_nothing():
    with scripted(nodes=1) as cluster:
        gone, patient = Client(cluster, 1), Client(cluster, 1)
        freeze(cluster, 1, LONG_SECONDS)
        gone.send("INCR count")
        let_pass(cluster, 1.0)
        gone.close()
        let_pass(cluster, LONG_SECONDS)
        assert ask(cluster, 1, "GET count") == ["1"]
        assert not patient.is_closed


def test_a_thawed_gateway_drops_only_the_commands_that_were_given_up():
    with scripted(nodes=1, gateways=1) as cluster:
        gone, patient, hasty, deaf = (Client(cluster, GATEWAY) for _ in range(4))
        freeze(cluster, GATEWAY, SHORT_SECONDS)
        gone.send("INCR gone")
        patient.send("INCR patient")
        hasty.send("INCR hasty")
        hasty.close()
        deaf.send("CLIENT REPLY OFF\r\nINCR deaf")
        let_pass(cluster, 0.5)
        gone.close()
        deaf.close()
        let_pass(cluster, SHORT_SECONDS + 1)
        assert ask(cluster, 1, "GET gone", "GET hasty", "GET deaf") == ["None", "1", "1"]
        assert (patient.received, patient.is_closed) == (b":1\r\n", False)


@pytest.mark.parametrize("seconds", [SHORT_SECONDS, 15.0])
def test_a_thawed_gateway_serves_no_user_that_was_deleted_meanwhile(seconds):
    settings = {"client.close_when_cut_off": False}
    with scripted(nodes=1, gateways=1, settings=settings) as cluster:
        assert ask(cluster, 1, "ACL SETUSER leaver on >secret ~* +@all") == ["OK"]
        old, other = Client(cluster, GATEWAY), Client(cluster, GATEWAY)
        old.send("AUTH leaver secret")
        let_pass(cluster, 0.1)
        freeze(cluster, GATEWAY, seconds)
        other.send("AUTH leaver secret")
        old.send("INCR count")
        assert ask(cluster, 1, "ACL DELUSER leaver") == ["1"]
        let_pass(cluster, seconds + 1)
        assert old.is_closed
        assert other.received.startswith(b"-WRONGPASS")
        assert ask(cluster, GATEWAY, "GET count") == ["None"]


def test_a_thawed_gateway_drops_what_is_given_up_while_it_waits_for_a_node():
    with scripted(nodes=1, gateways=1) as cluster:
        gone, patient, hasty = (Client(cluster, GATEWAY) for _ in range(3))
        freeze(cluster, GATEWAY, SHORT_SECONDS)
        freeze(cluster, 1, SHORT_SECONDS + 1.5)
        let_pass(cluster, SHORT_SECONDS + 0.2)
        gone.send("INCR gone")
        patient.send("INCR patient")
        hasty.send("INCR hasty")
        hasty.close()
        let_pass(cluster, 1.0)
        gone.close()
        let_pass(cluster, 1.0)
        assert ask(cluster, 1, "GET gone", "GET hasty") == ["None", "1"]
        assert patient.received == b":1\r\n"
