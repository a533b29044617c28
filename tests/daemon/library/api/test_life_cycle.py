"""No data is lost, and none reaches another group, when groups are deleted, moved or recovered."""

import asyncio
import contextlib
import dataclasses
import shutil
import threading
import time
from pathlib import Path

import pytest

from examples import lock_service
from rafter_core import Membership
from rafter_storage.errors import StorageError
from rafter_storage.snapshot_manifest import encode_manifest
from rafter_transport.express.snapshot_io import SinkError
from rafterd import (
    Group,
    GroupFailed,
    NodeClient,
    NodeClosed,
    NotExecuted,
    OutcomeUnknown,
    import_group,
    read_export,
    recover_groups,
)
from rafterd.library.api.pending import ByteBudget, Call
from rafterd.library.api.session_machine import COMMAND
from rafterd.library.catalog.records import (
    Catalog,
    Deletion,
    GroupIdentity,
    GroupRecord,
    Source,
    View,
)
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.multiraft.machines import Counter
from tests.storage.snapshot_support import manifest_of
from tests.support.waiting import until

FOUR = (1, 2, 3, 4)


async def create(nodes, number=1, members=(1, 2, 3)):
    return await asyncio.gather(
        *(nodes[n].create_group(number, Counter, members=members) for n in members)
    )


async def three_of_four(nodes):
    for node in FOUR:
        await nodes.start(node, FOUR)
    groups = await create(nodes)
    await groups[0].propose(b"1", timeout=30)
    for group in groups:
        await group.wait_for("value")
    return groups


@pytest.mark.slow
@with_nodes
async def test_the_handles_of_a_deleted_group_never_reach_the_next(nodes):
    node = await nodes.start(1, [1], socket=nodes.path / "s")
    old = await node.create_group(1, Counter)
    with NodeClient(nodes.path / "s") as client:
        remote = client.group(1)
        await asyncio.to_thread(remote.propose, b"1")
        await node.delete_group(1)
        new = await node.create_group(1, Counter)
        calls = old.propose(b"1"), old.read("value", stale=True), old.snapshot(), old.remove(2)
        for call in (*calls, asyncio.to_thread(remote.propose, b"1")):
            with pytest.raises(GroupFailed, match="deleted"):
                await call
        assert await asyncio.to_thread(client.group(1).propose, b"5") == 5
    assert (old.status().role, await new.read("value")) == ("stopped", 5)


@pytest.mark.slow
@with_nodes
async def test_a_request_with_the_stamp_of_another_group_is_not_served(nodes):
    one, _, _ = await nodes.three(how="create_group")
    await one.transfer(1)
    runtime = nodes[2].runtime
    runtime.host.router.set_epoch(1, 77)
    call = Call(runtime.loop.create_future(), 0, ByteBudget(0))
    runtime.submit(1, [COMMAND, b"5"], True, call)
    done, _ = await asyncio.wait([call.future], timeout=0.3)
    assert (done, await one.read("value")) == (set(), 1)


@pytest.mark.slow
@with_nodes
async def test_a_deletion_without_a_quorum_is_no_success_and_reaches_the_absent(nodes):
    await nodes.three(how="create_group")
    await nodes.stop(2, 3)
    with pytest.raises(OutcomeUnknown):
        await nodes[1].delete_group(1, timeout=0.3)
    creating = asyncio.create_task(nodes[1].create_group(1, Counter))
    await until(nodes[1].stored_groups)
    groups = await asyncio.gather(creating, *(nodes.open(n, how="create_group") for n in (2, 3)))
    assert [await group.read("value") for group in groups] == [0, 0, 0]


