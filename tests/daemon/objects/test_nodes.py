"""Proxies and the ready types on real nodes."""

import asyncio
import time
from typing import assert_type

import pytest

from rafterd import ClientGroup, Group, GroupError, GroupFailed, NodeClient, SyncNode
from rafterd.objects import (
    Change,
    Dict,
    HistoryLost,
    InvalidArgument,
    LeaseLost,
    Locks,
    Message,
    Queue,
    SyncDict,
    SyncLocks,
    SyncQueue,
    Unsupported,
    dict_state,
    proxy,
    replicated,
)
from tests.daemon.library.api.kit import Nodes, with_nodes
from tests.daemon.objects.kit import (
    Account,
    AsyncBank,
    Bank,
    Bank2,
    BankWithClose,
    Overdrawn,
    create,
)
from tests.support.waiting import eventually


async def mypy_checks_the_calls(group: Group, blocking: ClientGroup) -> None:
    """An unused `ignore` is an error too."""
    bank, awaited = proxy(Bank, blocking), proxy(AsyncBank, group)
    assert_type(bank.deposit("a", tag="b"), Account)
    assert_type(await awaited.balance("a"), int)
    assert_type(await Dict(group, Account).get("a"), Account | None)
    assert_type(SyncQueue(blocking, str).get(), Message[str])
    bank.deposit("a", "5")  # type: ignore[arg-type]
    await awaited.transfer("a", "b")  # type: ignore[call-arg]
    await awaited.withdraw("a")  # type: ignore[attr-defined]


async def restart(nodes, node, cls):
    await nodes.stop(node)
    return await nodes.open(node, replicated(cls), how="join_group")


@pytest.mark.slow
@with_nodes
async def test_a_rolling_upgrade_takes_effect_with_its_last_node(nodes):
    one, _, three = await create(nodes, replicated(Bank))
    await proxy(Bank, one, timeout=30).deposit("a", 5)
    with pytest.raises(Overdrawn):
        await proxy(Bank, three, timeout=30).transfer("a", "b", 6)
    one = await restart(nodes, 1, Bank2)
    await restart(nodes, 2, Bank2)
    assert (await proxy(Bank2, one, timeout=30).deposit("a")).balance == 6
    assert await one.read("version", timeout=30) == 1
    with pytest.raises(Unsupported, match="runs version 1"):
        await proxy(Bank2, one, timeout=0.5).opened_with()
    three = await restart(nodes, 3, Bank2)
    assert await proxy(Bank2, three, timeout=30).opened_with() == 6
    assert len((await one.check()).equal) == 1
    await three.wait_for("version", lambda number: number == 2)
    await three.snapshot()
    with pytest.raises(GroupFailed, match="has version 2"):
        await (await restart(nodes, 3, Bank)).wait_for("version", (9).__eq__)
    assert await proxy(Bank, one, timeout=30).balance("a") == 6
    three = await restart(nodes, 3, Bank2)
    assert await proxy(Bank2, three, timeout=30).balance("a") == 6


@pytest.mark.slow
@with_nodes
async def test_a_late_member_that_lacks_a_used_command_stops_and_never_votes(nodes):
    (group,) = await create(nodes, replicated(BankWithClose), (1,))
    bank = proxy(BankWithClose, group, timeout=30)
    await bank.deposit("a")
    assert await bank.close("a") == 1
    adding = asyncio.create_task(group.add(2, nodes.address(2)))
    await nodes.start(2, (1, 2))
    with pytest.raises(GroupFailed, match="has executed `close`"):
        await (await nodes[2].join_group(1, replicated(Bank))).wait_for("version", (9).__eq__)
    await bank.deposit("b")
    assert (await bank.close("b"), group.members.voters) == (1, (1,))
    await nodes.stop(2)
    await nodes.open(2, replicated(BankWithClose), (1, 2), "join_group")
    await adding


