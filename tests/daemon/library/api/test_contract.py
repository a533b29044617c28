"""Calls keep their timeouts and error types, whatever the machine or the program does."""

import asyncio
import contextlib
import subprocess
import sys
import threading

import pytest
from prometheus_client import CollectorRegistry

from rafterd import (
    GroupFailed,
    GroupStopped,
    Node,
    NotExecuted,
    OutcomeUnknown,
    SyncNode,
)
from rafterd.prometheus import NodeCollector
from tests.daemon.library.api.kit import configs, with_nodes
from tests.daemon.multiraft.machines import Counter


@pytest.mark.slow
@with_nodes
async def test_a_slow_threaded_machine_costs_no_election_and_no_early_timeout(nodes):
    released = threading.Event()

    class Slow(Counter):
        def apply(self, commands):
            assert commands == [b"1"] or released.wait(60)
            return super().apply(commands)

    for node in (1, 2, 3):
        await nodes.start(node, tick_seconds=0.1)
    groups = [await nodes[node].open_group(1, Slow, threaded=True) for node in (1, 2, 3)]
    await groups[0].propose(b"1", timeout=30)
    await groups[0].transfer(2)
    term = groups[0].status().term
    asyncio.get_running_loop().call_later(6, released.set)
    results = await asyncio.gather(*(group.propose(b"2", timeout=40) for group in groups))
    assert sorted(results) == [3, 5, 7]
    assert {group.status().term for group in groups} == {term}


@with_nodes
async def test_a_threaded_machine_stays_on_one_thread_from_make_to_close(nodes):
    calls = set()

    class Recorded(Counter):
        def __init__(self):
            self.thread = threading.current_thread()
            super().__init__()

        def close(self):
            pass

    def recording(name, method):
        def call(self, *arguments):
            calls.add((name, self.thread is threading.current_thread() != threading.main_thread()))
            return method(self, *arguments)

        return call

    names = ("apply", "query", "snapshot", "restore", "close")
    for name in names:
        setattr(Recorded, name, recording(name, getattr(Recorded, name)))
    for value in (1, 2):
        group = await nodes.open(1, Recorded, peers=[1], threaded=True)
        assert await group.propose(b"1") == await group.read("value") == value
        await group.snapshot()
        await nodes.stop(1)
    assert calls == {(name, True) for name in names}


@pytest.mark.slow
@with_nodes
async def test_a_command_that_reached_no_leader_is_not_executed(nodes):
    one = await nodes.open(1)
    with pytest.raises(NotExecuted, match="No Raft leader"):
        await one.propose(b"100", timeout=0.3)
    await nodes.open(2)
    await nodes.open(3)
    assert await one.propose(b"1", timeout=30) == 1


@pytest.mark.slow
@pytest.mark.parametrize("threaded", [False, True])
@pytest.mark.parametrize("error", [KeyError, SystemExit])
def test_an_exception_in_apply_fails_only_its_group(tmp_path, caplog, error, threaded):
    class Failing(Counter):
        def apply(self, commands):
            raise error("broken")

    with SyncNode(configs(tmp_path, 1)[1]) as node:
        events = node.events()
        failing = node.open_group(1, Failing, threaded=threaded)
        with pytest.raises(OutcomeUnknown, match="broken"):  # it stays in the log
            failing.propose(b"1")
        for call in (failing.propose, failing.read):
            with pytest.raises(GroupFailed, match="broken"):
                call(b"1")
        assert node.open_group(2, Counter).propose(b"3") == 3
        assert [status.role for status in node.status()] == ["stopped", "leader"]
    assert [event.group for event in events if isinstance(event, GroupStopped)] == [1]
    assert 'raise error("broken")' in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("call", ["start", "close"])
@with_nodes
async def test_a_cancelled_start_or_close_releases_the_directory(nodes, call):
    for iterations in (1, 2, 3, 5, 20, 100):
        node = Node(nodes.config(1, [1]))
        if call == "close":
            await node.start()
            await node.open_group(1, Counter)
        task = asyncio.create_task(getattr(node, call)())
        for _ in range(iterations):
            await asyncio.sleep(0)
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
            await node.close()
    assert await (await nodes.open(1, peers=[1])).propose(b"1") == 1


PROGRAM = """
import atexit, os, sys
from pathlib import Path
from rafterd import NodeConfig, SyncNode
from tests.daemon.multiraft.machines import Counter

node = SyncNode(NodeConfig(node_id=1, peers={1: sys.argv[1]}, data=Path(sys.argv[2])))
node.start()
started, ended = os.pipe(), os.pipe()
if not os.fork():
    os.close(ended[1])
    os.write(started[1], b"x")
    os.read(ended[0], 1)
    os._exit(0)
os.read(started[0], 1)
node.close()
node.start()
atexit.register(node.close)
print(node.open_group(1, Counter, threaded=True).propose(b"5"))
"""


@pytest.mark.slow
def test_a_forked_child_holds_nothing_and_close_works_at_exit(tmp_path):
    address = configs(tmp_path, 1)[1].peers[1]
    command = [sys.executable, "-Wignore::DeprecationWarning", "-c", PROGRAM, address, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "5\n", "")


@pytest.mark.slow
@with_nodes
async def test_reopening_groups_waits_for_no_tick(nodes):
    node = await nodes.start(1, [1])
    for number in range(1, 6):
        group = await node.open_group(number, Counter)
        await group.propose(b"1")
        await group.propose(b"1")
    await nodes.stop(1)
    node = await nodes.start(1, [1], tick_seconds=10)
    for number in range(1, 6):
        assert await (await node.open_group(number, Counter)).read("value", stale=True)
    assert node.runtime._ticks == 1


@pytest.mark.slow
@with_nodes
async def test_status_and_the_collector_show_a_lagging_member(nodes):
    one, _, _ = await nodes.three()
    await nodes.stop(3)
    await one.transfer(1)
    await one.propose(b"1")
    registry = CollectorRegistry()
    registry.register(NodeCollector(nodes[1]))
    status = one.status()
    assert (status.role, status.leader, status.voters) == ("leader", 1, (1, 2, 3))
    assert status.lag[3] > status.lag[2] == 0
    name = "rafter_library_group_lag_entries"
    assert await asyncio.to_thread(registry.get_sample_value, name, {"group": "1"}) > 0
    await nodes.stop(1)
    assert registry.get_sample_value("rafter_library_up") == 0
