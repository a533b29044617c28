"""What the leaders and coordinators of interactive commits send each other at level 6."""

import pytest

from rafter_kv.data.script_requests import CALL, EXECUTE
from rafter_transport.registry import Registry
from rafterd.multiraft.routing.reply_sender import ReplySender
from tests.sim.scripted import ask, hold_at, scripted

SCRIPT = "EVAL redis.call('INCR',KEYS[1]);redis.call('INCR',KEYS[2]) 2 a b"


@pytest.mark.interpreted
@pytest.mark.parametrize(("supported", "writes", "fields"), [(6, 1, 3), (7, 2, 5)])
def test_only_a_node_that_supports_level_7_gets_detailed_reports(
    supported, writes, fields, monkeypatch
):
    calls, executions, write = set(), set(), ReplySender.write

    def record(sender, request, reply):
        if request.origin is not None and reply.results:
            header, report = request.batch.commands[0], reply.results[0]
            if header[0] == CALL:
                calls.add((len(header), *report[1:]))
            elif header[0] == EXECUTE:
                executions.update((len(header), len(row)) for row in report[2])
        write(sender, request, reply)

    hold_at(monkeypatch, 6)
    monkeypatch.setattr("tests.sim.nodes.SimNode._buggify", lambda _, at: at == "scripts.relocate")
    monkeypatch.setattr(Registry, "feature_level_of", lambda _registry, _node: supported)
    with scripted(groups=2, settings={"cluster.hold_upgrade": True}) as cluster:
        monkeypatch.setattr(ReplySender, "write", record)
        for node in cluster.nodes:
            assert ask(cluster, node, SCRIPT) == ["None"]
    assert calls - {(6, 0)} == {(6, writes)}
    assert executions == {(5, fields)}
