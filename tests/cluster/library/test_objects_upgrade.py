"""Replicated objects of earlier releases are upgraded node by node."""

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
from rafterd.objects import DictState2, LocksState, SyncDict, SyncQueue, Unsupported, proxy
from tests.cluster.library import objects_node
from tests.cluster.library.objects_node import Ledger
from tests.cluster.releases import RELEASES, ROOT, packages_of
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

RELEASE_8 = "de55472807af65c4d3716ca96e1909c9baeda364"


def eventually(condition, what):
    def is_met():
        with contextlib.suppress(GroupError):
            return condition()
        return False

    wait_for(is_met, what, 90)


def take_back_a_held_upgrade(restart, old, client, level):
    for node in 1, 2, 3:
        restart(ROOT, node, hold_upgrade=True)
    held = [each for each in client.status() if level < 7 or each.group == 2]  # with new rules
    assert all("restart node 1, node 2, node 3" in each.warning for each in held)
    with pytest.raises(Unsupported, match="hold_upgrade"):
        proxy(DictState2, client.group(2)).skip_to(0)
    for node in 1, 2, 3:
        restart(old, node, is_killed=node == 2)
        if node == 1:  # it gets the snapshots of this release
            for group in 1, 2, 3, 4:
                client.rebuild_group(group)
    for node in 1, 2, 3:
        restart(ROOT, node, hold_upgrade=True)


@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("level", "is_held"),
    [
        (4, False),
        *(
            pytest.param(*each, marks=pytest.mark.long)
            for each in [(5, False), (6, False), (6, True), (7, True)]
        ),
    ],
)
def test_a_class_and_the_ready_types_are_upgraded_under_load(tmp_path, level, is_held):
    commit = RELEASE_8 if level == 7 else RELEASES[level]
    old, port = packages_of(commit, tmp_path / "old"), free_ports(3)
    program = shutil.copy(objects_node.__file__, tmp_path)
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))  # for short paths
        clients = {n: stack.enter_context(NodeClient(directory / f"s{n}")) for n in (1, 2, 3)}

        def start(code, node, *more, **settings):
            variables = {"FIRST_LEVEL": str(level), "SETTINGS": json.dumps(settings)}
            process = subprocess.Popen(
                [sys.executable, program, str(node), str(port), directory, *more], cwd=tmp_path,
                env=os.environ | variables | {"PYTHONPATH": str(code)},
                stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            )  # fmt: skip
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        def names(node):
            return proxy(Ledger, clients[node].group(1), timeout=30).names()

        def check_progress(node):
            eventually(lambda: len(clients[node].status()) == 4, "the groups are open")
            eventually(lambda: names(node), "a first entry")
            count = len(names(node))
            eventually(lambda: len(names(node)) > count + 3, "the load continues")
            for group in map(clients[node].group, (1, 2, 3, 4)):
                assert group.check().equal == [[1, 2, 3]]
                group.snapshot()

        def restart(code, node, is_killed=False, **settings):
            if is_killed:
                nodes[node].kill()
            nodes[node].communicate()
            nodes[node] = start(code, node, **settings)
            check_progress(node)

        nodes = {node: start(old, node) for node in clients}
        workers = [start(old, 1, "old"), start(ROOT, 2, "new")]
        check_progress(1)
        if is_held:
            take_back_a_held_upgrade(restart, old, clients[1], level)
        for node, code in (1, ROOT), (1, old), (1, ROOT), (2, ROOT), (3, ROOT):
            restart(code, node)

        SyncDict(clients[1].group(2), int, timeout=30).set("kept", 1, keep_ttl=True)
        waiting = LocksState.acquire_or_wait.encode("other", b"me", 1)
        eventually(lambda: clients[1].group(3).propose(waiting)[0] == 0, "locks have lines")
        with pytest.raises(KeyError):
            proxy(Ledger, clients[3].group(1), timeout=30).remove("nothing")
        done = [json.loads(worker.communicate()[0]) for worker in workers]
        found, jobs = {*names(3)}, SyncQueue(clients[3].group(4), str, timeout=30)
        got = {name for each in done for name in each["got"]}
        while any(jobs.size()):
            with contextlib.suppress(TimeoutError):
                got.add((message := jobs.get(timeout=2)).value)
                jobs.ack(message)
        assert not any(name.startswith("invalid") for name in found)
        for each in done:
            assert {*each["added"]} <= found
            numbers = SyncDict(clients[3].group(2), int, timeout=30, undecodable="skip")
            assert {*each["set"]} <= numbers.items().keys()
            assert {*each["put"]} <= got
            assert each["tokens"] == sorted({*each["tokens"]}) != []
        if level > 5:  # each worker has read the models of the other release
            assert [each["senders"] for each in done] == [["new", "old"]] * 2
        assert {*done[0]["tokens"]}.isdisjoint(done[1]["tokens"])

        if level == 7:  # classes have had no new rules since
            return
        nodes[3].communicate()
        start(old, 3)
        eventually(lambda: clients[3].group(1).status().failure, "the old release stops")
        assert names(1)
