"""How the router finds the leader of a group."""

from __future__ import annotations

import pytest

from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.routing.requests import ReplyStatus
from tests.daemon.router_bench import (
    GROUP,
    TIMEOUT_SECONDS,
    RouterBench,
    only,
)


def test_members_are_asked_in_turn_one_with_each_tick() -> None:
    bench = RouterBench((2, 3, 4))
    bench.send("SET k 1")
    asked = [only(bench.taken())]
    for _ in range(4):
        bench.reply(asked[-1].request, ReplyStatus.NOT_LEADER)
        assert not bench.round()
        asked.append(only(bench.tick()))
    assert [sent.to[0] for sent in asked] == [2, 3, 4, 2, 3]


def test_a_member_that_never_connected_is_skipped() -> None:
    bench = RouterBench((2, 3, 4))
    del bench.shard_counts[2]
    bench.send("SET k 1")
    assert [sent.to[0] for sent in bench.tick()] == [3]


def test_a_leader_that_is_gone_is_forgotten_and_others_are_asked() -> None:
    bench = RouterBench((2, 3, 4))
    bench.send("SET k 1")
    bench.reply(only(bench.taken()).request, ReplyStatus.NOT_LEADER, leader=4, term=5)
    assert only(bench.round()).to == (4, 0)
    bench.post.up.discard((4, 0))
    bench.router.link_changed(4, 0, False)
    asked = {sent.to[0] for _ in range(3) for sent in bench.tick()}
    assert asked <= {2, 3}
    assert asked


def test_a_member_that_never_answers_is_not_asked_for_ever() -> None:
    bench = RouterBench((2, 3, 4))
    bench.send("SET k 1")
    assert only(bench.taken()).to == (2, 0)
    bench.tick(TIMEOUT_SECONDS)
    bench.send("SET k 2")
    assert only(bench.taken()).to == (3, 0)


def test_a_leader_report_avoids_probing_and_redirects_sent_batches() -> None:
    # Nobody here hears of elections, and a node that hangs refuses nothing.
    bench = RouterBench((2, 3, 4))
    bench.shared.set_heard_route(GROUP, 4, 5)
    slot = bench.send("SET k 1")
    assert only(bench.taken()).to == (4, 0)
    bench.shared.set_heard_route(GROUP, 3, 6)
    sent = only(bench.tick())
    assert sent.to == (3, 0)
    bench.reply(sent.request)
    assert slot.replies == ["+OK"]


def test_a_disproved_leader_report_is_ignored() -> None:
    bench = RouterBench((2, 3, 4))
    bench.shared.set_heard_route(GROUP, 4, 5)
    bench.post.up.discard((4, 0))
    bench.send("SET k 1")
    asked = {sent.to[0] for _ in range(3) for sent in bench.tick()}
    assert asked <= {2, 3}
    assert asked


@pytest.mark.parametrize("state", [GroupState.DAMAGED, GroupState.STARTING, GroupState.ABSENT])
def test_without_a_local_replica_the_other_members_are_asked(state: GroupState) -> None:
    bench = RouterBench()
    bench.shared.set_group(GROUP, GroupCounter.STATE, state)
    bench.send("SET k 1")
    assert only(bench.taken()).to[0] in {2, 3}