@pytest.mark.slow
@with_nodes
async def test_an_export_has_the_last_write_and_its_import_outranks_empty_groups(nodes):
    one, two, _ = await nodes.three(how="create_group")
    await one.transfer(1)
    await two.propose(b"4")
    await two.export(nodes.path / "backup")
    assert b"".join(read_export(nodes.path / "backup")) == b"[5, 2]"
    await nodes[1].delete_group(1)
    await nodes.stop(2, 3)
    await nodes.wipe(1)
    import_group(nodes.config(1), 1, nodes.path / "backup")
    one = await nodes.open(1, how="create_group")
    await asyncio.gather(*(nodes.open(n, how="create_group") for n in (2, 3)))
    assert await one.read("value") == 5


@pytest.mark.slow
@with_nodes
async def test_a_replica_that_was_removed_while_down_knows_it_and_forwards(nodes):
    one, _, _ = await nodes.three()
    await nodes.stop(3)
    await one.remove(3)
    await one.propose(b"1")
    three = await nodes.open(3)
    await until(lambda: "was removed" in three.status().warning)
    assert (three.status().role, three.members.voters) == ("non-member", (1, 2))
    assert await three.read("value", stale=True) == 2
    with pytest.raises(NotExecuted, match="was removed"):
        await three.export(nodes.path / "backup")
    await nodes.stop(3)
    assert recover_groups(nodes.configs[3].data, lost=[1, 2]) == []
    with pytest.raises(StorageError, match="continued without this replica"):
        recover_groups(nodes.configs[3].data, [1])


@pytest.mark.slow
@with_nodes
async def test_the_recovery_of_a_replica_that_missed_its_removal_stops_no_other(nodes):
    one, _, _ = await nodes.three()
    await nodes.stop(3)
    await one.remove(3)
    assert recover_groups(nodes.configs[3].data, lost=[2]) == []
    assert len(recover_groups(nodes.configs[3].data, lost=[1, 2])) == 1
    three = await nodes.open(3)
    await until(lambda: "since they removed" in three.status().failure)
    assert await one.propose(b"1") == 2


@pytest.mark.slow
@pytest.mark.parametrize("is_deleted", [False, True])
@with_nodes
async def test_the_forced_recovery_of_a_removed_replica_harms_no_member(nodes, is_deleted):
    one, two, three = await nodes.three()
    await one.remove(3)
    await until(lambda: "was removed" in three.status().warning and two.members.voters == (1, 2))
    await nodes.stop(1, 2, 3)
    for _ in range(2):
        recover_groups(nodes.configs[3].data, [1], force=True)
    three = await nodes.open(3)
    assert await three.propose(b"5", timeout=30) == 6
    if is_deleted:
        await nodes[3].delete_group(1)
    one, _ = [await nodes.open(n) for n in (1, 2)]
    await until(lambda: three.status().failure and 3 in nodes[1].runtime.gossip.records(1))
    assert await one.propose(b"1", timeout=30) == 2


@pytest.mark.slow
@with_nodes
async def test_a_release_that_adds_a_group_is_rolled_out_node_by_node(nodes):
    await nodes.three(how="create_group")
    added = []
    for node in (1, 2, 3):
        if added:
            with pytest.raises(NotExecuted, match="not created yet"):
                await added[-1].propose(b"100", timeout=0.1)
            await until(lambda: any("3 to open" in each.status().warning for each in added))
        await nodes.stop(node)
        old = await nodes.open(node, how="create_group", wait=False)
        added.append(await nodes[node].create_group(2, Counter, wait=False))
        await old.propose(b"1", timeout=30)
    for count, group in enumerate(added, 1):
        assert (await group.propose(b"1", timeout=30), group.members.voters) == (count, (1, 2, 3))


