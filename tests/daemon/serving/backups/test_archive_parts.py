"""Parts of logs and snapshots, as a shard with real disks answers them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_transport.payload import PayloadError
from rafterd.serving.backups import archive_parts
from tests.daemon.engine_bench import run
from tests.daemon.serving.kit import Reader
from tests.daemon.shard_kit import RunningServices, make_config
from tests.support.waiting import until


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
