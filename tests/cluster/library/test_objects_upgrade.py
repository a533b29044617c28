"""Replicated objects are upgraded from 0.9.0 node by node, and from earlier releases at once."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from rafterd import GroupError, NodeClient
from rafterd.objects import DictState2, LocksState, SyncDict, SyncQueue, proxy
from tests.cluster.library import objects_node
from tests.cluster.library.objects_node import Ledger
from tests.cluster.releases import RELEASES, ROOT, packages_of
from tests.support.ports import free_ports
from tests.support.waiting import wait_for


def eventually(condition, what):
    def is_met():
        with contextlib.suppress(GroupError):
            return condition()
        return False

    wait_for(is_met, what, 90)


class Nodes:
    """Three nodes and their workers, whose data begins with the release of a feature level."""

    def __init__(self, stack, path, level):
        self.old, self.port = packages_of(RELEASES[level]), free_ports(3)
        self.stack, self.path, self.level = stack, path, level
        self.program = shutil.copy(objects_node.__file__, path)
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # a short path
        self.clients = {
            n: stack.enter_context(NodeClient(self.directory / f"s{n}")) for n in (1, 2, 3)
        }
        self.running = {node: self.start(self.old, node) for node in self.clients}
        assert all(each.stdout.readline() for each in self.running.values()), "all members vote"

    def start(self, code, node, *more, stderr=None, **settings):
        variables = {"FIRST_LEVEL": str(self.level), "SETTINGS": json.dumps(settings)}
        process = subprocess.Popen(
            [sys.executable, self.program, str(node), str(self.port), self.directory, *more],
            cwd=self.path, env=os.environ | variables | {"PYTHONPATH": str(code)},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr,
        )  # fmt: skip
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def names(self, node):
        return proxy(Ledger, self.clients[node].group(1), timeout=30).names()

    def check_progress(self, node, members=(1, 2, 3)):
        eventually(lambda: len(self.clients[node].status()) == 4, "the groups are open")
        eventually(lambda: self.names(node), "a first entry")
        count = len(self.names(node))
        eventually(lambda: len(self.names(node)) > count + 3, "the load continues")
        for group in map(self.clients[node].group, (1, 2, 3, 4)):
            assert group.check().equal == [[*members]]
            group.snapshot()

    def restart(self, code, node, is_killed=False, **settings):
        if is_killed:
            self.running[node].kill()
        self.running[node].communicate()
        self.running[node] = self.start(code, node, **settings)
        self.check_progress(node)

    def check_finalized(self, done):
        """Use the newest commands, and find all that the groups have acknowledged to workers."""
        client = self.clients[3]
        proxy(DictState2, client.group(2), timeout=60).skip_to(0)
        waiting = LocksState.acquire_or_wait.encode("other", b"me", 1)
        eventually(lambda: client.group(3).propose(waiting)[0] == 0, "locks have lines")
        with pytest.raises(KeyError):
            proxy(Ledger, client.group(1), timeout=30).remove("nothing")
        found, jobs = {*self.names(3)}, SyncQueue(client.group(4), str, timeout=30)
        got = {name for each in done for name in each["got"]}
        while any(jobs.size()):
            with contextlib.suppress(TimeoutError):
                got.add((message := jobs.get(timeout=2)).value)
                jobs.ack(message)
        assert not any(name.startswith("invalid") for name in found)
        for each in done:
            assert {*each["added"]} <= found
            numbers = SyncDict(client.group(2), int, timeout=30, undecodable="skip")
            assert {*each["set"]} <= numbers.items().keys()
            assert {*each["put"]} <= got
            assert each["tokens"] == sorted({*each["tokens"]}) != []
        assert {*done[0]["tokens"]}.isdisjoint(done[1]["tokens"])


def result_of(worker):
    return json.loads(worker.communicate()[0])


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_held_upgrade_from_0_9_0_is_taken_back_and_then_finalized_under_load(stack, tmp_path):
    nodes = Nodes(stack, tmp_path, 8)
    old, client = nodes.old, nodes.clients[1]
    workers = [nodes.start(old, 1, "old"), nodes.start(ROOT, 2, "new")]
    nodes.check_progress(1)
    for node in 1, 2, 3:
        nodes.restart(ROOT, node, hold_upgrade=True)
    assert all("restart node 1, node 2, node 3" in each.warning for each in client.status())
    for node in 1, 2, 3:
        nodes.restart(old, node, is_killed=node == 2)
        if node == 1:  # it gets the snapshots of this release
            for group in 1, 2, 3, 4:
                client.rebuild_group(group)
    for node in 1, 2, 3:
        nodes.restart(ROOT, node)
    done = [*map(result_of, workers)]
    nodes.check_finalized(done)
    assert [each["senders"] for each in done] == [["new", "old"]] * 2, "both read all models"


@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    "level", [5, *(pytest.param(n, marks=pytest.mark.long) for n in (4, 6, 7))]
)
def test_a_majority_serves_the_data_of_an_earlier_release_and_refuses_its_nodes(
    stack, tmp_path, level
):
    nodes = Nodes(stack, tmp_path, level)
    done = [result_of(nodes.start(nodes.old, 1, "old"))]
    if level < 7:  # from then on, the socket's protocol is the same
        with pytest.raises(GroupError, match="upgrade the node"):
            nodes.clients[1].status()
    for node in 1, 2:
        nodes.running[node].communicate()
    log = tmp_path / "log"
    with log.open("wb") as file:
        nodes.running |= {node: nodes.start(ROOT, node, stderr=file) for node in (1, 2)}
    worker = nodes.start(ROOT, 2, "new")
    nodes.check_progress(1, members=(1, 2))
    wait_for(lambda: "0.9.0" in log.read_text(), "the log says how to upgrade node 3", 90)
    if level < 7:
        refused = nodes.start(nodes.old, 1, "refused", stderr=subprocess.PIPE)
        assert b"restart the client" in refused.communicate()[1]
    nodes.restart(ROOT, 3)
    nodes.check_finalized([*done, result_of(worker)])