@pytest.mark.slow
@with_nodes
async def test_deleting_a_mistaken_recovery_alone_spares_the_healthy_group(nodes):
    one, two, _ = await three_of_four(nodes)
    await nodes[4].find_group(1)
    await nodes.stop(3, 4)
    await one.remove(3)
    await until(lambda: two.members.voters == (1, 2))
    await nodes.stop(1, 2)
    recover_groups(nodes.configs[3].data, [1])
    await (await nodes.start(3, FOUR)).delete_group(1)
    four = await nodes.start(4, FOUR)  # it has missed the removal, and believes in the deletion
    await until(lambda: four.runtime.gossip.catalog.groups[1].is_deleted)
    one, _ = [await nodes.open(n, peers=FOUR, how="join_group", timeout=5) for n in (1, 2)]
    await until(lambda: {3, 4} <= nodes[1].runtime.gossip.records(1).keys())
    assert await one.propose(b"1", timeout=30) == 2
    assert await (await four.find_group(1)).read("value", timeout=30) == 2
    await nodes[3].join_group(1, Counter)
    await one.add(3, nodes.address(3))


@pytest.mark.slow
@with_nodes
async def test_deleting_a_repeated_recovery_spares_the_recovery_of_another_replica(nodes):
    await nodes.three(how="create_group")
    await nodes.stop(1, 2, 3)
    recover_groups(nodes.configs[1].data, [1])
    assert await (await nodes.open(1)).propose(b"1", timeout=30) == 2
    await nodes.stop(1)
    for _ in range(2):
        recover_groups(nodes.configs[3].data, [1])
    await (await nodes.start(3)).delete_group(1)
    node = await nodes.start(1)
    await until(lambda: node.runtime.gossip.catalog.groups[1].deletions)
    assert await (await node.open_group(1, Counter)).read("value", timeout=30) == 2


def test_the_deletion_of_a_repeated_recovery_ends_the_recoveries_before_it():
    first, second = (GroupIdentity((1, 2, 3), token=n, epoch=n) for n in (1, 2))
    record = GroupRecord(first, 1, is_started=True, source=Source(3, 0, 5))
    for source in (Source(3, 0, 5), Source(2, 1, 9), None):
        assert record.with_deletions([Deletion(second, source)]).ending


def test_a_void_deletion_stays_void_and_any_other_ends_the_recovered_group():
    group = GroupIdentity((1, 2, 3))
    deletion = Deletion(GroupIdentity((1, 2, 3), token=7, epoch=1), Source(3, 0, 5))
    before = GroupRecord(group, 1, is_started=True, view=View(5, (1, 2, 3)))
    assert before.with_deletions([deletion]).ending == deletion
    after = before.with_view(View(6, (1, 2))).with_deletions([deletion])
    added_again = after.with_view(View(7, (1, 2, 3))).with_deletions([deletion])
    assert after.ending is added_again.ending is None
    assert before.with_deletions([deletion, *after.deletions]).ending is None


@pytest.mark.slow
@with_nodes
async def test_an_export_without_a_quorum_is_refused_unless_it_may_be_stale(nodes):
    one, _, _ = await nodes.three()
    await nodes.stop(3)
    await one.propose(b"1", timeout=30)
    await nodes.stop(1, 2)
    three = await nodes.open(3)
    with pytest.raises(NotExecuted, match="may lack acknowledged writes"):
        await three.export(nodes.path / "backup")
    await three.export(nodes.path / "backup", stale=True)
    assert b"".join(read_export(nodes.path / "backup")) != b"[2, 2]"


@pytest.mark.slow
@with_nodes
async def test_an_export_without_a_quorum_never_lacks_a_write_of_its_own_node(nodes):
    one, two, _ = await nodes.three()
    await one.transfer(1)
    await two.propose(b"1")
    await two.wait_for("value", (2).__eq__)
    runtime = nodes[2].runtime
    # Node 2 hears nothing of the next command but its result.
    runtime.admission.review = lambda _: None
    nodes[2].replica_of(1).admitted.clear()
    await two.propose(b"1")
    await nodes.stop(1, 3)
    del runtime.admission.review
    runtime.review([1])
    with pytest.raises(NotExecuted, match="this node has acknowledged"):
        await two.export(nodes.path / "backup", stale=True)
    await nodes.stop(2)
    recover_groups(nodes.configs[2].data, [1])
    await (await nodes.open(2)).export(nodes.path / "backup")
    assert b"".join(read_export(nodes.path / "backup")) == b"[2, 2]"


