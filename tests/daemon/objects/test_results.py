"""Replicas compare which calls have raised. What a call returns stops none of them."""

# ruff: noqa: RUF012

import asyncio
import contextlib
import os
import re
import shutil
import uuid
from collections import OrderedDict
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from rafterd import GroupFailed, ReplicasDiffer
from rafterd.library.api import held_replies, session_machine
from rafterd.objects import ObjectMachine, command, proxy, query, replicated, same_as, undo
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import Replica, agree, create
from tests.support.waiting import until, wait_for


def till_with(*fees):
    """Return a class with a fee that no fingerprint sees. Several fees apply in turn."""
    left = [*fees]

    class Till:
        total: int = 0
        recent: list[dict[str, int]] = []

        @command(raises=ValueError)
        def pay(self, amount: int) -> int:
            self.total += amount - (left.pop(0) if left[1:] else left[0])
            if self.total < 0:
                raise ValueError("the fee is higher")
            return self.total

        @command
        def touch(self) -> None:
            self.recent = self.recent or [OrderedDict(a=1)]
            self.recent[0].move_to_end("a")  # type: ignore[attr-defined]

        @command
        def fail(self, how: int) -> None:
            self.total = -1
            if how == 0:
                datetime.fromtimestamp(1.8e18, UTC)
            elif how == 1:
                ZoneInfo("Europe")
            self.recent = [{}] * (1 << 62)

        @query
        def get(self) -> int:
            return self.total

    return Till


Till = till_with(1)


def till(group):
    return proxy(Till, group, timeout=30)


def start(nodes, cls, node=1, peers=(1,), **options):
    return nodes.open(node, replicated(cls), peers, "create_group", **options)


async def crash(nodes):
    """Leave the files of node 1 as they are now."""
    data, copy = nodes.configs[1].data, nodes.path / "copy"

    def versions():
        return {path: (path.stat().st_ino, path.stat().st_mtime_ns) for path in data.rglob("*")}

    def is_copied():
        shutil.rmtree(copy, ignore_errors=True)
        try:
            before = versions()
            shutil.copytree(data, copy)
            return versions() == before
        except (FileNotFoundError, shutil.Error):  # a thread has renamed a file
            return False

    wait_for(is_copied, "its threads finish their writes")  # the blocked loop starts no others
    await nodes.wipe(1)
    copy.rename(data)


@pytest.mark.slow
@pytest.mark.parametrize("threaded", [False, True])
@with_nodes
async def test_a_start_that_would_lose_a_call_refuses_until_the_state_is_saved(nodes, threaded):
    assert await till(await start(nodes, Till, threaded=threaded)).pay(100) == 99
    await crash(nodes)
    for _ in range(2):
        with pytest.raises(GroupFailed, match=r"one of the two runs.* previous program"):
            await start(nodes, till_with(500), threaded=threaded)
        await nodes.stop(1)
    await start(nodes, Till, threaded=threaded)
    await nodes[1].close_group(1)
    group = await nodes[1].create_group(1, replicated(till_with(5)), threaded=threaded)
    assert await till(group).pay(100) == 99 + 95


@pytest.mark.slow
@with_nodes
async def test_the_refusal_has_a_token_that_accepts_the_changed_results(nodes):
    await till(await start(nodes, Till)).pay(100)
    await crash(nodes)
    with pytest.raises(GroupFailed) as refused:
        await start(nodes, till_with(500))
    await nodes.stop(1)
    accept = same_as(re.search(r"results:\w+", str(refused.value))[0])
    assert await till(await start(nodes, accept(till_with(500)))).get() == 0


@with_nodes
async def test_a_new_group_is_not_held_to_the_results_of_a_deleted_one(nodes):
    await till(await start(nodes, Till)).pay(100)
    await nodes[1].delete_group(1)
    with pytest.raises(ValueError, match="fee is higher"):
        await till(await nodes[1].create_group(1, replicated(till_with(500)))).pay(100)


@pytest.mark.slow
@with_nodes
async def test_a_call_is_soon_in_a_snapshot_so_that_no_edit_changes_it(nodes, monkeypatch):
    monkeypatch.setattr(session_machine, "CALL_AGE_SECONDS", 0.01)
    await till(group := await start(nodes, Till)).pay(100)
    index = group.status().applied_index
    await until(lambda: group.status().snapshot_index >= index)
    await crash(nodes)
    assert await till(await start(nodes, till_with(5))).get() == 99


