"""A dict gets transactions only when its last member has left release 0.5.0."""

import contextlib
import os
import subprocess
import sys
import tempfile
from itertools import islice

import pytest

from rafterd import NodeClient
from rafterd.objects import Put, SyncDict, Unsupported
from tests.cluster.releases import RELEASES, ROOT, packages_of
from tests.support.ports import free_ports

NODE = """
import sys
from pathlib import Path
from rafterd import NodeConfig, SyncNode
from rafterd.objects import SyncDict

me, port = map(int, sys.argv[1:])
peers = {node: f"127.0.0.1:{port + node - 1}" for node in (1, 2, 3)}
config = NodeConfig(node_id=me, peers=peers, data=Path(str(me)), socket=Path(f"s{me}"))
with SyncNode(config) as node:
    node.create_group(1, SyncDict.machine)
    print(flush=True)
    sys.stdin.read()
"""
CLIENT = """
from itertools import islice
from rafterd import NodeClient
from rafterd.objects import SyncDict

values = SyncDict(NodeClient("s1").group(1), int, timeout=60)
values.set("c", 1)
print(*(each.key for each in islice(values.watch(after=values.revision() - 3), 3)))
"""


def move(tx):
    tx.set("b", tx.get("a"))
    tx.delete("a")


@pytest.mark.long
@pytest.mark.timeout(400)
def test_transactions_are_refused_beside_an_old_member_and_old_clients_keep_working(tmp_path):
    old, port = packages_of(RELEASES[5], tmp_path / "old"), free_ports(3)
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())  # for short paths
        groups = {
            n: stack.enter_context(NodeClient(f"{directory}/s{n}")).group(1) for n in (1, 2, 3)
        }

        def start(code, node, program=NODE):
            process = subprocess.Popen(
                [sys.executable, "-c", program, str(node), str(port)], cwd=directory,
                env=os.environ | {"PYTHONPATH": str(code)}, stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )  # fmt: skip
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        nodes = {1: start(ROOT, 1), 2: start(old, 2), 3: start(old, 3)}
        assert all(each.stdout.readline() for each in nodes.values())
        values = SyncDict(groups[3], int, timeout=60)
        watch = values.watch(after=0)
        for node, code in (1, old), (1, ROOT), (2, ROOT), (3, ROOT):
            assert values.set("a", node) == next(watch).revision
            with pytest.raises(Unsupported):
                SyncDict(groups[1], int, timeout=3).commit([], [Put("early", 1)])
            assert groups[1].check().equal == [[1, 2, 3]]
            groups[node].snapshot()
            nodes[node].communicate()
            nodes[node] = start(code, node)
            assert nodes[node].stdout.readline()

        values.transact(move, idempotency_key="k")
        assert [(each.key, each.has_more) for each in islice(watch, 2)] == [
            ("b", True),
            ("a", False),
        ]
        assert start(old, 0, CLIENT).communicate()[0] == b"b a c\n"
        assert values.items() == {"b": 3, "c": 1}
        assert groups[1].check().equal == [[1, 2, 3]]
