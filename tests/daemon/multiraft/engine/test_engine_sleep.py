"""Which sleeping groups the engine visits, and what wakes them."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_core import Message, MessageKind
from rafter_storage.errors import CorruptionError, Damage
from rafterd.multiraft.engine.replica import Replica
from tests.daemon.engine_bench import ELECTION_TIMEOUT_TICKS, EngineBench, entry, run, to_item

APPEND = MessageKind.APPEND
HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE
PRE_VOTE = MessageKind.PRE_VOTE
QUIESCE = MessageKind.QUIESCE
VOTE = MessageKind.VOTE
AFTER = 2 * ELECTION_TIMEOUT_TICKS
LED, FOLLOWED, OTHER = 1, 2, 3


async def asleep(directory: Path) -> EngineBench:
    """Return an engine whose groups all sleep: led by this node, by node 2 and by node 3."""
    bench = EngineBench(directory, (LED, FOLLOWED, OTHER), quiesce_after_ticks=AFTER)
    await bench.lead(LED)
    for group, leader in ((FOLLOWED, 2), (OTHER, 3)):
        bench.hear(leader, APPEND, group, term=1, entries=[entry(1, 1)], commit=1)
        await bench.settle()
        bench.hear(leader, QUIESCE, group, index=1, log_term=1, commit=1)
    while not bench.replica(LED).node.is_quiesced:
        bench.engine.tick()
        for node in (2, 3):
            bench.hear(node, HEARTBEAT_RESPONSE, LED)
        await bench.settle()
    resting = bench.engine.release_sleeping()
    assert sorted(replica.group for replica in resting) == [LED, FOLLOWED, OTHER]
    assert bench.engine.active == []
    bench.forget()
    return bench


def awake(bench: EngineBench) -> set[int]:
    return {group for group, each in bench.engine.replicas.items() if not each.node.is_quiesced}


def test_sleeping_groups_are_skipped_and_send_nothing(tmp_path: Path) -> None:
    async def main() -> None:
        bench = await asleep(tmp_path)
        looked_at: list[Replica] = []
        bench.engine.for_each_active(looked_at.append)
        for _ in range(5 * AFTER):
            bench.engine.tick()
        await bench.settle()
        assert (looked_at, bench.post.sent, awake(bench)) == ([], [], set())
        bench.close()

    run(main())


def test_a_woken_group_is_processed_until_it_sleeps_again(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = await asleep(tmp_path)
        bench.propose("a", LED)
        # A late answer leaves its group asleep; a stray one wakes a follower, which says nothing.
        bench.hear(3, HEARTBEAT_RESPONSE, FOLLOWED)
        bench.hear(3, HEARTBEAT_RESPONSE, OTHER)
        assert [replica.group for replica in bench.engine.active] == [LED, FOLLOWED, OTHER]
        assert bench.engine.release_sleeping() == []
        await bench.settle()
        assert bench.post.kinds(LED).count(APPEND) == 2
        assert bench.post.kinds(OTHER) == []
        bench.close()

    run(main())


@pytest.mark.parametrize("is_lost", [True, False])
def test_a_node_that_is_gone_wakes_the_groups_that_it_leads_and_no_others(
    tmp_path: Path, is_lost: bool
) -> None:
    async def main() -> None:
        bench = await asleep(tmp_path)
        if is_lost:
            bench.engine.report_unreachable(2, 0)
        else:
            bench.engine.report_silence(2, 0, ELECTION_TIMEOUT_TICKS - 1)
        assert awake(bench) == {FOLLOWED}
        for _ in range(2 * ELECTION_TIMEOUT_TICKS):
            bench.engine.tick()
        await bench.settle()
        assert bench.post.kinds(FOLLOWED).count(VOTE) == 2
        # Without node 3 as well, the group that is led here has no quorum.
        bench.engine.report_silence(3, 0, ELECTION_TIMEOUT_TICKS - 1)
        assert awake(bench) == {LED, FOLLOWED, OTHER}
        bench.close()

    run(main())


def test_silence_of_one_shard_concerns_only_its_own_groups(tmp_path: Path) -> None:
    async def main() -> None:
        bench = await asleep(tmp_path)
        bench.shards.counts[2] = 2
        assert FOLLOWED % 2 == 0
        bench.engine.report_silence(2, 1, 100)
        assert awake(bench) == set()
        bench.engine.report_silence(2, 0, 100)
        assert awake(bench) == {FOLLOWED}
        bench.close()

    run(main())


def test_a_node_that_can_be_reached_again_is_told_who_leads(tmp_path: Path) -> None:
    async def main() -> None:
        bench = await asleep(tmp_path)
        bench.engine.report_reachable(3, 0)
        await bench.settle()
        assert awake(bench) == {LED}
        assert bench.post.kinds(LED)[:2] == [HEARTBEAT, HEARTBEAT]
        bench.close()

    run(main())


def test_a_leader_that_goes_out_of_service_wakes_its_followers_until_one_is_awake(
    tmp_path: Path,
) -> None:
    """The shard still sends keepalives, so its peers would not miss one group."""

    async def main() -> None:
        bench = await asleep(tmp_path)
        damage = Damage(tmp_path, 0, "a byte is wrong")
        term = bench.replica(LED).node.term
        for group in (LED, FOLLOWED):
            bench.engine.condemn(bench.replica(group), CorruptionError(damage, group))
        await bench.settle()
        assert bench.post.kinds(FOLLOWED) == []
        for count in (1, 2):
            assert bench.post.kinds(LED) == [HEARTBEAT_RESPONSE] * 2 * count
            bench.engine.housekeep()
            await bench.settle()
        bench.forget()
        vote = Message(kind=PRE_VOTE, to=1, sender=3, term=term + 1)
        bench.engine.receive(3, 0, [to_item(LED, vote)])
        bench.engine.housekeep()
        await bench.settle()
        assert bench.post.sent == []
        bench.close()

    run(main())
