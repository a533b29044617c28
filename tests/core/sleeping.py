"""Groups and single nodes that sleep, or are about to, for the tests of that."""

from __future__ import annotations

from typing import Any

from rafter_core import (
    Message,
    MessageKind,
)
from tests.core.network import Network
from tests.core.support import Driven, entry

APPEND = MessageKind.APPEND
APPEND_RESPONSE = MessageKind.APPEND_RESPONSE
HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE
QUIESCE = MessageKind.QUIESCE
TIMEOUT = 10
AFTER = 15


def led(count: int = 3, **config: Any) -> Network:
    config = {"quiesce_after_ticks": AFTER, "heartbeat_ticks": 2} | config
    network = Network(count=count, election_timeout_ticks=TIMEOUT, **config)
    network.campaign(1)
    assert network.leaders() == [1]
    return network


def sleepers(network: Network) -> list[int]:
    return [node for node, host in network.hosts.items() if host.node.is_quiesced]


def asleep(count: int = 3, **config: Any) -> Network:
    """Return a group of which every node sleeps."""
    network = led(count, **config)
    network.tick_all(2 * AFTER)
    assert sleepers(network) == list(network.hosts)
    return network


def leader(**config: Any) -> Driven:
    config = {"quiesce_after_ticks": AFTER, "heartbeat_ticks": 2} | config
    driven = Driven(election_timeout_ticks=TIMEOUT, **config)
    driven.lead_replicating()
    return driven


def idle_tick(driven: Driven, *answering: int) -> list[Message]:
    """Let a tick pass in which these nodes answer heartbeats."""
    messages = driven.tick()
    for node in answering:
        if not driven.node.is_quiesced:
            driven.step(HEARTBEAT_RESPONSE, node)
    return messages


def sleeping_leader(**config: Any) -> Driven:
    driven = leader(**config)
    for _ in range(2 * AFTER):
        idle_tick(driven, *(node for node in driven.node.membership.nodes if node != 1))
    assert driven.node.is_quiesced
    return driven


def sleeping_follower(**config: Any) -> Driven:
    """Return node 1, asleep behind leader 2 with one entry of term 1."""
    driven = Driven(election_timeout_ticks=TIMEOUT, quiesce_after_ticks=AFTER, **config)
    driven.step(APPEND, 2, term=1, entries=[entry(1, 1)], commit=1)
    driven.step(QUIESCE, 2, index=1, log_term=1, commit=1)
    assert driven.node.is_quiesced
    return driven
