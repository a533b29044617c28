"""Requests leave no reference cycles, and a simulation fails if they do."""

from typing import cast

import pytest

from rafter_kv.server.transactions.division import GroupPart
from rafterd.testing.world import Violation
from tests.sim.scripted import ask, scripted


def drop_a_cycle() -> None:
    part = GroupPart()
    part.commands.append([cast("bytes", part)])


def test_a_dropped_cycle_fails_the_run_and_is_named() -> None:
    with pytest.raises(Violation, match="1 of GroupPart, list"), scripted(nodes=1):
        drop_a_cycle()


def test_commands_without_keys_are_freed_alone_and_in_a_transaction() -> None:
    lines = "SET a 1", "DBSIZE", "SCAN 0", "KEYS *", "RANDOMKEY", "SWAPDB 0 1", "FLUSHDB"
    with scripted(nodes=1, groups=2) as cluster:
        replies = ask(cluster, 1, *lines, "RAFTER.FEED LIST", "MULTI", *lines, "EXEC")
        assert replies[-1].startswith("[")