@with_nodes
async def test_a_close_changes_no_type_and_an_export_warns_that_it_does(nodes, caplog):
    await till(await start(nodes, Till)).touch()
    await nodes.stop(1)
    group = await start(nodes, Till)
    await till(group).touch()
    await group.export(nodes.path / "export")
    for text in group.status().warning, caplog.text:
        assert "in Till.recent, a OrderedDict becomes a dict" in text


@pytest.mark.slow
@with_nodes
async def test_a_member_that_is_added_after_an_edit_runs_no_call_of_the_earlier_program(nodes):
    await till(await start(nodes, Till)).pay(100)
    await nodes.stop(1)
    group = await start(nodes, till_with(5))
    await until(lambda: nodes[1].metrics()["snapshots_taken_total"])
    joining = asyncio.create_task(nodes.open(2, replicated(till_with(5)), (1,), "join_group"))
    await group.add(2, nodes.address(2))
    await joining
    assert (await group.check()).equal == [[1, 2]]


@pytest.mark.slow
@with_nodes
async def test_an_outvoted_leader_answers_no_read_while_it_closes(nodes, monkeypatch):
    peers, classes = (1, 2, 3), (Till, Till, till_with(500))
    one, two, three = await asyncio.gather(*(start(nodes, classes[n - 1], n, peers) for n in peers))
    await till(one).get()
    await one.transfer(3)
    groups, may_close = nodes[3].runtime.host.groups, asyncio.Event()
    close = groups.close

    async def close_later(group):
        await may_close.wait()
        await close(group)

    monkeypatch.setattr(groups, "close", close_later)
    try:
        with contextlib.suppress(ValueError):
            await till(one).pay(100)
        await until(lambda: "not on the majority" in three.status().failure)
        assert await till(two).get() == 99
    finally:
        may_close.set()


@pytest.mark.slow
@with_nodes
async def test_only_the_replica_that_alone_raises_stops_and_the_right_program_heals_it(nodes):
    peers = 1, 2, 3
    classes = Till, Till, till_with(500)
    one, two, three = await asyncio.gather(*(start(nodes, classes[n - 1], n, peers) for n in peers))
    with contextlib.suppress(ValueError):  # if node 3 leads
        await till(one).pay(100)
    await until(lambda: "not on the majority" in three.status().failure)
    assert await till(two).get() == 99
    await nodes.stop(3)
    three = await start(nodes, Till, 3, peers)
    assert (await three.check()).equal == [[1, 2, 3]]


@pytest.mark.slow
@with_nodes
async def test_other_outcomes_without_a_majority_are_reported_and_repaired(nodes):
    groups = await asyncio.gather(*(start(nodes, till_with(70 * n), n, (1, 2)) for n in (1, 2)))
    streams = [nodes[node].events() for node in (1, 2)]
    with contextlib.suppress(ValueError):
        await till(groups[0]).pay(100)
    async with asyncio.timeout(30):
        for events in streams:
            await anext(each async for each in events if isinstance(each, ReplicasDiffer))
    await until(lambda: not any(each.status().warning for each in groups))
    await until(lambda: all(each.members.voters == (1, 2) for each in groups))
    assert (await groups[0].check()).equal == [[1, 2]]
    assert not any(each.status().failure for each in groups)


@pytest.mark.slow
@with_nodes
async def test_followers_of_a_class_that_is_not_deterministic_get_the_state_of_the_leader(nodes):
    groups = await create(nodes, replicated(Lottery))
    drawn = await proxy(Lottery, groups[0], timeout=30).draw()
    assert len((await groups[0].check()).equal) == 3
    for group in groups:
        await group.wait_for(
            Lottery.last.encode(), lambda reply: Lottery.last.decode(reply) == drawn, timeout=30
        )
    await until(lambda: not any(each.status().warning for each in groups))


class Lottery:
    number: str = ""

    @command
    def draw(self) -> str:
        self.number = os.urandom(8).hex()
        return self.number

    @query
    def last(self) -> str:
        return self.number


@pytest.mark.slow
@with_nodes
async def test_an_exception_of_any_class_that_all_replicas_raise_is_the_result(nodes):
    groups = await create(nodes, replicated(Till))
    for how in range(3):
        with pytest.raises(Exception) as plain:  # noqa: PT011 - it depends on the platform
            Till().fail(how)
        with pytest.raises(Exception) as raised:  # noqa: PT011
            await till(groups[how]).fail(how)
        assert plain.typename in repr(raised.value)
    assert await till(groups[0]).pay(100) == 99
    assert (await groups[0].check()).equal == [[1, 2, 3]]


def test_an_undo_that_would_lose_an_earlier_call_stops_the_replica(monkeypatch):
    monkeypatch.setattr(undo, "JOURNAL_SECONDS_MIN", 60)
    call = Replica(till_with(1, 500))
    call(Till.pay, 100)
    with pytest.raises(undo.ResultChanged, match=r"Till\.pay ran again"):
        call(Till.fail, 2)


