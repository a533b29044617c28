"""Callers that wait for a lock, a message or a change."""

import asyncio
import contextlib
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from rafterd import AsyncNodeClient, NodeClient, NodeClosed
from rafterd.library.api import observer
from rafterd.objects import (
    Change,
    Dict,
    Locks,
    LocksState,
    Queue,
    QueueState,
    SyncDict,
    SyncLocks,
    SyncQueue,
    UndecodableValue,
    Unsupported,
    lines,
    link,
    waiting,
)
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import Replica, create
from tests.support.waiting import until


def join(call, owner):
    return call(LocksState.acquire_or_wait, "lock", owner, 100)[0]


def called(call, *owners):
    return [each for each in owners if call(LocksState.is_called, each, "lock", 0)]


def test_a_free_lock_goes_to_the_first_waiter_only():
    call = Replica(LocksState)
    token = join(call, b"a")
    assert [join(call, each) for each in (b"b", b"c", b"d", b"b")] == [None] * 4
    call(LocksState.release, "lock", token)
    call.restart()
    assert called(call, b"b", b"c", b"d") == [b"b"]
    assert join(call, b"a") is join(call, b"c") is call(LocksState.acquire, "lock", b"e", 1) is None
    call(LocksState.withdraw, "lock", b"b")
    assert join(call, b"c")
    call.now += 100
    call.settle()
    assert called(call, b"d", b"a") == [b"d"]


def test_any_number_of_dead_waiters_delay_a_lock_by_two_turns():
    call = Replica(LocksState)
    token = join(call, b"holder")
    for owner in [*(b"%d" % n for n in range(50)), b"first", b"second"]:
        join(call, owner)
    call(LocksState.release, "lock", token)
    call.now += lines.CALLED_WAITER_SECONDS
    call.settle()
    assert called(call, b"first", b"second") == [b"first", b"second"]
    assert join(call, b"second") is join(call, b"first") is None
    call.now += lines.CALLED_WAITER_SECONDS
    assert join(call, b"second") is None
    assert join(call, b"first")


def test_the_line_of_a_queue_is_bounded_and_has_as_many_turns_as_messages(monkeypatch):
    monkeypatch.setattr(lines, "WAITERS_MAX", 3)
    call = Replica(QueueState)

    def take(consumer):
        return call(QueueState.take_or_wait, consumer, 500)[0]

    assert [*map(take, [b"a", b"b", b"c", b"d"])] == [None] * 4
    assert not call(QueueState.is_called, b"d", 0)
    for value in (b"1", b"2"):
        call(QueueState.put, value)
    assert take(b"c") is call(QueueState.take, 5) is None
    assert [take(b"b"), take(b"a")] == [(1, 1, b"1"), (2, 1, b"2")]
    call.now += lines.PLACE_SECONDS
    call.settle()
    assert call.machine.state._lines == lines.Lines()


def test_a_log_of_release_4_has_no_lines():
    call = Replica(LocksState, release=4)
    assert b"_lines" not in b"".join(call.machine.snapshot().chunks())
    with pytest.raises(Unsupported):
        join(call, b"a")
    call.settle()
    assert join(call, b"a")


@pytest.fixture
def _no_polling(monkeypatch):
    monkeypatch.setattr(observer, "WAIT_SECONDS", 1000)
    monkeypatch.setattr(lines, "CALLED_WAITER_SECONDS", 100)
    monkeypatch.setattr(link, "WAIT_SECONDS_MAX", 1000)
    monkeypatch.setattr(waiting, "LEAVE_SECONDS", 30)


def waiters(nodes):
    return len(nodes[1].machine_of(1).machine.state._lines.expiring)


@pytest.mark.slow
@pytest.mark.usefixtures("_no_polling")
@pytest.mark.parametrize("threaded", [False, True])
@with_nodes
async def test_waiters_get_a_lock_in_order_and_those_that_give_up_delay_nobody(nodes, threaded):
    locks = Locks(await nodes.open(1, Locks.machine, (1,), threaded=threaded), timeout=30)
    order, tasks, lease = [], [], await locks.acquire("a", ttl=1000)

    async def work(number):
        for _ in range(2):
            async with locks.hold("a", ttl=1000):
                order.append(number)
                await until(lambda: len(order) > 3 or waiters(nodes) == 2)

    with pytest.raises(TimeoutError):
        await locks.acquire("a", timeout=0.01)
    await until(lambda: waiters(nodes) == 0)
    for number in range(4):
        tasks.append(asyncio.create_task(work(number)))
        await until(lambda: waiters(nodes) == len(tasks))
    tasks.pop(0).cancel()
    await until(lambda: waiters(nodes) == 3)
    await locks.release(lease)
    await asyncio.wait_for(asyncio.gather(*tasks), 60)
    assert order == [1, 2, 3] * 2


@pytest.mark.usefixtures("_no_polling")
@with_nodes
async def test_the_next_waiter_is_not_behind_the_next_command_of_the_last_holder(nodes):
    locks = Locks(await nodes.open(1, Locks.machine, (1,)), timeout=30)
    lease = await locks.acquire("a", ttl=1000)
    following = asyncio.create_task(locks.acquire("a", ttl=1000))
    await until(lambda: waiters(nodes) == 1)
    await locks.renew(lease)
    await locks.release(lease)
    other = await locks.acquire("b", ttl=1000)
    assert (await following).token < other.token


