"""Replicated objects in groups that are created, moved, deleted, imported and recovered."""

import asyncio
import contextlib
import shutil

import pytest

from rafterd import GroupFailed, import_group, recover_groups
from rafterd.library.api.planning import Planner
from rafterd.objects import Dict, HistoryLost, Queue, Unchanged, proxy, replicated
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import Bank, Bank2, create
from tests.support.waiting import until


@pytest.mark.slow
@with_nodes
async def test_a_group_that_is_created_during_an_upgrade_starts_with_the_common_version(nodes):
    old = await nodes.start(2, (1, 2))
    creating = asyncio.create_task(nodes.open(1, replicated(Bank2), (1, 2), "create_group"))
    groups = old.runtime.host.groups
    open_beside = groups.open_beside

    async def slowly(*arguments):
        await asyncio.sleep(0.5)
        return await open_beside(*arguments)

    groups.open_beside = slowly
    two = await old.join_group(1, replicated(Bank))
    assert (await proxy(Bank, two, timeout=30).deposit("a")).balance == 1
    assert await two.read("version") == 1
    await creating


@pytest.mark.slow
@with_nodes
async def test_waiting_calls_work_on_a_node_that_has_joined_but_is_no_member(nodes):
    one, _ = await create(nodes, Queue.machine, (1, 2))
    await nodes[2].drop_replica(1)
    jobs = Queue(await nodes[2].join_group(1, Queue.machine), str, timeout=30)
    getting = asyncio.create_task(jobs.get(timeout=30))
    await asyncio.sleep(0.3)
    await Queue(one, str, timeout=30).put("job")
    assert (await getting).value == "job"


@pytest.mark.slow
@pytest.mark.parametrize("later_writes", [0, 3])
@with_nodes
async def test_a_watch_without_a_replica_is_told_that_a_recovery_has_lost_changes(
    nodes, later_writes
):
    async def reopen():
        group = await nodes.open(1, Dict.machine, (1, 2), "create_group", members=[1])
        return Dict(group, int, timeout=30)

    await (await reopen()).set("kept", 1)
    data, older = nodes.configs[1].data, nodes.path / "older"
    await nodes.stop(1)
    shutil.copytree(data, older)  # stands for a survivor that lacks the next write
    await (await reopen()).set("lost", 1)
    watch = Dict(await (await nodes.start(2, (1, 2))).find_group(1), int).watch(after=1)
    assert (await anext(watch)).key == "lost"
    await nodes.wipe(1)
    recover_groups(older.rename(data), [1])
    numbers = await reopen()
    for n in range(later_writes):
        await numbers.set("later", n)
    with pytest.raises(HistoryLost):
        await asyncio.wait_for(anext(watch), 30)


@pytest.mark.parametrize("threaded", [False, True])
@pytest.mark.parametrize("how", ["recovery", "import"])
@with_nodes
async def test_a_stored_revision_is_not_taken_for_a_change_after_a_restore(
    nodes, monkeypatch, how, threaded
):
    async def reopen():
        group = await nodes.open(1, Dict.machine, (1,), "create_group")
        return group, Dict(group, int, timeout=30)

    group, numbers = await reopen()
    await numbers.set("kept", 1)
    await group.export(nodes.path / "backup")
    data, older = nodes.configs[1].data, nodes.path / "older"
    await nodes.stop(1)
    shutil.copytree(data, older)  # stands for a survivor that lacks the next write
    seen = await (await reopen())[1].set("kept", 2)
    await nodes.wipe(1)
    if how == "recovery":
        recover_groups(older.rename(data), [1])
    else:
        import_group(nodes.config(1, (1,)), 1, nodes.path / "backup")
    monkeypatch.setattr(Planner, "poll", lambda _: None)  # the writes come before the next poll
    node = await nodes.start(1, (1,))
    group = await node.create_group(1, Dict.machine, wait=False, threaded=threaded)
    numbers = Dict(group, int, timeout=30)
    assert await numbers.set("missed", 1) > seen
    assert not await numbers.commit([Unchanged("kept", seen)], [])
    await numbers.set("later", 1)
    with pytest.raises(HistoryLost):
        await asyncio.wait_for(anext(numbers.watch(after=seen)), 10)
    listing = await numbers.items()
    await nodes.stop(1)
    _, numbers = await reopen()
    await numbers.set("next", 1)
    assert (await anext(numbers.watch(after=listing.revision))).key == "next"


@pytest.mark.long
@pytest.mark.parametrize("threaded", [False, True])
@with_nodes
async def test_a_dict_and_its_watch_follow_a_move_a_deletion_an_import_and_a_recovery(
    nodes, threaded
):
    peers = (1, 2, 3)
    for n in peers:
        await nodes.start(n)
    one, two = await asyncio.gather(
        *(nodes[n].create_group(1, Dict.machine, members=(1, 2), threaded=threaded) for n in (1, 2))
    )
    numbers = Dict(one, int, timeout=30)
    seen = []

    async def watch(numbers):
        async for change in numbers.watch(after=0):
            seen.append(change.value)  # noqa: PERF401 - it never ends

    async def write():
        n = 0
        while not moving.done():
            await numbers.set("k", n)
            n += 1
        return n

    watching = asyncio.create_task(watch(numbers))
    three = await nodes[3].join_group(1, Dict.machine, threaded=threaded)
    moving = asyncio.create_task(three.move(1, 3))
    count = await write()
    await moving
    await numbers.set("t", 1, ttl=0.1)
    await until(lambda: watching.done() or seen[-1:] == [None])
    assert seen == [*range(count), 1, None]
    await numbers.set("u", 1, ttl=1)
    await three.export(nodes.path / "b")
    await nodes[1].delete_group(1)
    with pytest.raises(GroupFailed):
        await watching
    await nodes.stop(1)
    import_group(nodes.config(1), 1, nodes.path / "b")
    await nodes.start(1)
    groups = await asyncio.gather(
        *(nodes[n].create_group(1, Dict.machine, threaded=threaded) for n in peers)
    )
    numbers = Dict(groups[1], int, timeout=30)
    assert await numbers.get("k") == count - 1
    with pytest.raises(HistoryLost):
        await anext(numbers.watch(after=count + 3))
    listing = await numbers.items()
    assert "u" not in listing or (await anext(numbers.watch(after=listing.revision))).is_expired
    await nodes.stop(1, 2, 3)
    recover_groups(nodes.config(2).data, [1])
    two = await nodes.open(2, Dict.machine, how="create_group", threaded=threaded)
    await Dict(two, int, timeout=30).set("z", 1)
    with contextlib.suppress(GroupFailed):  # if it has heard of the recovery already
        await nodes.open(3, Dict.machine, how="create_group", threaded=threaded)
    three = await nodes[3].rebuild_group(1)
    assert await Dict(three, int, timeout=30).get("z") == 1
    assert len((await three.check()).equal) == 1
