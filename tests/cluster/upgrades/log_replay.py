"""Replays a log with this version or, as a program, with an earlier release."""

import os
import pickle
import sys
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from rafter_core.state_machine import Update
from rafter_kv.results import LongResult

try:
    from rafter_core.slices import finish
except ImportError:  # in an earlier release
    from rafter_kv.results import finish  # type: ignore[attr-defined]

if TYPE_CHECKING or find_spec("rafter_kv.data"):
    from rafter_kv.data.machine.machine import KeyValueMachine
    from rafter_kv.data.state.digest import StateDigest
else:  # the layout up to 0.3.0
    from rafter_kv.machine.machine import KeyValueMachine
    from rafter_kv.state.digest import StateDigest


def fingerprint(machine: KeyValueMachine) -> tuple[int, int]:
    """Return the hash of the whole state, and the digest of integrity checks."""
    digest = StateDigest(machine.databases, machine.timestamp_ms, 0, 1024)
    try:
        return machine.hash(), finish(digest.compute())
    finally:
        digest.close()


def replay(payloads: list[bytes], level: int) -> tuple[list[Any], tuple[int, int], bytes]:
    """Return all replies, and the final state as a fingerprint and as a snapshot of a level."""
    machine, replies = KeyValueMachine(), []
    for index, payload in enumerate(payloads, 1):
        outcomes: Any = machine.update([Update(index, payload, None)])
        results = outcomes[0][0].results
        replies += [each.whole() if isinstance(each, LongResult) else each for each in results]
        if index % 64 == 0:
            machine.recover_from_snapshot([*machine.save_snapshot(machine.prepare_snapshot())])
    machine.feature_level = lambda: level
    snapshot = b"".join(machine.save_snapshot(machine.prepare_snapshot()))
    return replies, fingerprint(machine), snapshot


def load(snapshot: bytes) -> tuple[int, int]:
    machine = KeyValueMachine()
    machine.recover_from_snapshot([snapshot])
    return fingerprint(machine)


if __name__ == "__main__":
    source = str(sys.modules[KeyValueMachine.__module__].__file__)
    assert source.startswith(os.environ["PYTHONPATH"]), "PYTHONPATH must name the old version"
    log, old_level, data = pickle.load(sys.stdin.buffer)
    replayed = replay(log, old_level)
    # Only a release that can run beside this version has to load its snapshots.
    pickle.dump((replayed, load(data or replayed[2])), sys.stdout.buffer)
