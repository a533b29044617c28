"""A leader admits the large writes that all replicas can store."""

from functools import partial
from types import SimpleNamespace
from typing import Any, cast

import pytest

from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.results import OK
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.shard.memory.address_space import VALID_SECONDS, AddressSpace, Spare
from tests.daemon.admin_kit import receive
from tests.daemon.script_bench import COORDINATOR, Command, ScriptBench

MIB = 1 << 20
LARGE = [b"SET", b"key", bytes(2 * MIB)]


class Leader(ScriptBench):
    """Node 1 of 3, whose group has a second replica on node 2."""

    def __init__(self) -> None:
        super().__init__()
        self.spare_bytes, self.seconds = 100 * MIB, 0.0
        self.told: list[int] = []
        self.state = SharedState(1, 1)
        self.state.set_counter(0, Counter.MEMORY_SHARD_SAFE_BYTES, 1)
        self.space = AddressSpace(
            node=1, shard=0, shared=self.state, services={1: self.service},
            members=lambda _group: (1, 2), schedule=lambda: None,
            links=cast("Any", SimpleNamespace(post=lambda node, *_: self.told.append(node))),
            registry=cast("Any", SimpleNamespace(nodes=lambda: (1, 2, 3), shard_count=lambda _: 1)),
            now_seconds=lambda: self.seconds,
            measure=lambda: Spare(self.spare_bytes, self.spare_bytes),
        )  # fmt: skip
        self.service.admission.claims.fits = partial(self.space.may_propose, 1)

    def hear(self, node: int, size_bytes: int) -> None:
        receive(self.space, node, 0, [["spare-space", size_bytes]])

    def results(self, *batches: list[Command]) -> list[Any]:
        for commands in batches:
            self.send("batch", *commands, origin=COORDINATOR)
        self.run()
        answers, self.answers = self.answers, []
        return [reply.results[-1] for _, reply in answers if reply.results]


@pytest.mark.parametrize("commands", [[LARGE], [[TOGETHER], "SET key small", LARGE]])
@pytest.mark.parametrize("short", ["leader", "follower"])
def test_a_write_that_a_replica_cannot_store_changes_nothing(
    commands: list[Command], short: str
) -> None:
    leader = Leader()
    if short == "leader":
        leader.spare_bytes = 2 * MIB
    else:
        leader.hear(2, 4 * MIB)
    assert "OOM" in leader.results(commands)[0]
    assert leader.results(["SETNX key small"]) == [1]


def test_writes_that_fit_only_one_at_a_time_are_not_admitted_together() -> None:
    leader = Leader()
    leader.hear(2, 6 * MIB)
    first, second = leader.results([LARGE], [LARGE])
    assert (first, second[:4]) == (OK, "-OOM")


def test_neither_a_node_without_a_replica_nor_a_silent_one_stops_a_write() -> None:
    leader = Leader()
    leader.hear(2, 0)
    leader.seconds += VALID_SECONDS
    leader.hear(3, 0)
    assert leader.results([LARGE]) == [OK]


def test_other_nodes_are_told() -> None:
    leader = Leader()
    leader.seconds += VALID_SECONDS
    leader.space.report()
    assert leader.told == [2, 3]