@pytest.mark.slow
@with_nodes
async def test_a_listing_and_a_watch_miss_nothing(nodes, monkeypatch):
    monkeypatch.setattr(dict_state, "PAGE_MAX", 2)
    (group,) = await create(nodes, Dict.machine, (1,))
    numbers = Dict(group, int, timeout=30)

    async def write():
        for number in range(40):
            await numbers.set(f"k{number % 9}", number)

    writing = asyncio.create_task(write())
    while not writing.done():
        listing = await numbers.items("k")
        assert listing == {f"k{number % 9}": number for number in range(listing.revision)}
    await numbers.set("other", 0)
    await numbers.set("k0", -1, ttl=0.05)
    watch = numbers.watch("k", after=0)
    changes = [await anext(watch) for _ in range(42)]
    assert [each.value for each in changes] == [*range(40), -1, None]
    assert changes[-1] == Change(43, "k0", None, is_expired=True)
    with pytest.raises(HistoryLost):
        await anext(numbers.watch(after=44))
    await numbers.set("brief", 1, ttl=0.001)
    await asyncio.sleep(0.005)
    assert await numbers.get("brief") is None

    tables = Dict(group, dict[str, int])
    assert await tables.compare_and_set("t", None, {"a": 1, "b": 2})
    assert not await tables.compare_and_set("t", {"a": 1}, {})
    with pytest.raises(GroupError, match="another type"):
        await numbers.get("t")
    assert await tables.compare_and_set("t", {"b": 2, "a": 1}, None)
    with pytest.raises(InvalidArgument):
        await numbers.set("k0", "text")
    with pytest.raises(Unsupported):
        await Queue(group, int, timeout=1).put(1)


@pytest.mark.long
@with_nodes
async def test_a_held_lock_is_renewed_and_its_block_is_cancelled_when_it_is_lost(nodes):
    one, two = await create(nodes, Locks.machine, (1, 2))
    locks, others = Locks(one, timeout=30), Locks(two, timeout=30)
    async with locks.hold("a", ttl=3) as lease:
        with pytest.raises(TimeoutError):
            await others.acquire("a", timeout=3.1)
        waiting = asyncio.create_task(others.acquire("a", ttl=0.3))
    assert (await waiting).token > lease.token
    with pytest.raises(LeaseLost):  # noqa: PT012
        async with locks.hold("a", ttl=0.5):
            await nodes[2].close_group(1)
            await asyncio.Future()


def test_all_work_with_a_sync_node_and_a_client(tmp_path_factory):
    path = tmp_path_factory.mktemp("objects")
    config = Nodes(path).config(1, (1,), socket=path / "socket")
    with SyncNode(config) as node, NodeClient(path / "socket") as client:
        makes = replicated(Bank), SyncDict.machine, SyncLocks.machine, SyncQueue.machine
        own = [node.create_group(n, make, threaded=n > 2) for n, make in enumerate(makes, 1)]
        for groups in (own, [client.group(n) for n in (1, 2, 3, 4)]):
            bank = proxy(Bank, groups[0], timeout=30)
            assert bank.deposit("a").balance == proxy(Bank, groups[0], stale=True).balance("a")
            with pytest.raises(Overdrawn):
                bank.transfer("a", "b", 9)
            with pytest.raises(AttributeError, match="not a command or query of Bank"):
                _ = bank.accounts

            names = SyncDict(groups[1], str, timeout=30)
            revision = names.set("key", "value", ttl=0.05)
            assert next(names.watch(after=revision)).is_expired
            assert (names.items(), names.size(), names.delete("key")) == ({}, 0, False)

            locks = SyncLocks(groups[2], timeout=30)
            with locks.hold("a") as lease:
                assert locks.holder("a") == lease.token
            assert locks.holder("a") is None
            with pytest.raises(LeaseLost), locks.hold("a") as lease:
                locks.release(lease)

            jobs = SyncQueue(groups[3], Account, timeout=30)
            number, began = jobs.put(Account(1, {"x"})), time.monotonic()
            first, second = jobs.get(ack_within=0.05), jobs.get()
            assert time.monotonic() - began > 0.045
            assert second == Message(number, 2, Account(1, {"x"}))
            assert (jobs.ack(first), jobs.ack(second), jobs.size()) == (False, True, (0, 0))
            with pytest.raises(TimeoutError):
                jobs.get(timeout=0)
        with pytest.raises(TypeError, match="needs SyncDict"):
            Dict(own[1], str)


@pytest.mark.slow
@with_nodes
async def test_a_rebuilt_replica_answers_no_stale_read_before_it_has_loaded_its_snapshot(nodes):
    groups = await create(nodes, replicated(Bank))
    for _ in range(2):  # the second snapshot compacts the log
        await proxy(AsyncBank, groups[0], timeout=30).deposit("ann")
        for group in groups:
            await group.catch_up(timeout=30)
            await group.snapshot()
    replicas = nodes[3]._runtime.host.engine.replicas
    old = replicas[1]
    rebuilding = asyncio.create_task(nodes[3].rebuild_group(1))
    await eventually(lambda: replicas.get(1, old) is not old and replicas[1].node.last_index)
    reply = await groups[2].read(Bank.balance.encode("ann"), stale=True, timeout=30)
    assert Bank.balance.decode(reply) == 2
    await rebuilding
