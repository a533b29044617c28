"""What the engine does when syncs fail, peers talk nonsense, and the disk is full or damaged."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from rafter_core import (
    DecodeError,
    Message,
    MessageKind,
)
from rafter_storage.errors import CorruptionError, Damage, Poisoned
from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.engine.replica import Replica
from tests.daemon.engine_bench import (
    ELECTION_TIMEOUT_TICKS,
    SEGMENT_BYTES,
    EngineBench,
    entry,
    every_sync_mode,
    run,
    to_item,
    turns,
)
from tests.support.waiting import until

APPEND = MessageKind.APPEND
APPEND_RESPONSE = MessageKind.APPEND_RESPONSE
HEARTBEAT = MessageKind.HEARTBEAT
VOTE = MessageKind.VOTE
VOTE_RESPONSE = MessageKind.VOTE_RESPONSE


# ---- what goes wrong -------------------------------------------------------------------------


@every_sync_mode
def test_a_failed_sync_stops_the_shard_and_nothing_is_acknowledged_after_it(
    tmp_path: Path, sync_mode: str
) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, (1, 2), sync_mode=sync_mode)
        await bench.lead(2)
        bench.disk.error = OSError(errno.EIO, os.strerror(errno.EIO))
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1)])
        await until(lambda: bench.fatal)
        assert [type(error) for error in bench.fatal] == [Poisoned]
        assert not bench.post.sent
        # Neither what waited nor what comes now is answered, though the disk works again.
        bench.disk.error = None
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1)])
        bench.hear(3, VOTE, term=9)
        bench.propose("late", 2)
        bench.engine.tick()
        await turns()
        assert not bench.post.sent
        assert not bench.post.queued
        assert bench.heard == []
        assert len(bench.fatal) == 1
        bench.close()

    run(main())


def test_an_error_of_the_round_stops_the_shard_before_anything_is_sent(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.lead()
        failure = ValueError("a bug")

        def fail() -> None:
            raise failure

        bench.listeners[1].on_advance = fail
        bench.propose("a")
        await turns()
        assert bench.fatal == [failure]
        assert not bench.post.sent
        bench.close()

    run(main())


def test_a_message_in_another_nodes_name_is_a_decode_error(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        forged = Message(kind=VOTE, to=1, sender=3, term=7)
        with pytest.raises(DecodeError, match="node 2 sent a message in the name of 3"):
            bench.engine.receive(2, 0, [to_item(1, forged)])
        with pytest.raises(DecodeError):
            bench.engine.receive(2, 0, [["nonsense"]])
        await bench.settle()
        assert bench.replica().node.term == 0
        assert not bench.fatal
        bench.close()

    run(main())


def test_messages_before_a_malformed_one_have_their_effect(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        good = Message(kind=VOTE, to=1, sender=2, term=3)
        with pytest.raises(DecodeError):
            bench.engine.receive(2, 0, [to_item(1, good), None])
        await bench.settle()
        assert bench.post.kinds() == [VOTE_RESPONSE]
        bench.close()

    run(main())


def test_messages_for_groups_that_are_not_here_are_dropped(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        message = Message(kind=VOTE, to=1, sender=2, term=3)
        bench.engine.receive(2, 0, [to_item(77, message)])
        await bench.settle()
        assert not bench.post.sent
        assert not bench.fatal
        bench.close()

    run(main())


def test_a_message_that_no_correct_peer_sends_is_logged_and_survived(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path)
        await bench.lead()
        bench.hear(2, APPEND)  # a second leader of one term
        bench.hear(9, APPEND_RESPONSE, index=1)  # no member any more, as far as it is known here
        assert [record.levelname for record in caplog.records] == ["WARNING"]
        assert "message refused group=1 peer=2 peer_shard=0" in caplog.messages[0]
        bench.propose("a")
        bench.acknowledge(2)
        await until(lambda: bench.heard)
        assert not bench.fatal
        bench.close()

    run(main())


def test_a_log_that_forgot_what_was_synced_stops_its_group_alone(tmp_path: Path) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, (1, 2))
        words = bench.replica(1).words
        bench.hear(2, APPEND, term=1, entries=[entry(1, 1)])
        await bench.settle()
        bench.forget()
        bench.hear(2, HEARTBEAT, commit=9)
        assert words[GroupCounter.STATE] == GroupState.DAMAGED
        assert [*bench.owner.condemned] == [1]
        assert "commit index 9 is beyond the last index 1" in str(bench.owner.condemned[1])
        # It would hear of no other leader, so routers are to ask the other members.
        assert bench.routes == [(1, 0, 1)]
        # It neither votes nor acknowledges; the other group does.
        for group in (1, 2):
            message = Message(kind=APPEND, to=1, sender=2, term=2, entries=[entry(1, 1)])
            bench.engine.receive(2, 0, [to_item(group, message)])
        await bench.settle()
        assert (bench.post.kinds(1), bench.post.kinds(2)) == ([], [APPEND_RESPONSE])
        assert not bench.fatal
        bench.close()

    run(main())


# ---- the disk in order -----------------------------------------------------------------------


def test_a_log_found_corrupt_on_read_stops_only_its_group(
    tmp_path: Path,
) -> None:
    """Sealed segments are not verified at start: the damage shows when the entries are applied."""

    async def write() -> None:
        bench = EngineBench(tmp_path, (1, 2), members=(1,))
        await bench.lead(1, 2)
        bench.propose("early", 2)
        for number in range(3):
            bench.propose(f"{number}" + "x" * (SEGMENT_BYTES // 2))
            await bench.settle()
        bench.close()

    run(write())
    sealed = tmp_path / "wal" / f"{1:020d}.log"
    content = bytearray(sealed.read_bytes())
    content[content.index(b"0xxx") + 10] ^= 1
    sealed.write_bytes(content)

    async def read() -> None:
        bench = EngineBench(tmp_path, (1, 2), members=(1,))
        damaged = bench.replica(1)
        for _ in range(3 * ELECTION_TIMEOUT_TICKS):
            bench.engine.tick()
            await bench.settle()
        assert [*bench.owner.condemned] == [1]
        assert damaged.is_condemned
        assert 1 not in bench.engine.replicas
        assert bench.shared.group_words(1)[GroupCounter.STATE] == GroupState.DAMAGED
        assert str(sealed) in str(bench.store.damage_of(1))
        assert [u.payload for u in bench.machines[2].updates] == [b"early"]
        bench.propose("later", 2)
        await bench.settle()
        assert bench.heard[-1] == "later applied 4"
        # Messages of peers find nobody.
        late = Message(kind=HEARTBEAT, to=1, sender=2, term=9)
        bench.engine.receive(2, 0, [to_item(1, late)])
        assert not bench.fatal
        bench.close()

    run(read())


def test_a_corrupt_log_stops_only_its_replica_in_any_operation(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        bench = EngineBench(tmp_path, (1, 2), members=(1,))
        await bench.lead(1, 2)
        asked: list[int] = []

        def ask(replica: Replica) -> None:
            asked.append(replica.group)
            if replica.group == 1:
                raise CorruptionError(Damage(tmp_path, 0, "a byte is wrong"), 1)

        bench.engine.for_each_in((1, 77, 2), ask)  # of 77 there is no replica here
        assert asked == [1, 2]
        assert list(bench.engine.replicas) == [2]
        bench.engine.for_each(ask)
        assert asked == [1, 2, 2]
        assert not bench.fatal

        def others(replica: Replica) -> None:
            raise CorruptionError(Damage(tmp_path, 0, "a byte is wrong"), None)

        with pytest.raises(CorruptionError, match="every group"):
            bench.engine.for_each(others)
        bench.close()

    run(main())
