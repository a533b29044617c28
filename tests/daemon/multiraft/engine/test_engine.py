"""The engine on a real log: message timing and shared syncs."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from rafter_core import (
    HardState,
    MessageKind,
)
from rafter_core.conf_change import Change, ChangeKind, ConfChange
from rafterd.multiraft.counters import GroupCounter
from tests.daemon.engine_bench import (
    ELECTION_TIMEOUT_TICKS,
    EngineBench,
    entry,
    every_sync_mode,
    read_back,
    run,
    turns,
)
from tests.support.waiting import until

APPEND = MessageKind.APPEND
APPEND_RESPONSE = MessageKind.APPEND_RESPONSE
HEARTBEAT = MessageKind.HEARTBEAT
VOTE = MessageKind.VOTE
VOTE_RESPONSE = MessageKind.VOTE_RESPONSE


# ---- what is spoken of is durable ------------------------------------------------------------


def test_a_vote_leaves_only_after_its_sync_returned(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await turns()
        bench.disk.gate.clear()
        bench.hear(2, VOTE, term=4)
        await until(lambda: bench.events == ["sync"])
        await turns()
        assert not bench.post.sent
        assert not bench.post.queued
        bench.disk.gate.set()
        await bench.settle()
        (sent,) = bench.post.sent
        assert (sent.node, sent.message.kind, sent.message.reject) == (2, VOTE_RESPONSE, False)
        assert bench.events == ["sync", "synced", "flush"]
        bench.close()
        assert read_back(tmp_path)[0] == HardState(4, 2, 0)

    run(main())


def test_a_restart_does_not_bring_back_a_removed_member(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, members=(1, 2))
        await bench.lead()
        removal = ConfChange((Change(ChangeKind.REMOVE_NODE, 2),))
        bench.replica().node.propose_conf_change(removal)
        bench.engine.mark(bench.replica())
        await bench.settle()
        bench.acknowledge()
        await bench.settle()
        assert bench.replica().members == (1,)
        bench.close()

        bench = EngineBench(tmp_path, members=(1, 2))
        await bench.settle()
        assert bench.replica().members == (1,)
        assert not bench.events, "a replayed change needs no write, so a full disk does not stop it"
        bench.close()

    run(main())


def test_the_request_for_votes_leaves_after_the_own_vote_is_durable(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        bench.disk.gate.clear()
        bench.replica().node.campaign()
        await until(lambda: bench.events == ["sync"])
        await turns()
        assert not bench.post.sent
        bench.disk.gate.set()
        await bench.settle()
        assert bench.post.kinds() == [VOTE, VOTE]
        bench.close()
        assert read_back(tmp_path)[0] == HardState(1, 1, 0)

    run(main())


@every_sync_mode
def test_an_append_is_acknowledged_after_its_sync(tmp_path: Path, sync_mode: str) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, sync_mode=sync_mode)
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1, b"a")])
        await bench.settle()
        assert bench.post.kinds() == [APPEND_RESPONSE]
        assert bench.events == ["sync", "synced", "flush"]
        bench.close()
        assert read_back(tmp_path)[1] == [entry(1, 1, b"a")]

    run(main())


def test_an_acknowledgement_without_entries_of_its_own_waits_for_earlier_syncs(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        bench.disk.gate.clear()
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1, b"a")])
        await until(lambda: bench.events == ["sync"])
        # The same append once more: its answer speaks of an entry that is not durable yet.
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1, b"a")])
        await turns()
        assert not bench.post.sent
        bench.disk.gate.set()
        await bench.settle()
        assert bench.post.kinds() == [APPEND_RESPONSE, APPEND_RESPONSE]
        assert bench.events.count("sync") == 1
        bench.close()

    run(main())


def test_a_response_that_depends_on_nothing_new_needs_no_sync(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1)])
        await bench.settle()
        bench.forget()
        bench.hear(2, HEARTBEAT)
        bench.hear(2, APPEND, entries=[entry(1, 1)])
        await bench.settle()
        assert sorted(bench.post.kinds()) == [APPEND_RESPONSE, MessageKind.HEARTBEAT_RESPONSE]
        assert bench.events == ["flush"]
        bench.close()

    run(main())


# ---- the leader does not wait for its own disk -----------------------------------------------


def test_appends_leave_while_the_leaders_own_sync_runs(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.lead()
        bench.disk.gate.clear()
        bench.propose("a")
        await until(lambda: len(bench.post.sent) == 2)
        assert bench.post.kinds() == [APPEND, APPEND]
        assert "synced" not in bench.events
        bench.close()

    run(main())


def test_with_an_inline_flusher_too_appends_leave_before_the_leaders_own_sync(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, sync_mode="inline")
        await bench.lead()
        bench.propose("a")
        await bench.settle()
        assert bench.events[:3] == ["flush", "sync", "synced"]
        bench.close()

    run(main())


def test_followers_alone_can_commit_but_the_leader_applies_after_its_own_sync(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.lead()
        bench.disk.gate.clear()
        bench.propose("a")
        await until(lambda: bench.post.sent)
        bench.acknowledge(2)
        bench.acknowledge(3)
        await turns()
        assert bench.replica().node.commit == 2
        assert bench.heard == []
        bench.disk.gate.set()
        await until(lambda: bench.heard)
        assert bench.heard == ["a before", "a applied 2"]
        bench.close()

    run(main())


def test_the_own_vote_for_an_entry_counts_only_once_its_sync_returned(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.lead()
        bench.disk.gate.clear()
        bench.propose("a")
        await until(lambda: bench.post.sent)
        bench.acknowledge(2)
        await turns()
        assert bench.replica().node.commit == 1
        bench.disk.gate.set()
        await until(lambda: bench.replica().node.commit == 2)
        bench.close()

    run(main())


# ---- one write for all -----------------------------------------------------------------------


# ---- leadership, time and links --------------------------------------------------------------


def test_a_leader_without_a_quorum_fails_its_waiting_requests_at_once(tmp_path: Path) -> None:
    """It steps down without a Ready: waiters and route were stale until the next election."""

    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.lead()
        bench.propose("a")
        await bench.settle()
        for _ in range(2 * ELECTION_TIMEOUT_TICKS):
            bench.engine.tick()
            await bench.settle()
            if not bench.replica().is_leader:
                break
        assert bench.heard == ["a lost", "leadership lost"]
        assert bench.routes == [(1, 0, 1)]
        bench.close()

    run(main())


def test_ticks_alone_elect_a_single_voter(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, members=(1,))
        await bench.settle()
        for _ in range(2 * ELECTION_TIMEOUT_TICKS):
            bench.engine.tick()
            await bench.settle()
        assert bench.replica().is_leader
        assert bench.routes[-1] == (1, 1, 1)
        bench.replica().publish()
        words = bench.shared.group_words(1)
        assert (words[GroupCounter.COMMIT], words[GroupCounter.APPLIED]) == (1, 1)
        bench.close()

    run(main())


def test_messages_go_to_the_shard_that_owns_the_group_at_the_receiver(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, (5,))
        bench.shards.counts |= {2: 3, 3: None}
        bench.replica(5).node.campaign()
        await bench.settle()
        assert [(sent.node, sent.shard) for sent in bench.post.sent] == [(2, 5 % 3)]
        bench.close()

    run(main())


def test_a_broken_link_makes_the_leader_probe_only_its_groups(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, (1, 2))
        bench.shards.counts[2] = 2
        await bench.lead(1, 2)
        bench.engine.report_unreachable(2, 1)
        modes = [bench.replica(group).node.status().progress[2].mode for group in (1, 2)]
        assert [mode.name for mode in modes] == ["PROBE", "REPLICATE"]
        bench.close()

    run(main())


def test_a_closed_engine_sends_nothing_more(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.lead()
        bench.propose("a")
        bench.owner.before_round = lambda: bench.events.append("round")
        bench.close()
        bench.engine.schedule()
        await turns()
        assert not bench.post.sent
        assert "round" not in bench.events
        assert not bench.fatal

    run(main())


def test_the_round_runs_its_steps_in_order_and_once_for_many_marks(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.lead()
        bench.owner.before_round = lambda: bench.events.append("before")
        bench.owner.after_round = lambda: bench.events.append("after")
        bench.disk.gate.clear()
        bench.propose("a")
        bench.engine.mark(bench.replica())
        bench.engine.schedule()
        bench.engine.schedule()
        await until(lambda: "sync" in bench.events)
        await turns()
        order = [event for event in bench.events if event != "sync"]
        assert order == ["before", "flush", "after"]
        bench.close()

    run(main())


def test_writes_that_end_add_no_rounds_to_the_later_turns_of_a_busy_loop(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, (1,), members=(1,))
        await bench.lead(1)
        rounds: list[None] = []
        bench.owner.before_round = lambda: rounds.append(None)
        bench.owner.after_round = bench.engine.schedule
        for number in range(5):
            bench.heard.clear()
            bench.propose(f"p{number}")
            await until(lambda: len(bench.heard) == 2)
        rounds.clear()
        await asyncio.sleep(0)
        assert len(rounds) == 1
        bench.close()

    run(main())


@pytest.mark.parametrize(("asks_at", "rounds"), [("before_round", 1), ("after_round", 2)])
def test_output_of_the_current_round_schedules_no_extra_round(
    tmp_path: Path, asks_at: str, rounds: int
) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.settle()
        seen: list[None] = []

        def ask_once() -> None:
            seen.append(None)
            if len(seen) == 1:
                bench.engine.schedule_flush()

        setattr(bench.owner, asks_at, ask_once)
        bench.engine.schedule_flush()
        await turns()
        assert len(seen) == rounds
        bench.close()

    run(main())
