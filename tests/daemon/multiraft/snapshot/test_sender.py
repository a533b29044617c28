"""Snapshots out to followers that lag: what is sent, and when it is given up."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_core import (
    Membership,
    Message,
    MessageKind,
    Snapshot,
    messages_from_wire,
)
from rafter_core.conf_change import Change, ChangeKind, ConfChange
from rafter_storage.errors import Damage
from rafter_transport.express.send_machine import Ending, TransferEnd
from rafter_transport.payload import unpack
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.snapshot.sender import CATCH_UP_SECONDS_MAX, RETRY_SECONDS
from tests.daemon.engine_bench import run, turns
from tests.daemon.snapshot_bench import SnapshotBench
from tests.support.waiting import until

APPEND_RESPONSE = MessageKind.APPEND_RESPONSE
HEARTBEAT = MessageKind.HEARTBEAT
HEARTBEAT_RESPONSE = MessageKind.HEARTBEAT_RESPONSE
SNAPSHOT = MessageKind.SNAPSHOT


async def lead_with_cut_log(bench: SnapshotBench) -> None:
    """Lead a group whose log begins at 3, with snapshots of 2 and 3."""
    await bench.lead()
    for name in "ab":
        await bench.commit(name)
        await bench.take()
    assert (bench.indexes(), bench.first_index()) == ([2, 3], 3)
    bench.forget()


async def lag(bench: SnapshotBench, node: int = 3) -> None:
    """Let a node answer that has not got the entries which are cut."""
    bench.engine.report_unreachable(node, 0)
    bench.hear(node, HEARTBEAT_RESPONSE)
    await bench.settle()


def mode(bench: SnapshotBench, node: int = 3) -> str:
    return bench.replica().node.status().progress[node].mode.name


def sent_message(bench: SnapshotBench) -> tuple[int, Message]:
    (packed,) = bench.express.messages
    (pair,) = messages_from_wire(unpack(packed))
    return pair


def test_a_follower_behind_the_log_is_sent_the_newest_snapshot(tmp_path: Path) -> None:
    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        await lag(bench)
        assert list(bench.express.sources) == [(1, 3)]
        group, message = sent_message(bench)
        assert (group, message.kind, message.to, message.sender) == (1, SNAPSHOT, 3, 1)
        assert message.snapshot == Snapshot(3, 1, Membership((1, 2, 3)))
        # It is nowhere else, and it stays until the transfer has ended.
        assert SNAPSHOT not in bench.post.kinds()
        assert bench.snapshots.oldest_read_index(1) == 3
        assert mode(bench) == "SNAPSHOT"
        bench.express.end(node=3)
        assert bench.snapshots.oldest_read_index(1) == 3, "the follower has yet to restore it"
        bench.now_seconds += CATCH_UP_SECONDS_MAX + 1
        bench.courier.poll()
        assert bench.snapshots.oldest_read_index(1) is None
        assert mode(bench) == "PROBE"
        assert bench.count(Counter.SNAPSHOTS_SENT_TOTAL) == 1
        await bench.stop()

    run(main())


def test_a_snapshot_that_cannot_be_sent_is_reported_so_that_raft_asks_again(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        bench.express.is_refusing = True
        await lag(bench)
        assert mode(bench) == "PROBE"
        assert bench.snapshots.oldest_read_index(1) is None
        bench.express.is_refusing = False
        bench.shards.counts[3] = None
        await lag(bench)
        assert (mode(bench), bench.express.messages) == ("PROBE", [])
        bench.shards.counts[3] = 1
        await lag(bench)
        assert len(bench.express.messages) == 1
        await bench.stop()

    run(main())


def test_a_damaged_snapshot_is_not_sent_but_the_one_before(tmp_path: Path) -> None:
    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        older, newest = bench.snapshots.snapshots(1)
        bench.snapshots.mark_damaged(newest, Damage(newest.path, 0, "a byte is wrong"))
        await lag(bench)
        assert sent_message(bench)[1].snapshot == older.snapshot
        bench.express.end(node=3)
        # It goes on from there.
        bench.hear(3, APPEND_RESPONSE, index=older.index)
        await bench.settle()
        assert mode(bench) == "REPLICATE"
        await bench.stop()

    run(main())


def test_a_new_snapshot_is_taken_for_a_member_that_none_includes(tmp_path: Path) -> None:
    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        joining = ConfChange((Change(ChangeKind.ADD_LEARNER, 4),))
        bench.replica().node.propose_conf_change(joining)
        await bench.commit("c")
        previous = bench.replica().node.status().progress[4].next - 1
        bench.hear(4, APPEND_RESPONSE, index=previous, reject=True)  # it has nothing
        await bench.settle()
        assert (mode(bench, 4), bench.express.messages) == ("PROBE", [])
        await until(lambda: not bench.taker._requested)
        await bench.settle()
        await lag(bench, 4)
        snapshot = sent_message(bench)[1].snapshot
        assert snapshot is not None
        assert 4 in snapshot.membership.nodes
        await bench.stop()

    run(main())


def test_a_new_member_gets_a_snapshot_that_a_crash_left_unrecorded(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        bench.replica().node.propose_conf_change(ConfChange((Change(ChangeKind.ADD_LEARNER, 4),)))
        await bench.commit("c")
        bench.engine.loses_changes = True
        assert bench.taker.request(1)
        await until(lambda: bench.indexes() == [2, 3, 5])
        bench.working.cancel()
        await turns()
        bench.close()
        again = SnapshotBench(tmp_path)
        assert again.store.metadata(1).snapshot_index == 3
        again.replica().node.campaign()
        again.engine.mark(again.replica())
        await again.settle()
        again.hear(2, MessageKind.VOTE_RESPONSE)
        await again.settle()
        previous = again.replica().node.status().progress[4].next - 1
        again.hear(4, APPEND_RESPONSE, index=previous, reject=True)  # it has nothing
        await again.settle()
        assert sent_message(again)[1].snapshot == again.snapshots.snapshots(1)[-1].snapshot
        again.express.end(node=4)
        again.hear(4, APPEND_RESPONSE, index=5)
        await again.settle()
        assert mode(again, 4) == "REPLICATE"
        await again.stop()

    run(main())


def test_a_member_that_comes_back_is_sent_no_snapshot_from_the_time_without_it(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        node = bench.replica().node
        node.propose_conf_change(ConfChange((Change(ChangeKind.REMOVE_NODE, 3),)))
        await bench.commit("c")
        await bench.take()
        node.propose_conf_change(ConfChange((Change(ChangeKind.ADD_LEARNER, 3),)))
        await bench.commit("d")
        assert [3 in info.membership.nodes for info in bench.snapshots.snapshots(1)] == [
            True,
            False,
        ]
        bench.hear(3, APPEND_RESPONSE, index=node.status().progress[3].next - 1, reject=True)
        await until(lambda: bench.taker._requested)
        await until(lambda: not bench.taker._requested)
        await bench.settle()
        await lag(bench, 3)
        snapshot = sent_message(bench)[1].snapshot
        assert snapshot is not None
        assert snapshot.membership.learners == (3,)
        await bench.stop()

    run(main())


def test_nothing_is_sent_until_there_is_a_valid_snapshot(tmp_path: Path) -> None:
    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        for info in bench.snapshots.snapshots(1):
            bench.snapshots.mark_damaged(info, Damage(info.path, 0, "a byte is wrong"))
        await lag(bench)
        assert (mode(bench), bench.express.messages) == ("PROBE", [])
        bench.taker.poll()
        await until(lambda: not bench.taker._requested)
        await lag(bench)
        assert sent_message(bench)[1].snapshot is not None
        await bench.stop()

    run(main())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ending", "is_paused"),
    [
        (Ending.FAILED, True),
        (Ending.REFUSED, True),
        (Ending.TIMED_OUT, True),
        (Ending.PEER_GONE, False),
    ],
)
def test_a_transfer_that_failed_is_tried_again_after_a_pause(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, ending: Ending, is_paused: bool
) -> None:
    """Raft asks with every heartbeat: a receiver's full disk was filled again without an end.

    Nothing tested what follows a failed transfer.
    """

    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        await lag(bench)
        bench.express.end(node=3, outcome=TransferEnd(ending, "the reason"))
        text = f'snapshot transfer failed group=1 peer=3 reason="{ending.value}: the reason"'
        assert text in caplog.text
        assert bench.count(Counter.SNAPSHOTS_UNSENT_TOTAL) == 1
        bench.now_seconds += RETRY_SECONDS - 0.1
        await lag(bench)
        assert len(bench.express.messages) == 2 - is_paused
        assert mode(bench) == ("PROBE" if is_paused else "SNAPSHOT")
        if is_paused:
            bench.now_seconds += 0.1
            await lag(bench)
            assert len(bench.express.messages) == 2
        bench.express.end(node=3)
        await bench.stop()

    run(main())


def test_a_failed_snapshot_transfer_is_logged_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """While its disk was full each of its groups had two lines in the log every three seconds."""

    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        caplog.set_level("INFO", "rafter.rafterd.multiraft.snapshot.sender")

        async def transfer(outcome: TransferEnd) -> list[str]:
            bench.now_seconds += RETRY_SECONDS
            await lag(bench)
            bench.express.end(node=3, outcome=outcome)
            levels = [record.levelname for record in caplog.records]
            caplog.clear()
            return levels

        full, stuck = (TransferEnd(Ending.REFUSED, reason) for reason in ("disk-full", "busy"))
        finished = TransferEnd(Ending.FINISHED, "")
        assert await transfer(full) == ["INFO", "WARNING"]
        for _ in range(3):
            assert await transfer(full) == []
        assert await transfer(stuck) == ["WARNING"]
        assert await transfer(finished) == ["INFO"]
        # It has lost that one, and the next is another matter.
        bench.hear(3, APPEND_RESPONSE, index=3, reject=True)
        await bench.settle()
        assert await transfer(full) == ["INFO", "WARNING"]
        assert bench.count(Counter.SNAPSHOTS_UNSENT_TOTAL) == 6
        await bench.stop()

    run(main())


def test_a_transfer_ends_with_the_leadership_in_which_it_was_begun(tmp_path: Path) -> None:
    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        await lag(bench)
        bench.courier.poll()
        assert bench.express.sources
        bench.hear(2, HEARTBEAT, term=5)
        bench.courier.poll()
        assert not bench.express.sources
        await bench.stop()

    run(main())


def test_a_transfer_ends_too_if_its_leader_leads_again_in_a_later_term(tmp_path: Path) -> None:
    """What it says would be ignored at the other end, after the whole transfer."""

    async def main() -> None:
        bench = SnapshotBench(tmp_path)
        await lead_with_cut_log(bench)
        await lag(bench)
        bench.hear(2, HEARTBEAT, term=5)
        await bench.settle()
        await bench.lead()
        assert bench.express.sources
        bench.courier.poll()
        assert not bench.express.sources
        await bench.stop()

    run(main())
