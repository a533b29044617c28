"""Deliberately broken nodes, which `python -m tests.nemesis --sabotage NAME` must detect.

Each sabotage runs before the node's own code, and replaces one method. Neither the server nor the
checker contains any of it.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

SABOTAGES = {
    # A leader that was replaced without knowing it answers from what it has.
    "stale-reads": """
import rafter_core.raw_node as raw_node
from rafter_core.ready import ReadState

def read_index(self, context):
    if self.is_leader:
        self._raft.read_states.append(ReadState(self.applied, context))

raw_node.RawNode.read_index = read_index
""",
    # A follower answers without waiting for the read index.
    "stale-followers": """
from rafterd.kv_service.router.follower_reads import FollowerReads

take_index = FollowerReads.take_index

def take_no_index(self, outbound, reply):
    reply.results[0][0] = 0
    take_index(self, outbound, reply)

FollowerReads.take_index = take_no_index
""",
    # A batch that a router sends again, not knowing that it was applied, is applied again.
    "double-writes": """
from rafter_core.sessions.session import Session, Sessions, BatchStatus

admit = Sessions.admit

def admit_again(self, identity, sequence, acknowledged_below, now_ms):
    status, session = admit(self, identity, sequence, acknowledged_below, now_ms)
    if status is BatchStatus.DUPLICATE:
        return BatchStatus.RUN, Session(sequence - 1, sequence, now_ms)
    return status, session

Sessions.admit = admit_again
""",
    # A replica forgets a write now and then, and goes on as if nothing were.
    "forgotten-writes": """
import random
from rafter_kv.data.machine.machine import KeyValueMachine

update = KeyValueMachine.update

def update_mostly(self, updates):
    if len(updates) > 1 and updates[0].context is None and random.random() < 0.05:
        update(self, updates[1:])
        return [[] for _ in updates]
    return update(self, updates)

KeyValueMachine.update = update_mostly
""",
}


@contextlib.contextmanager
def sabotaged(name: str, directory: Path) -> Iterator[None]:
    """Let every Python that is started within the with statement be broken in this way.

    Without a name nothing is.
    """
    if not name:
        yield
        return
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "sitecustomize.py").write_text(SABOTAGES[name])
    searched = [str(directory), *filter(None, [os.environ.get("PYTHONPATH")])]
    # Compiled modules call each other's methods directly, whatever stands in their place.
    changes = {"PYTHONPATH": os.pathsep.join(searched), "RAFTER_COMPILED": "0"}
    before = {name: os.environ.get(name) for name in changes}
    os.environ.update(changes)
    try:
        yield
    finally:
        for name, value in before.items():
            if value is None:
                del os.environ[name]
            else:
                os.environ[name] = value
