"""Parts of logs and snapshots, as a shard with real disks answers them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgpack
import pytest

from rafter_core.sessions.batch import Batch
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_transport.payload import PayloadError
from rafterd.multiraft.routing.requests import Request
from rafterd.serving import archive_parts
from rafterd.serving.archive_parts import PART_BYTES, ArchiveParts
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import RunningServices, make_config
from tests.support.waiting import until

VALUE = b"x" * 60_000
ALL = (1 << 63) - 1


class Reader:
    """Asks for what group 1 has."""

    def __init__(self, running: RunningServices) -> None:
        self.running = running
        self.machine = running.machine(1)
        self.parts: ArchiveParts = running.services.backups.archive

    async def write(self, count: int) -> None:
        keys = self.machine.key_count
        for number in range(keys + 1, keys + count + 1):
            batch = Batch(1, 5, number, number, [[b"SET", b"k%d" % number, VALUE]])
            self.running.services.host.services[1].submit(Request(batch, number, 1, None))
            await until(lambda number=number: self.machine.key_count == number)  # type: ignore[misc]
        await until(lambda: not self.machine.is_mid_entry)  # the session records the result last

    async def take_snapshot(self) -> int:
        """Return its index, once the log names it."""
        host = self.running.services.host
        index = host.engine.replicas[1].applied.index

        def is_taken() -> bool:
            if host.store.metadata(1).snapshot_index >= index:
                return True
            host.snapshots.request(1)  # ignored until the previous one has removed older files
            return False

        await until(is_taken)
        return host.store.metadata(1).snapshot_index

    def log(self, index: int, term: int, last: int = ALL) -> Any:
        answers: list[Any] = []
        self.parts.answer_log(1, [index, term, last], answers.append)
        return answers[0]

    async def snapshot(self, least: int, chunk: int) -> Any:
        answers: list[Any] = []
        self.parts.answer_snapshot(1, [least, chunk], answers.append)
        await until(lambda: answers)
        return answers[0]

    async def replay(self, machine: KeyValueMachine, index: int, term: int) -> int:
        """Apply all entries behind (index, term); return the number of parts."""
        parts = 0
        while True:
            data, index, term, ahead_ms = self.log(index, term)
            assert ahead_ms == 0
            unpacker = msgpack.Unpacker()
            unpacker.feed(data)
            fields = [*unpacker]
            if not fields:
                return parts
            assert fields[-2] == term
            first = index + 1 - len(fields) // 2
            machine.update(
                [Update(first + at, payload, None) for at, payload in enumerate(fields[1::2])]
            )
            assert len(data) < PART_BYTES + len(VALUE)
            parts += 1


def test_the_log_in_parts_leads_to_the_same_state(tmp_path: Path) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path, groups=1)) as running:
            await running.lead()
            reader = Reader(running)
            await reader.write(10)
            machine = KeyValueMachine()
            assert await reader.replay(machine, 0, 0) > 1
            assert machine.hash() == reader.machine.hash()
            _, index, term, _ = reader.log(0, 0, 3)
            assert index <= 3
            assert str(reader.log(index, term + 1)).startswith("-NOLOG "), "another history"

    run(main())


def test_a_snapshot_is_taken_on_request_and_the_log_continues_after_it(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, groups=1, snapshot__retained=1)
        async with RunningServices(config) as running:
            await running.lead()
            reader = Reader(running)
            await reader.write(10)
            least = running.services.engine.replicas[1].applied.index
            assert str(await reader.snapshot(least, 0)).startswith("-NOSNAPSHOT ")
            store = running.services.host.snapshot_store
            await until(lambda: store.newest(1))
            data, index, term, count = await reader.snapshot(least, 0)
            assert index >= least
            assert count > 1
            chunks = [data] + [(await reader.snapshot(index, at))[0] for at in range(1, count)]
            assert str(await reader.snapshot(least, count)).startswith("-ERR ")
            await until(lambda: str(reader.log(0, 0)).startswith("-NOLOG "))
            await reader.write(3)
            machine = KeyValueMachine()
            machine.recover_from_snapshot(chunks)
            assert await reader.replay(machine, index, term) > 0
            assert machine.hash() == reader.machine.hash()

    run(main())


def test_a_snapshot_that_is_being_read_outlives_its_successors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        config = make_config(tmp_path, groups=1, snapshot__retained=1)
        async with RunningServices(config) as running:
            await running.lead()
            reader = Reader(running)
            await reader.write(10)
            least = await reader.take_snapshot()
            _, index, term, count = await reader.snapshot(least, 0)
            await reader.write(1)
            newer = await reader.take_snapshot()
            await until(lambda: len([*tmp_path.glob("data/snapshots/*1/*")]) == 1)
            reader.parts.poll()
            assert (await reader.snapshot(least, count - 1))[1:] == [index, term, count]
            monkeypatch.setattr(archive_parts, "IDLE_SECONDS", -1)
            reader.parts.poll()
            assert (await reader.snapshot(least, 0))[1] == newer

    run(main())


def test_missing_data_may_be_requested_from_another_node(tmp_path: Path) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path, groups=1)) as running:
            reader = Reader(running)
            answers: list[Any] = []
            reader.parts.answer_snapshot(7, [0, 0], answers.append)
            reader.parts.answer_log(7, [0, 0, 1], answers.append)
            reader.parts.answer_snapshot(0, [0, 0], answers.append)
            reader.parts.answer_log(0, [0, 0, 1], answers.append)
            assert all(str(answer).startswith("-TRYAGAIN ") for answer in answers)
            for question in ([], [1, 2], [1, 2, "x"]):
                with pytest.raises(PayloadError):
                    reader.parts.answer_log(1, question, answers.append)
            with pytest.raises(PayloadError):
                reader.parts.answer_snapshot(1, [0], answers.append)

    run(main())