@pytest.mark.slow
@with_nodes
async def test_no_command_is_sent_for_a_replica_that_may_give_way(nodes):
    node = await nodes.start(1, (1, 2))
    creating = asyncio.create_task(node.create_group(1, Counter))
    await until(lambda: node.runtime.admission.waiting)
    proposing = asyncio.create_task(Group(node, 1).propose(b"1", timeout=30))
    await asyncio.sleep(0)
    assert node.runtime.host.router.is_idle
    await nodes.open(2, peers=(1, 2), how="create_group")
    assert await proposing == await (await creating).read("value") == 1


@pytest.mark.slow
@with_nodes
async def test_a_survivor_exports_without_a_quorum(nodes):
    one, _, _ = await nodes.three()
    await nodes.stop(2, 3)
    await one.export(nodes.path / "backup", stale=True)
    assert b"".join(read_export(nodes.path / "backup")) == b"[1, 1]"


@with_nodes
async def test_a_snapshot_of_another_group_with_the_number_is_refused(nodes):
    await nodes.open(1, peers=[1], how="create_group")
    own_id, host = nodes[1].replica_of(1).node.node_id, nodes[1].runtime.host

    async def offer(*members):
        manifest = dataclasses.replace(manifest_of(group=1), membership=Membership(members))
        sink = host.engine.snapshots.open_sink(1, encode_manifest(manifest))
        await sink.begin(asyncio.to_thread)
        await sink.abort(asyncio.to_thread)

    with pytest.raises(SinkError, match="this replica is not in"):
        await offer(1, 2)
    await offer(2, own_id)


@pytest.mark.slow
@with_nodes
async def test_a_wiped_node_answers_no_stale_read_from_its_empty_machine(nodes):
    await nodes.three()
    await nodes.wipe(3)
    assert await (await nodes.open(3)).read("value", stale=True, timeout=30) == 1


@pytest.mark.slow
@with_nodes
async def test_a_replica_moves_and_a_node_without_one_calls_the_group(nodes):
    one, two, _ = await three_of_four(nodes)
    four = await nodes[4].find_group(1)
    assert (await four.propose(b"1"), await four.read("value", stale=True)) == (2, 2)
    assert (nodes[4].stored_groups(), await four.transfer(2)) == ([], 2)
    await one.snapshot()
    await (await nodes[4].join_group(1, Counter)).move(1, 4)
    assert nodes[1].stored_groups() == []
    assert not any(path.is_file() for path in (nodes.configs[1].data / "snapshots").rglob("*"))
    assert await one.propose(b"1") == 3
    await nodes[3].drop_replica(1)
    await until(lambda: two.members.voters == (2, 4))
    await nodes[4].close_group(1)
    assert [each[:3] for each in nodes[4].stored_groups()] == [(1, "member", False)]


@pytest.mark.slow
@pytest.mark.parametrize("while_running", [False, pytest.param(True, marks=pytest.mark.long)])
@with_nodes
async def test_an_old_copy_of_a_directory_is_refused(nodes, while_running):
    one, _, _ = await nodes.three()
    data, older = nodes.configs[3].data, nodes.path / "older"
    if not while_running:
        await nodes.stop(3)
    shutil.copytree(data, older, ignore=shutil.ignore_patterns("*.tmp"))
    marks = nodes[1].runtime.host._runs._runs.marks
    if while_running:
        before = nodes[3].runtime.host._runs._runs.own[-1]
    else:
        before = marks[3].run
        await nodes.open(3)
    while marks[3].run <= before:
        await one.propose(b"1", timeout=30)
    await nodes.wipe(3)
    older.rename(data)
    await nodes.stop(1, 2)
    await nodes.open(1)
    node = await nodes.start(3)
    async for _ in node.events():
        pass
    with pytest.raises(NodeClosed, match="old copy: node 1 has met"):
        await node.open_group(1, Counter)
    await nodes.stop(1, 3)
    with pytest.raises(StorageError, match="old copy"):
        await nodes.start(3)


