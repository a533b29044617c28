"""A collection of cycles takes no time that grows with the members of a value."""

import gc
import weakref

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.values.untracked import untracked

MEMBERS = 20_000
PUSHES = [f"RPUSH k {number}" for number in range(MEMBERS)]
ENTRIES = [f"XADD k {number + 1} f v" for number in range(MEMBERS)]
SCORES = [f"ZADD k {number} {number}" for number in range(MEMBERS)]
SPREAD = range(1, MEMBERS, 97)
LOADS = {
    "RPUSH": ([], PUSHES),
    "LPUSH": ([], [f"LPUSH k {number}" for number in range(MEMBERS)]),
    "many lists": ([], [f"RPUSH k{number % 40} {number}" for number in range(MEMBERS)]),
    "LSET": (PUSHES, [f"LSET k {number} x" for number in SPREAD]),
    "LINSERT": (PUSHES, [f"LINSERT k BEFORE {number} x" for number in SPREAD]),
    "XADD": ([], ENTRIES),
    "XDEL of a copy": (ENTRIES, ["COPY k c", *(f"XDEL c {number}" for number in SPREAD)]),
    "ZADD to a copy": (SCORES, ["COPY k c", *(f"ZADD c {number} x{number}" for number in SPREAD)]),
}


@pytest.mark.slow
@pytest.mark.parametrize("load", LOADS)
def test_short_commands_leave_few_references_for_the_next_collection(load: str) -> None:
    machine = KeyValueMachine()
    before, commands = LOADS[load]

    def apply(index: int, lines: list[str]) -> None:
        batch = Batch(1, 1, index, index, [line.encode().split() for line in lines or ["DEL k"]])
        machine.update([Update(index, pack_payload(1, [batch]))])

    apply(1, before)
    gc.collect()
    gc.disable()
    try:
        apply(2, commands)
        apply(3, ["DEL other"])  # the session keeps the last results
        young = gc.get_objects(generation=0)
    finally:
        gc.enable()
    assert sum(len(each) for each in young if type(each) in (list, tuple)) < MEMBERS // 8


def test_untracked_containers_are_freed_normally() -> None:
    class Member:
        pass

    chunk = untracked([Member()])
    member = weakref.ref(chunk[0])
    gc.collect()
    assert member() is chunk[0]
    del chunk
    assert member() is None