@pytest.mark.usefixtures("_no_polling")
@with_nodes
async def test_consumers_and_watches_are_woken_by_the_entry(nodes):
    jobs, tasks = Queue((await create(nodes, Queue.machine, (1,)))[0], int, timeout=30), []
    numbers = Dict(await nodes[1].create_group(2, Dict.machine), int, timeout=30)
    await numbers.size()
    await jobs.size()
    watching = asyncio.ensure_future(anext(numbers.watch(after=0)))
    for _ in range(3):
        tasks.append(asyncio.create_task(jobs.get()))
        await until(lambda: waiters(nodes) == len(tasks))
    async with asyncio.timeout(waiting.CONFIRM_SECONDS / 2):
        for number, task in enumerate(tasks):
            await jobs.put(number)
            assert (await task).value == number
        await numbers.set("a", 1)
        assert (await watching).key == "a"


@pytest.mark.slow
@with_nodes
async def test_a_follower_of_a_ready_type_needs_no_heartbeat_to_wake_a_waiter(nodes):
    groups = await create(nodes, Queue.machine)
    await Queue(groups[0], int, timeout=30).size()
    await groups[0].transfer(2, timeout=30)
    for node in (1, 2, 3):
        nodes[node].runtime.host.tick = lambda: None
    getting = asyncio.create_task(Queue(groups[0], int, timeout=30).get())
    await until(lambda: nodes[2].machine_of(1).machine.state._lines.waiting)
    await Queue(groups[1], int, timeout=30).put(7)
    assert (await asyncio.wait_for(getting, 30)).value == 7


@pytest.mark.slow
@with_nodes
async def test_the_waits_of_clients_outlast_a_restart_of_their_node(nodes):
    async def start():
        node = await nodes.start(1, (1,), socket=path)
        await asyncio.sleep(0.5)
        makes = Queue.machine, Locks.machine, Dict.machine
        one, two, three = [await node.create_group(n, each) for n, each in enumerate(makes, 1)]
        return Queue(one, int, timeout=30), Locks(two, timeout=30), Dict(three, int, timeout=30)

    async def hold(locks):
        await locks.release(await locks.acquire("a"))

    def hold_blocking(locks):
        locks.release(locks.acquire("a"))

    async with contextlib.AsyncExitStack() as stack:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "socket"
        client, awaited = stack.enter_context(NodeClient(path)), AsyncNodeClient(path)
        stack.push_async_callback(awaited.close)
        pool, loop = stack.enter_context(ThreadPoolExecutor(3)), asyncio.get_running_loop()
        with pytest.raises(NodeClosed):  # a wrong path is no restart
            await Queue(awaited.group(1), int, timeout=0.01).get()
        _, locks, _ = await start()
        lease = await locks.acquire("a", ttl=1000)
        own, others = ([each.group(n) for n in (1, 2, 3)] for each in (awaited, client))
        for one, other in zip(own, others, strict=True):
            await one.read("version", timeout=30)
            await loop.run_in_executor(pool, other.status)
        watch = SyncDict(others[2], int, timeout=0.2).watch(after=0)
        waits = asyncio.gather(
            Queue(own[0], int, timeout=0.2).get(ack_within=1, timeout=60),
            loop.run_in_executor(pool, lambda: SyncQueue(others[0], int).get(timeout=60)),
            anext(Dict(own[2], int, timeout=0.2).watch(after=0)),
            loop.run_in_executor(pool, next, watch),
            hold(Locks(own[1], timeout=30)),
            loop.run_in_executor(pool, hold_blocking, SyncLocks(others[1], timeout=30)),
        )
        await until(lambda: waiters(nodes) == 2)
        await nodes.stop(1)
        await asyncio.sleep(0.5)
        jobs, locks, numbers = await start()
        await asyncio.gather(jobs.put(7), jobs.put(7), numbers.set("k", 7), locks.release(lease))
        assert [each.value for each in (await waits)[:4]] == [7] * 4
        await nodes.stop(1)


@with_nodes
async def test_a_value_of_another_type_can_be_acknowledged_and_skipped(nodes):
    (group,) = await create(nodes, Queue.machine, (1,))
    await Queue(group, str, timeout=30).put("x")
    jobs = Queue(group, int, timeout=30)
    with pytest.raises(UndecodableValue, match="message 1") as raised:
        await jobs.get()
    assert raised.value.message.value == b"\xa1x"
    assert (await jobs.ack(raised.value.message), await jobs.size()) == (True, (0, 0))

    group = await nodes[1].create_group(2, Dict.machine)
    await Dict(group, str, timeout=30).set("bad", "x")
    numbers = Dict(group, int, timeout=30, undecodable="skip")
    await numbers.set("good", 1)
    listing, watch = await numbers.items(), numbers.watch(after=0)
    assert (listing, listing.undecodable) == ({"good": 1}, {"bad": b"\xa1x"})
    assert await anext(watch) == Change(1, "bad", None, undecodable=b"\xa1x")
    assert await anext(watch) == Change(2, "good", 1)
