"""The services of one shard, whole, on a loop of the test: peers are real links, disks are real."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_transport import Channel
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.routing.requests import Request
from rafterd.multiraft.shared import SharedState
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import (
    RunningServices,
    damage,
    make_config,
    make_peer,
    segment_of,
    write_log,
    write_request,
)
from tests.support.waiting import until

# ---- damage ----------------------------------------------------------------------------------


def test_a_damaged_group_is_not_served_and_the_others_are(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        payloads = {g: [pack_payload(1, [Batch(g, 1, 1, 1, [[b"SET", b"k%d" % g, b"v"]])])]
                    for g in (1, 2, 3)}  # fmt: skip
        write_log(tmp_path, payloads)
        config = make_config(tmp_path, groups=3)
        damage(segment_of(config), payloads[2][0])
        async with RunningServices(config) as running:
            assert sorted(running.services.engine.replicas) == [0, 1, 3]
            await running.lead()
            assert running.services.is_replayed()
            running.services.publish()
            states = [running.shared.get_group(group, GroupCounter.STATE) for group in (1, 2, 3)]
            assert states == [GroupState.SERVING, GroupState.DAMAGED, GroupState.SERVING]
            assert running.shared.get_group(1, GroupCounter.KEYS) == 1
            (text,) = [
                text for text in caplog.messages if "out of service" in text and "its log" in text
            ]
            assert text.startswith("group out of service group=2 ")
            assert str(segment_of(config)) in text
            assert "offset" in text
            assert not running.fatal

    run(main())


def test_a_compacted_group_without_a_snapshot_is_not_served(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        write_log(tmp_path, {1: [b"one"], 2: []}, cut={1: 1})
        async with RunningServices(make_config(tmp_path)) as running:
            assert list(running.services.engine.replicas) == [0, 2]
            await running.lead()
            assert running.services.is_replayed()
            running.services.publish()
            states = [running.shared.get_group(group, GroupCounter.STATE) for group in (1, 2)]
            assert states == [GroupState.DAMAGED, GroupState.SERVING]
            assert 'group out of service group=1 error="its log begins at index 2' in caplog.text

    run(main())


# ---- snapshots and replay ----------------------------------------------------------------------


def test_a_start_loads_snapshots_and_keeps_its_heartbeat(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, groups=1, snapshot__log_entries=2)

        async def write(running: RunningServices, count: int) -> None:
            await running.lead()
            machine = running.machine(1)
            keys = machine.key_count
            for number in range(keys + 1, keys + count + 1):
                batch = Batch(1, 5, number, number, [[b"SET", b"k%d" % number, b"v"]])
                running.services.host.services[1].submit(Request(batch, number, 1, None))
                await until(lambda number=number: machine.key_count == number)  # type: ignore[misc]

        async with RunningServices(config) as first:
            await write(first, 3)
            first.services.publish()
            await until(lambda: first.services.host.snapshot_store.newest(1))
            await write(first, 1)
            digest = first.machine(1).hash()
        async with RunningServices(config) as second:
            # Once for each chunk that is read; each of these snapshots has one.
            taken = second.services.host.snapshot_store.groups()
            assert 1 in taken
            assert second.shared.get(0, Counter.HEARTBEAT) == len(taken)
            replica = second.services.engine.replicas[1]
            assert replica.applied.index == 4
            await second.lead()
            assert second.services.is_replayed()
            # The last entry may have to be committed anew, by one of the new term.
            await until(lambda: second.machine(1).key_count == 4)
            assert second.machine(1).hash() == digest

    run(main())


# ---- elections ---------------------------------------------------------------------------------


def test_a_shard_that_starts_again_over_an_emptied_log_serves_none_of_its_groups(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        write_log(tmp_path, {1: [], 2: []})
        config = make_config(tmp_path, groups=2)
        segment_of(config).unlink()
        async with RunningServices(config) as running:
            assert not running.services.engine.replicas
            running.services.publish()
            states = [running.shared.get_group(group, GroupCounter.STATE) for group in (1, 2)]
            assert states == [GroupState.DAMAGED, GroupState.DAMAGED]
        assert any("has no segment left" in text for text in caplog.messages)

    run(main())


# ---- peers -----------------------------------------------------------------------------------


# ---- counters and the end --------------------------------------------------------------------


def test_shard_counters_are_published(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=1)
        async with RunningServices(config) as running, make_peer(config, 2) as peer:
            await peer.until_up(1)
            peer.send(1, 0, Channel.REQUEST, write_request())
            await peer.recorder.until(lambda: bool(peer.recorder.of(Channel.REPLY)))
            running.services.publish()
            words = running.shared.counter_words(0)
            assert words[Counter.PEER_FRAMES_RECEIVED_TOTAL] >= 1
            assert words[Counter.PEER_FRAMES_SENT_TOTAL] >= 1
            assert words[Counter.PEER_LINKS_UP] == 1

    run(main())


def test_keys_past_their_deadline_are_removed_by_the_leader(tmp_path: Path) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path, groups=1)) as running:
            await running.lead()
            services = running.services
            command = [b"SET", b"k", b"v", b"PXAT", b"1000"]
            keep = [b"SET", b"k2", b"v", b"PX", b"20"]
            request = Request(Batch(1, 5, 1, 1, [command, keep]), 1, 1, None)
            services.host.services[1].submit(request)
            await until(lambda: running.machine(1).expires_count)

            def removed() -> bool:
                services.expiration.expire_due_keys()
                return not running.machine(1).key_count

            await until(removed)

    run(main())


def test_a_shard_is_not_drained_while_clients_of_another_shard_wait(tmp_path: Path) -> None:
    """Otherwise commands that the other shard has forwarded would get no reply."""

    async def main() -> None:
        shared = SharedState(2, 2)
        config = make_config(tmp_path, shards=2, groups=2)
        async with RunningServices(config, shared=shared) as running:
            await running.lead()
            running.services.drain.begin()
            assert running.services.drain.is_drained()
            shared.set_counter(1, Counter.CLIENTS, 1)
            assert not running.services.drain.is_drained()
            shared.set_counter(1, Counter.CLIENTS, 0)
            assert running.services.drain.is_drained()

    run(main())
