"""Connections that move between the shards of a node."""

import re

from tests.sim.scripted import scripted, send


def test_a_connection_that_moves_is_one_connected_client():
    with scripted(nodes=1, shards=2, groups=2, moves_connections=True) as cluster:
        replies = send(cluster, 1, *["INFO clients"] * 40, gap_seconds=0.02)()
    assert [re.search(r"connected_clients:(\d+)", each)[1] for each in replies] == ["1"] * 40


def test_a_connection_that_moves_with_unread_requests_is_one_connected_client():
    with scripted(nodes=1, shards=3, groups=3, seed=2, moves_connections=True) as cluster:
        replies = send(cluster, 1, *["SET a 1", "INFO clients"] * 300, gap_seconds=0.001)()
    assert {re.search(r"connected_clients:(\d+)", each)[1] for each in replies[1::2]} == {"1"}
