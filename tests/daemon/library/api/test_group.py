"""Calls of a group: what they wait for, and what they say when it does not come."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import pytest

from rafter_storage.errors import StorageError
from rafterd import read_export
from rafterd.library.api.errors import (
    GroupError,
    GroupFailed,
    NodeClosed,
    NotExecuted,
    OutcomeUnknown,
)
from rafterd.library.api.group import Group
from rafterd.library.api.node import Node
from tests.daemon.library.api.kit import closed, configs, started
from tests.daemon.multiraft.machines import Counter, Ledger
from tests.support.waiting import until


@pytest.mark.slow
def test_without_a_majority_the_error_states_the_outcome(tmp_path: Path) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 3)[1]) as node:
            group = await node.open_group(1, Counter)
            assert group.leader is None
            for call in (group.read("value", timeout=0.2), group.transfer(2, timeout=0.2)):
                with pytest.raises(NotExecuted):
                    await call
            with pytest.raises((NotExecuted, OutcomeUnknown)):
                await group.propose(b"1", timeout=0.2)
            with pytest.raises(NotExecuted, match="the replica is empty"):
                await group.read("value", stale=True, timeout=0.2)

    asyncio.run(main())


@pytest.mark.slow
def test_a_stale_read_never_sees_a_partly_restored_snapshot(tmp_path: Path) -> None:
    restoring, proceed = threading.Event(), threading.Event()

    class Slow(Counter):
        def restore(self, chunks: Iterable[bytes]) -> None:
            self.value = -1
            restoring.set()
            assert proceed.wait(30)
            super().restore(chunks)

    async def main() -> None:
        both = configs(tmp_path, 2)
        async with Node(both[1]) as first, Node(both[2]) as second:
            group = await first.open_group(1, Counter, members=[1])
            for _ in range(3):
                await group.propose(b"5")
                await group.snapshot()
            added = await second.open_group(1, Slow, members=[1])
            adding = asyncio.ensure_future(group.add(2, both[2].peers[2]))
            try:
                await until(restoring.is_set)
                reading = asyncio.ensure_future(added.read("value", stale=True, timeout=30))
                with pytest.raises(NotExecuted, match="restoring a snapshot"):
                    await added.read("value", stale=True, timeout=0.05)
            finally:
                proceed.set()
            assert await reading == 15
            await adding

    asyncio.run(main())


@pytest.mark.slow
def test_an_exported_state_can_start_a_new_group(tmp_path: Path) -> None:
    def make() -> Counter:
        counter = Counter()
        counter.restore(read_export(tmp_path / "exported"))
        return counter

    async def main() -> None:
        config = configs(tmp_path, 1)[1]
        async with Node(config) as node:
            group = await node.open_group(1, Counter)
            await group.propose(b"5")
            await group.export(tmp_path / "exported")
            with pytest.raises(StorageError, match="exists"):
                await group.export(tmp_path / "exported")
            other = await node.open_group(2, make)
            assert await other.propose(b"1") == 6
        async with Node(config) as node:
            other = await node.open_group(2, make)
            assert await other.read("value") == 6

    asyncio.run(main())


def test_invalid_arguments_are_refused_at_once(tmp_path: Path) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            group = await node.open_group(1, Counter)
            with pytest.raises(ValueError, match="16777216 are allowed"):
                await group.propose(bytes(17 << 20))
            with pytest.raises(ValueError, match="can not serialize 'object'"):
                await group.read(object())
            with pytest.raises(GroupError, match="AssertionError"):
                await group.read("nonsense")
            with pytest.raises(ValueError, match=r"address = 'nowhere': .*expected host:port"):
                await group.add(2, "nowhere")
            for call in (group.add(-1, "127.0.0.1:1"), group.remove(70_000)):
                with pytest.raises(ValueError, match="must be from 1 to 65535"):
                    await call
            with pytest.raises(ValueError, match="group 1 is open already"):
                await node.open_group(1, Counter)
            first, second = await asyncio.gather(
                node.open_group(2, Counter), node.open_group(2, Counter), return_exceptions=True
            )
            assert isinstance(first, Group)
            assert isinstance(second, ValueError)
            with pytest.raises(ValueError, match="must be from 1 to"):
                await node.open_group(0, Counter)
        with pytest.raises(NodeClosed):
            await group.propose(b"1")

    asyncio.run(main())


def test_a_call_that_is_cancelled_disturbs_no_other(tmp_path: Path) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            group = await node.open_group(1, Counter)
            tasks = [asyncio.create_task(group.propose(b"1")) for _ in range(20)]
            await asyncio.sleep(0)
            for task in tasks[::2]:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
            assert all(isinstance(result, asyncio.CancelledError) for result in results[::2])
            assert all(isinstance(result, int) for result in results[1::2])
            async with asyncio.timeout(10):
                while node.metrics()["calls_waiting"]:
                    await node.next_look()

    asyncio.run(main())


class Careless(Counter):
    """Returns what it has at hand."""

    def query(self, question: object) -> Any:
        return {1, 2} if question == "set" else {"values": (self.value, 2**63)}

    def apply(self, commands: Sequence[bytes]) -> list[Any]:
        return [2**number for number in super().apply(commands)]


@pytest.mark.slow
def test_results_are_equal_on_all_nodes_and_unencodable_ones_are_harmless(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        nodes = [Node(config) for config in configs(tmp_path, 3).values()]
        groups = await started(nodes, Careless)
        for number, group in enumerate(groups):
            with pytest.raises(GroupError, match="executed, but its result cannot be sent"):
                await group.propose(b"64" if number == 0 else b"1")
            with pytest.raises(GroupError, match="'set'"):
                await group.read("set")
            answer = await group.read("value")
            assert answer == {"values": [64 + number, 2**63]}
            async with asyncio.timeout(10):
                while await group.read("value", stale=True) != answer:
                    await nodes[number].next_look()
        await closed(nodes)

    asyncio.run(main())


class Fickle(Counter):
    """Returns, as its snapshot, what it is given, or raises that."""

    given: Any = None

    def snapshot(self) -> Any:
        if isinstance(self.given, Exception):
            raise self.given
        return self.given


class ClosedLate:
    """Raises only when it is closed."""

    def chunks(self) -> list[bytes]:
        return [b"[1, 1]"]

    def close(self) -> None:
        raise OSError("as planned")


@pytest.mark.slow
def test_a_failed_snapshot_affects_nothing_else(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            machine = Fickle()
            group = await node.open_group(1, lambda: machine)
            await group.propose(b"1")
            for given, reason in [
                (KeyError("as planned"), "KeyError"),
                (b"no list", "bytes, not int"),
                (["text"], "bytes, not str"),
                (ClosedLate(), "OSError"),
            ]:
                machine.given = given
                with pytest.raises(GroupError, match=f"no snapshot: the machine raised.*{reason}"):
                    await group.snapshot()
            machine.given = [b"[1, ", bytearray(b"1]")]
            assert (await group.snapshot()).index > 0
            assert await group.propose(b"1") == 2

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EIO])
def test_the_status_warns_while_snapshots_cannot_be_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            group = await node.open_group(1, Counter)
            await group.propose(b"1")
            with monkeypatch.context() as patch:
                patch.setattr(Path, "rename", refuse)
                taking = asyncio.create_task(group.snapshot())
                await until(lambda: group.status().warning)
                assert group.status().warning.startswith("snapshots fail, so the log grows: ")
                assert os.strerror(code) in group.status().warning
            await taking
            assert not group.status().warning

    asyncio.run(main())


def test_a_group_whose_opening_was_cancelled_can_be_opened(tmp_path: Path) -> None:
    async def main() -> None:
        ledgers: list[Ledger] = []
        made, proceed = threading.Event(), threading.Event()

        def make() -> Ledger:
            assert all(ledger.is_closed for ledger in ledgers)
            ledgers.append(Ledger(tmp_path / "ledger"))
            made.set()
            assert proceed.wait(10)
            return ledgers[-1]

        async with Node(configs(tmp_path, 1)[1]) as node:
            opening = asyncio.create_task(node.open_group(1, make))
            await asyncio.to_thread(made.wait, 10)
            opening.cancel()
            proceed.set()
            with pytest.raises(asyncio.CancelledError):
                await opening
            group = await node.open_group(1, make)
            assert await group.propose(b"1") == 1
            assert len(ledgers) == 2

    asyncio.run(main())


def test_a_group_that_was_closed_can_be_opened_again(tmp_path: Path) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            group = await node.open_group(1, Counter)
            assert await group.propose(b"3") == 3
            await node.close_group(1)
            group = await node.open_group(1, Counter)
            assert await group.propose(b"4") == 7
            closing = asyncio.create_task(node.close_group(1))
            await asyncio.sleep(0)
            closing.cancel()
            # It goes on without the caller, and this waits for its end.
            await node.close_group(1)
            with pytest.raises(GroupFailed, match="it is not open here"):
                await group.read("value", stale=True)
            group = await node.open_group(1, Counter)
            assert await group.read("value") == 7

    asyncio.run(main())


def test_a_node_that_is_closed_while_a_group_is_opened_waits_for_its_machine(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        ledgers: list[Ledger] = []
        made, proceed = threading.Event(), threading.Event()

        def make() -> Ledger:
            ledgers.append(Ledger(tmp_path / "ledger"))
            made.set()
            assert proceed.wait(10)
            return ledgers[-1]

        node = Node(configs(tmp_path, 1)[1])
        await node.start()
        opening = asyncio.create_task(node.open_group(1, make))
        await asyncio.to_thread(made.wait, 10)
        closing = asyncio.create_task(node.close())
        await until(lambda: node._runtime and node._runtime.host.groups._is_ended)
        proceed.set()
        with pytest.raises(NodeClosed):
            await opening
        await closing
        assert ledgers[0].is_closed

    asyncio.run(main())


def test_a_call_from_another_thread_is_refused_and_not_executed(tmp_path: Path) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            group = await node.open_group(1, Counter)
            calls: list[Any] = [
                group.propose(b"1"), group.read("value", stale=True), group.remove(2),
                group.transfer(), group.snapshot(), group.wait_for("value"),
                group.while_leading(asyncio.sleep), anext(node.events()),
                node.open_group(2, Counter), node.close_group(1), node.close(),
            ]  # fmt: skip
            for call in calls:
                with pytest.raises(RuntimeError, match=r"use rafterd\.SyncNode"):
                    await asyncio.to_thread(asyncio.run, call)
            assert await group.read("value") == 0

    asyncio.run(main())


@pytest.mark.slow
def test_a_task_follows_the_leader_and_ends_with_the_majority(tmp_path: Path) -> None:
    terms: list[int] = []
    active: set[int] = set()

    async def lead(node: int, group: Group) -> None:
        async def task(term: int) -> None:
            assert await group.read("value", stale=True) == 5
            terms.append(term)
            active.add(node)
            try:
                await asyncio.Event().wait()
            finally:
                active.remove(node)

        with pytest.raises(NodeClosed):
            await group.while_leading(task)

    async def main() -> None:
        nodes = [Node(config) for config in configs(tmp_path, 3).values()]
        groups = await started(nodes)
        waiting = asyncio.gather(*(group.wait_for("value") for group in groups))
        await groups[0].propose(b"5")
        assert await waiting == [5, 5, 5]
        leading = asyncio.gather(*(lead(*pair) for pair in enumerate(groups, 1)))
        for leader in (2, 1, 2):
            await groups[0].transfer(leader)
            await until(lambda: active == {leader})  # noqa: B023
        await closed([nodes[0], nodes[2]])
        await until(lambda: not active)
        await closed(nodes)
        await leading
        assert len(terms) >= 3
        assert terms == sorted(set(terms))

    asyncio.run(main())


def test_the_result_or_error_of_a_leader_task_reaches_the_caller(tmp_path: Path) -> None:
    async def main() -> None:
        async with Node(configs(tmp_path, 1)[1]) as node:
            group = await node.open_group(1, Counter)
            assert await group.while_leading(lambda _: group.propose(b"7")) == 7
            with pytest.raises(GroupError, match="the machine raised"):
                await group.while_leading(group.read)

    asyncio.run(main())