class Tags:
    numbers: set[int] = set()

    @command
    def add(self, numbers: list[int]) -> tuple[list[int], dict[float, int]]:
        self.numbers.update(numbers)
        return list(self.numbers), {float(each): each for each in self.numbers}


def test_a_result_may_have_the_order_of_a_set():
    one, other = Replica(Tags), Replica(Tags)
    assert one(Tags.add, [0, 8]) != other(Tags.add, [8, 0])
    assert one.machine.results() == other.machine.results()


def shop_with(stamp):
    class Shop:
        sold: int = 0

        @command(raises=ValueError)
        def sell(self, count: int) -> str:
            self.sold += count
            if count < 0:
                raise ValueError(count)
            return f"{self.sold} {stamp()}"

    return Shop


def test_a_result_that_varies_survives_an_undo_and_a_replay(monkeypatch):
    monkeypatch.setattr(undo, "JOURNAL_SECONDS_MIN", 60)
    call = Replica(shop := shop_with(uuid.uuid4))
    call(shop.sell, 1)
    with pytest.raises(ValueError, match="-1"):
        call(shop.sell, -1)
    before = call.machine.results()
    call.replay(shop)
    assert call.machine.results() == before


def test_a_class_starts_with_the_present_rules_although_a_member_is_absent():
    assert b"after 0.6.0" in agree(ObjectMachine(Till), absent=1)


def test_the_hash_of_release_6_refuses_no_start_and_is_replaced():
    old, new = Replica(Till, release=6), Replica(Till)
    old(Till.pay, 100)
    old.machine.require_results(6589780480882914180)  # as 0.6.0 has computed it
    assert old.machine.results() is None
    assert b"after 0.6.0" in agree(old.machine, absent=1)
    assert old.machine.results() == new.machine.results() == 0


@pytest.mark.slow
@with_nodes
async def test_a_replica_with_other_results_keeps_running(nodes):
    peers, shops = (1, 2, 3), {1: shop_with(str), 2: shop_with(str), 3: shop_with(int)}
    groups = await asyncio.gather(*(start(nodes, shops[n], n, peers) for n in peers))
    await until(lambda: nodes[3].runtime.upkeep.compares(1))
    before = groups[2].status().commit_index
    await proxy(shops[1], groups[0], timeout=30).sell(1)
    await until(lambda: nodes[3].runtime.gossip.results.get(1, (0, 0))[0] > before)
    assert (await groups[2].check()).equal == [[1, 2, 3]]
    assert not any(each.status().failure or each.status().warning for each in groups)


def counter_with(node, short_nodes):
    class Counter:
        total: int = 0

        @command
        def add(self, is_large: bool = True) -> int:
            self.total += 1
            if is_large and node in short_nodes:
                raise MemoryError
            return self.total

    return Counter


async def start_counters(nodes, peers, short_nodes, **options):
    """Return the leader, and a proxy on a follower."""
    starts = (start(nodes, counter_with(n, short_nodes), n, peers, **options) for n in peers)
    groups = await asyncio.gather(*starts)
    leader = peers[1]  # the preferred one
    await groups[0].transfer(leader, timeout=30)
    counter = proxy(counter_with(0, ()), groups[0], timeout=30)
    assert await counter.add(is_large=False) == 1
    return leader, counter


@pytest.mark.slow
@pytest.mark.parametrize("threaded", [False, True])
@with_nodes
async def test_an_exception_of_the_leader_alone_is_not_the_result(nodes, threaded):
    short_nodes = set()
    leader, counter = await start_counters(nodes, (1, 2, 3), short_nodes, threaded=threaded)
    short_nodes.add(leader)
    assert sorted(await asyncio.gather(counter.add(), counter.add())) == [2, 3]
    await until(lambda: "not on the majority" in nodes[leader].runtime.status(1).failure)


@pytest.mark.slow
@pytest.mark.parametrize(("peers", "short"), [((1, 2, 3), {1, 2, 3}), ((1, 2), {2})])
@with_nodes
async def test_an_exception_arrives_once_the_voters_have_compared(nodes, monkeypatch, peers, short):
    monkeypatch.setattr(held_replies, "HOLD_SECONDS_MAX", 1000)
    short_nodes = set()
    _, counter = await start_counters(nodes, peers, short_nodes)
    short_nodes.update(short)

    async def fail_often():
        for _ in range(10):
            with pytest.raises(MemoryError):
                await counter.add()

    await asyncio.gather(*(fail_often() for _ in range(10)))
