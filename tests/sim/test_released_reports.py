"""What the leaders and coordinators of interactive commits send each other, as in 0.9.0."""

import pytest

from rafter_core.features import FEATURE_LEVEL_MIN
from rafter_kv.data.script_requests import CALL, EXECUTE
from rafterd.multiraft.routing.reply_sender import ReplySender
from tests.sim.scripted import ask, hold_at, scripted

SCRIPT = "EVAL redis.call('INCR',KEYS[1]);redis.call('INCR',KEYS[2]) 2 a b"


@pytest.mark.interpreted
def test_reports_keep_the_form_of_the_last_release(monkeypatch):
    calls, executions, write = set(), set(), ReplySender.write

    def record(sender, request, reply):
        if request.origin is not None and reply.results:
            header, report = request.batch.commands[0], reply.results[0]
            if header[0] == CALL:
                calls.add((len(header), *report[1:]))
            elif header[0] == EXECUTE:
                executions.update((len(header), len(row)) for row in report[2])
        write(sender, request, reply)

    hold_at(monkeypatch, FEATURE_LEVEL_MIN)
    monkeypatch.setattr("tests.sim.nodes.SimNode._buggify", lambda _, at: at == "scripts.relocate")
    with scripted(groups=2, settings={"cluster.hold_upgrade": True}) as cluster:
        monkeypatch.setattr(ReplySender, "write", record)
        for node in cluster.nodes:
            assert ask(cluster, node, SCRIPT) == ["None"]
    assert calls - {(6, 0)} == {(6, 2)}
    assert executions == {(5, 5)}