@with_nodes
async def test_a_snapshot_copies_a_buffer_before_the_next_command(nodes):
    cells = bytearray(b"old")

    class Buffered(Counter):
        def snapshot(self):
            yield memoryview(cells)

    await nodes.open(1, Buffered, peers=[1])
    machine = nodes[1].machine_of(1)
    prepared = machine.prepare_snapshot()
    cells[:] = b"new"
    assert [*machine.save_snapshot(prepared)][-1] == b"old"


@pytest.mark.slow
@with_nodes
async def test_the_log_is_kept_while_a_follower_restores(nodes):
    restores, proceed = [], threading.Event()

    class Slow(Counter):
        def restore(self, chunks):
            restores.append(True)
            assert proceed.wait(30)
            super().restore(chunks)

    async def outdate_the_log():
        for _ in range(4):
            await one.propose(b"1")
            await one.snapshot()

    one = await nodes.open(1, peers=[1])
    await outdate_the_log()
    joining = asyncio.create_task(nodes.open(2, Slow, peers=[1], how="join_group"))
    await one.add(2, nodes.address(2), learner=True)
    try:
        await until(lambda: restores)
        await outdate_the_log()
    finally:
        proceed.set()
    await (await joining).wait_for("value", (8).__eq__)
    assert len(restores) == 1


def test_the_lock_example_does_not_use_a_lease_that_has_passed(monkeypatch):
    class Late:
        """Its first answer takes a minute."""

        def __init__(self):
            self.locks, self.now = lock_service.Locks(), 0.0

        async def propose(self, command, **_):
            self.now = 60.0
            return self.locks.apply([command])[0]

    group = Late()
    monkeypatch.setattr(time, "time", lambda: group.now)
    asyncio.run(lock_service.Lock(group, "lock", "first", seconds=10).__aenter__())
    assert group.locks.acquire(69.0, "lock", "second", 10) is None


@pytest.mark.slow
@with_nodes
async def test_concurrent_creations_share_writes_and_idle_groups_share_a_cache(nodes, monkeypatch):
    writes, store = [], Catalog.store
    monkeypatch.setattr(Catalog, "store", lambda *given: writes.append(store(*given)))
    node = await nodes.start(1, [1], cache_bytes=50_000, tick_seconds=0.05)
    groups = await asyncio.gather(*(node.create_group(n, Counter) for n in range(1, 101)))
    assert len(writes) < 50
    await asyncio.gather(*(group.propose(b"0" * 4000) for group in groups))
    await until(lambda: node.runtime.host.store.statistics().tail_bytes <= 50_000)


@with_nodes
async def test_a_group_enters_the_log_on_the_loop_that_iterates_over_it(nodes, monkeypatch):
    node, is_known = await nodes.start(1, [1]), []
    host = node.runtime.host
    recover = host.groups.recover

    def watched(group, *others):
        is_known.append(group in host.store.groups())
        return recover(group, *others)

    monkeypatch.setattr(host.groups, "recover", watched)
    await node.open_group(1, Counter)
    assert is_known == [True]


@pytest.mark.slow
@with_nodes
async def test_an_applied_command_leaves_the_files_of_the_node(nodes):
    def is_gone():
        with contextlib.suppress(FileNotFoundError):
            files = filter(Path.is_file, nodes.path.rglob("*"))
            return not any(b"987654321" in file.read_bytes() for file in files)

    await nodes.start(1, [1], purge_seconds=2)
    group = await nodes[1].open_group(1, Counter)
    for command in (b"987654321", b"-987654320"):
        await group.propose(command)
    await until(is_gone)
    await nodes.stop(1)
    assert await (await nodes.open(1, peers=[1])).read("value") == 1
