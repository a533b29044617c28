"""Followers that are told of their leader's end elect another without waiting for a timeout."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_core import MessageKind, ReadMode
from tests.core.chaos_faults import Faults
from tests.core.harness import chaos
from tests.core.network import Network
from tests.support.scale import scaled

TIMEOUT_TICKS = 20


def led_by_first(count: int = 3, **config: Any) -> Network:
    network = Network(
        count=count, pre_vote=True, check_quorum=True, election_timeout_ticks=TIMEOUT_TICKS,
        **config,
    )  # fmt: skip
    network.campaign(1)
    assert network.leaders() == [1]
    return network


def report(network: Network, *nodes: int) -> None:
    """Tell these nodes, one after the other, that node 1 has ended. Node 2 has the first turn."""
    for node in nodes:
        network[node].node.report_end(1, node - 2)
        network.run()


@pytest.mark.parametrize("order", [(2, 3), (3, 2)])
def test_the_first_in_turn_leads_without_a_tick_whoever_notices_first(
    order: tuple[int, int],
) -> None:
    network = led_by_first()
    network.isolate(1)
    report(network, *order)
    assert (network.leaders(), network[2].node.term) == ([1, 2], 2)


@pytest.mark.parametrize("order", [(2, 3), (3, 2)])
def test_a_follower_that_lacks_entries_loses_its_turn_at_once(order: tuple[int, int]) -> None:
    network = led_by_first()
    network.cut(1, 2)
    network.propose(1)
    network.isolate(1)
    report(network, *order)
    assert (network.leaders(), network[3].node.term) == ([1, 3], 2)


def test_the_next_in_turn_stands_in_for_a_node_that_is_down_too() -> None:
    network = led_by_first(5)
    network.isolate(1)
    network.isolate(2)
    report(network, 3, 4, 5)
    network.tick_all(3)
    assert (network.leaders(), network[3].node.term) == ([1, 3], 2)


def test_a_follower_does_not_compete_with_a_candidate_whose_disk_is_slow() -> None:
    network = led_by_first()
    network.isolate(1)
    network.lose(MessageKind.VOTE)
    report(network, 2, 3)
    network.tick_all(TIMEOUT_TICKS - 1)
    assert [each for each in network.delivered if each.sender == 3][-1].kind is (
        MessageKind.PRE_VOTE_RESPONSE
    )


@pytest.mark.parametrize("node", [2, 3])
def test_a_wrong_report_at_one_follower_deposes_nobody(node: int) -> None:
    network = led_by_first()
    report(network, node)
    network.tick_all(3 * TIMEOUT_TICKS)
    assert [(each.node.leader, each.node.term) for each in network.hosts.values()] == [(1, 1)] * 3


def test_wrong_reports_that_are_far_apart_do_not_add_up() -> None:
    network = led_by_first()
    report(network, 2)
    network.tick_all(3)
    network.delivered.clear()
    report(network, 3)
    assert not network.delivered


def test_the_end_of_another_node_than_the_leader_changes_nothing() -> None:
    network = led_by_first()
    network[2].node.report_end(3, 0)
    assert not network[2].node.has_ready()


def test_followers_keep_the_promise_of_a_lease() -> None:
    network = led_by_first(read_mode=ReadMode.LEASE)
    network.isolate(1)
    report(network, 2, 3)
    network.tick_all(TIMEOUT_TICKS - 1)
    assert network[2].node.term == network[3].node.term == 1


@pytest.mark.parametrize("seed", range(scaled(4, 200)))
def test_wrong_reports_among_other_faults_break_no_rule_of_raft(seed: int) -> None:
    faults = Faults(end=0.05, drop=0.02, duplicate=0.02, delay_steps_max=3, crash=0.005)
    chaos(seed, faults=faults, steps=150)
