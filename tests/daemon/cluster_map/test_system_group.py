"""The system group's service: what it proposes, what it publishes, and what it starts from."""

from __future__ import annotations

import random
from collections.abc import Collection
from typing import Any, cast

import pytest

from rafter_core import Config as CoreConfig
from rafter_core import Entry, EntryKind, HardState, Membership, MemoryStorage, RawNode
from rafter_core.features import FEATURE_LEVEL, FEATURE_LEVEL_MIN
from rafter_transport import Hello, NodeInfo
from rafterd.cluster_map.distribution import MapDistribution
from rafterd.cluster_map.layout import LabelNode
from rafterd.cluster_map.machine import ClusterMapMachine
from rafterd.cluster_map.planner import Planner
from rafterd.cluster_map.records import (
    Command,
    MapState,
    NodeRecord,
    Phase,
    RaiseLevel,
    ReplacementProgress,
    UpdateNode,
    create_map_command,
    pack_command,
)
from rafterd.cluster_map.sharding import CreateGroups, Mode, SetAutomatic
from rafterd.cluster_map.system_group import SystemGroup
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.shared import SharedState
from tests.daemon.cluster_map.kit import after, founded, make_config
from tests.transport.support import make_hello

PREVIOUS = FEATURE_LEVEL - 1
CONFIG = make_config()
CREATE_MAP = pack_command(create_map_command(CONFIG))


def hello_of(node: int, **changes: Any) -> Hello:
    address: dict[str, Any] = {"peer_host": f"10.0.0.{node}", "peer_port": 17379}
    return make_hello(node, **address | changes)


def record_of_node(node: int, **changes: Any) -> NodeRecord:
    fields: dict[str, Any] = {
        "node": node, "incarnation": 100 + node, "host": f"10.0.0.{node}", "base_port": 17379,
        "shards": 1, "client_host": "127.0.0.1", "client_port": 7379,
    }  # fmt: skip
    return NodeRecord(**fields | changes)


class World:
    """A fake exchanger that tracks connected nodes and published maps."""

    def __init__(self) -> None:
        self.hellos = {1: hello_of(1)}
        self.guests: dict[int, Hello] = {}
        self.taken: list[list[NodeInfo]] = []
        self.feature_level = 0
        self.informed: list[int] = []

    def present_hellos(self) -> dict[int, Hello]:
        return self.hellos

    def post(self, node: int, *_: object) -> bool:
        self.informed.append(node)
        return True

    def take_map(self, nodes: list[NodeInfo]) -> None:
        self.taken.append(nodes)

    def forget_others(self, nodes: Collection[int]) -> None:
        assert 1 in nodes

    def raise_feature_level(self, level: int) -> None:
        self.feature_level = level


class Bench:
    """The service on node 1, the only voter, over a log in memory."""

    def __init__(self, entries: list[bytes] | None = None, commit: int = 0) -> None:
        self.storage = MemoryStorage(Membership((1,)))
        self.storage.append(
            [Entry(1, i, EntryKind.NORMAL, p) for i, p in enumerate(entries or [], 1)]
        )
        hard_state = HardState(1 if entries else 0, 0, commit)
        self.storage.set_hard_state(hard_state)
        self.world = World()
        self.is_disk_full = False
        self.machine = ClusterMapMachine()
        node = RawNode(CoreConfig(node_id=1), self.storage, random.Random(1))
        self.replica = Replica(
            0, node, self.machine, hard_state, SharedState(1, 1).group_words(0), lambda *_: None
        )
        self.distribution = MapDistribution(1, 0, cast("Any", self.world), lambda: None)
        self.system = SystemGroup(
            config=CONFIG,
            replica=self.replica,
            machine=self.machine,
            log=self.storage,  # type: ignore[arg-type]  # as far as it is used
            present=cast("Any", self.world),
            distribution=self.distribution,
            mark=lambda _: None,
            is_disk_full=lambda: self.is_disk_full,
        )
        self.replica.listener = self.system

    def pump(self) -> None:
        replica = self.replica
        replica.advance()
        while replica.node.has_ready():
            ready = replica.take_ready()
            self.storage.store(ready)
            replica.node.storage_done(ready)

    def lead(self) -> None:
        self.pump()
        self.replica.node.campaign()
        self.pump()
        assert self.replica.is_leader

    def settle(self) -> None:
        """Tick until nothing is proposed any more."""
        last_index = -1
        while self.replica.node.last_index != last_index:
            last_index = self.replica.node.last_index
            self.system.tick()
            self.pump()
        self.system.tick()


def test_the_leader_creates_the_map_and_records_the_connected_nodes() -> None:
    bench = Bench()
    bench.lead()
    bench.settle()
    assert dict(bench.machine.state.nodes) == {
        1: record_of_node(1),
        2: NodeRecord(2, 0, "10.0.0.2", 17379),
    }
    assert set(bench.machine.state.groups) == {1, 2}
    bench.world.hellos[2] = hello_of(2)
    bench.settle()
    assert bench.machine.state.nodes[2] == record_of_node(2)
    assert bench.world.taken[-1] == [record_of_node(node).info() for node in (1, 2)]


@pytest.fixture
def lower_floor(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let nodes serve at the level before the newest, as in a release that adds a level."""
    for module in "rafterd.cluster_map.system_group", "rafter_transport.handshake":
        monkeypatch.setattr(f"{module}.FEATURE_LEVEL_MIN", FEATURE_LEVEL - 1)


@pytest.mark.usefixtures("lower_floor")
def test_the_level_is_raised_when_every_node_is_connected_and_knows_it() -> None:
    bench = Bench()
    bench.lead()
    bench.world.hellos[1] = hello_of(1, feature_level=FEATURE_LEVEL + 1)
    for hello in (
        None,
        hello_of(2),
        hello_of(2, incarnation=9, feature_level=FEATURE_LEVEL),
        hello_of(2, feature_level=FEATURE_LEVEL - 1),
    ):
        bench.world.hellos.pop(2, None)
        if hello is not None:
            bench.world.hellos[2] = hello
        bench.settle()
        assert (bench.machine.state.feature_level, bench.world.feature_level) == (
            PREVIOUS,
            PREVIOUS,
        )
    bench.world.hellos[2] = hello_of(2, feature_level=FEATURE_LEVEL)
    bench.settle()
    assert bench.machine.state.feature_level == FEATURE_LEVEL
    assert bench.world.feature_level == FEATURE_LEVEL
    del bench.world.hellos[2]
    bench.settle()
    assert bench.machine.state.feature_level == FEATURE_LEVEL, "it only grows"


def test_a_node_with_a_new_address_is_updated() -> None:
    bench = Bench()
    bench.lead()
    bench.world.hellos[2] = hello_of(2)
    bench.settle()
    bench.world.hellos[2] = hello_of(2, peer_host="10.9.9.9", shards=4)
    bench.settle()
    assert bench.machine.state.nodes[2] == record_of_node(2, host="10.9.9.9", shards=4)


def test_only_a_leader_that_has_applied_its_log_proposes() -> None:
    bench = Bench()
    for _ in range(3):
        bench.system.tick()
    assert bench.replica.node.last_index == 0
    bench.lead()
    first = bench.replica.node.last_index
    for _ in range(3):
        bench.system.tick()
    assert bench.replica.node.last_index == first + 1
    bench.pump()
    bench.is_disk_full = True
    bench.system.tick()
    assert bench.replica.node.last_index == first + 1


def test_unknown_nodes_and_other_incarnations_are_ignored() -> None:
    bench = Bench()
    bench.lead()
    bench.world.hellos[2] = hello_of(2)
    bench.settle()
    version = bench.machine.state.version
    bench.world.hellos |= {2: hello_of(2, incarnation=7), 3: hello_of(3)}
    bench.settle()
    assert bench.machine.state.version == version


def test_a_refused_command_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    bench = Bench()
    bench.lead()
    bench.system._propose(create_map_command(CONFIG))
    # As if another leader had entered it meanwhile.
    bench.system._propose(create_map_command(CONFIG))
    bench.pump()
    assert any(text.startswith('map change refused change="CreateMap(') for text in caplog.messages)


# ---- replacements ----------------------------------------------------------------------------


def with_two_nodes() -> Bench:
    bench = Bench()
    bench.lead()
    bench.world.hellos[2] = hello_of(2)
    bench.settle()
    return bench


def test_a_connected_node_is_not_replaced() -> None:
    bench = with_two_nodes()
    answers: list[str | None] = []
    assert bench.system.replace(2, 102, answers.append) == (
        "node 2 is up: stop it for good before it is replaced"
    )
    del bench.world.hellos[2]
    assert bench.system.replace(2, 102, answers.append) is None
    bench.pump()
    assert answers == [None]
    assert bench.machine.state.replacements[2].phase is Phase.LEAVING
    assert bench.system.replace(2, 9, answers.append) is None
    bench.pump()
    assert answers[1] == "node 2 does not have incarnation 0000000000000009 any more"


def test_a_follower_does_not_answer_or_propose() -> None:
    bench = Bench([CREATE_MAP], 1)
    bench.pump()
    answers: list[str | None] = []
    assert bench.system.replace(2, 102, answers.append) is None
    bench.system.report(ReplacementProgress(2, 102, Phase.LEAVING, [0]))
    bench.pump()
    assert answers == []
    assert bench.replica.node.last_index == 1


def test_a_repeated_report_is_proposed_once() -> None:
    bench = with_two_nodes()
    del bench.world.hellos[2]
    bench.system.replace(2, 102, lambda _: None)
    bench.pump()
    for groups, pending in (([1], [0, 2]), ([1], [0, 2]), ([9], [0, 2]), ([0, 2], [0, 1, 2])):
        before = bench.replica.node.last_index
        is_news = bench.machine.state.replacements[2].pending != pending
        bench.system.report(ReplacementProgress(2, 102, Phase.LEAVING, groups))
        bench.pump()
        assert bench.replica.node.last_index == before + is_news
        assert bench.machine.state.replacements[2].pending == pending
    bench.settle()
    assert bench.world.taken[-1][1].incarnation is None, "now another one may come"


def test_the_leader_sends_each_map_to_nodes_outside_the_system_group() -> None:
    """Nobody else tells them that a node they refuse has been let in again."""
    bench = with_two_nodes()
    bench.distribution.link_changed(2, 0, True)
    assert bench.world.informed == [2]
    bench.world.hellos[2] = hello_of(2, shards=4)
    bench.settle()
    assert bench.world.informed == [2, 2]


# ---- the start -------------------------------------------------------------------------------


ANNOUNCED = [CREATE_MAP, pack_command(UpdateNode(record_of_node(2)))]


@pytest.mark.parametrize("commit", [0, 1, 2])
def test_the_first_map_includes_uncommitted_entries(commit: int) -> None:
    """The log may have a committed entry that the node does not know to be committed."""
    bench = Bench(ANNOUNCED, commit)
    assert bench.machine.state.version == 0, "nothing is applied yet"
    assert bench.world.taken == [[NodeRecord(1, 0, "10.0.0.1", 17379).info(),
                                  record_of_node(2).info()]]  # fmt: skip
    bench.pump()
    bench.system.tick()
    assert len(bench.world.taken) == 1, "what is replayed is older, or the same"


def test_the_committed_map_replaces_entries_that_were_never_committed() -> None:
    bench = Bench(ANNOUNCED, 1)
    bench.pump()
    # Another leader had something else in its place.
    other = UpdateNode(record_of_node(2, incarnation=7))
    bench.machine.state = MapState(
        2, {**bench.machine.state.nodes, 2: other.record}, bench.machine.state.groups
    )
    bench.system.tick()
    assert bench.world.taken[-1][1] == other.record.info()


def log_of(*commands: Command) -> list[bytes]:
    return [CREATE_MAP, *map(pack_command, (UpdateNode(record_of_node(1)), *commands))]


def test_an_uncommitted_entry_creates_no_group() -> None:
    bench = Bench(log_of(RaiseLevel(2), CreateGroups(3, [[1]])), commit=3)
    bench.settle()
    assert bench.distribution.publication.sharding.created == []
    bench.lead()
    bench.settle()
    assert bench.distribution.publication.sharding.created == [[1]]


def test_an_uncommitted_entry_does_not_raise_the_level_of_a_cluster_that_has_grown() -> None:
    bench = Bench(log_of(RaiseLevel(1), LabelNode(1, "a"), RaiseLevel(2)), commit=4)
    assert bench.world.feature_level == 1


def test_a_committed_level_is_published_although_a_later_entry_never_commits() -> None:
    entries = log_of(RaiseLevel(FEATURE_LEVEL_MIN), LabelNode(1, "a"))
    bench, further = Bench(entries, commit=2), Bench(entries, commit=3)
    further.pump()
    bench.machine.state = further.machine.state
    assert bench.distribution.publication.feature_level == 0
    bench.system.tick()
    assert bench.distribution.publication.feature_level == FEATURE_LEVEL_MIN


def test_committed_sharding_is_published_although_a_later_entry_never_commits() -> None:
    entries = log_of(RaiseLevel(2), SetAutomatic(), LabelNode(1, "a"))
    bench, further = Bench(entries, commit=3), Bench(entries, commit=4)
    further.pump()
    bench.machine.state = further.machine.state
    bench.system.tick()
    publication = bench.distribution.publication
    assert (publication.version, publication.sharding.mode) == (5, Mode.AUTO)


@pytest.mark.usefixtures("lower_floor")
@pytest.mark.parametrize(
    ("history", "levels", "expected"),
    [
        ([], [FEATURE_LEVEL, FEATURE_LEVEL], FEATURE_LEVEL),
        ([], [FEATURE_LEVEL, PREVIOUS], PREVIOUS),
        ([], [FEATURE_LEVEL, FEATURE_LEVEL, PREVIOUS], PREVIOUS),
        ([UpdateNode(record_of_node(3))], [FEATURE_LEVEL, FEATURE_LEVEL], PREVIOUS),
        ([UpdateNode(record_of_node(node)) for node in (1, 2)], [FEATURE_LEVEL] * 2, PREVIOUS),
        ([RaiseLevel(4)], [FEATURE_LEVEL, FEATURE_LEVEL], PREVIOUS),
    ],
)
def test_a_majority_gives_a_new_cluster_its_level_and_an_old_one_the_minimum(
    history: list[Command], levels: list[int], expected: int
) -> None:
    bench = Bench([*map(pack_command, (create_map_command(make_config(3)), *history))])
    bench.world.hellos = {
        node: hello_of(node, feature_level=level) for node, level in enumerate(levels, 1)
    }
    bench.lead()
    bench.settle()
    assert bench.machine.state.feature_level == expected


@pytest.mark.parametrize("kept", range(1, 6))
def test_the_level_rises_wherever_the_death_of_a_founder_cuts_the_log(kept: int) -> None:
    entries = [pack_command(create_map_command(make_config(3)))]
    for nodes in ((1, 2, 3), (1, 3)):
        bench = Bench(entries[:kept])
        bench.world.hellos = {node: hello_of(node, feature_level=FEATURE_LEVEL) for node in nodes}
        bench.lead()
        bench.settle()
        assert bench.machine.state.feature_level == FEATURE_LEVEL
        log = bench.storage.entries(1, bench.storage.last_index() + 1, 1 << 20)
        entries = [each.payload for each in log if each.kind is EntryKind.NORMAL and each.payload]


def test_a_late_initial_member_keeps_its_replicas_until_it_counts_as_lost() -> None:
    state = after(founded(4), LabelNode(1, "a"), LabelNode(2, "b"), LabelNode(4, "a"))
    state = state._replace(nodes={**state.nodes, 3: NodeRecord(3, 0, "host", 3)})
    clock = [0.0]
    planner = Planner(600, lambda: clock[-1])
    for seconds in (0, 599, 601):
        clock.append(seconds)
        assert (planner.next_change(state, [1, 2, 4]) is not None) == (seconds > 600)


def held_by_node_2(level: int) -> Bench:
    """Return a leader without the setting, whose cluster is at a level."""
    bench = Bench(log_of(RaiseLevel(level)))
    bench.world.hellos = {
        node: hello_of(node, feature_level=FEATURE_LEVEL, holds_upgrade=node == 2)
        for node in (1, 2)
    }
    bench.lead()
    bench.settle()
    return bench


def finalize(bench: Bench) -> str | None:
    refusals: list[str | None] = []
    bench.system.finalize(refusals.append)
    bench.settle()
    (refusal,) = refusals
    return refusal


@pytest.mark.parametrize("level", [1, FEATURE_LEVEL_MIN - 1])
def test_a_hold_below_the_lowest_level_is_ignored(level: int) -> None:
    assert held_by_node_2(level).machine.state.feature_level == FEATURE_LEVEL_MIN


@pytest.mark.usefixtures("lower_floor")
@pytest.mark.parametrize("level", [1, 6, FEATURE_LEVEL - 1])
def test_one_node_holds_the_level_until_the_upgrade_is_finalized(level: int) -> None:
    bench = held_by_node_2(level)
    assert bench.machine.state.feature_level == FEATURE_LEVEL - 1, "a lower hold is ignored"
    assert finalize(bench) is None
    assert bench.machine.state.feature_level == FEATURE_LEVEL
    del bench.world.hellos[2]
    assert finalize(bench) is None, "a repetition needs nobody"


@pytest.mark.usefixtures("lower_floor")
@pytest.mark.parametrize(
    "changes",
    [
        None,
        {"feature_level": FEATURE_LEVEL - 1},
        {"feature_level": FEATURE_LEVEL, "incarnation": 9},
    ],
)
def test_no_upgrade_is_finalized_while_a_node_is_down_older_or_wiped(changes: Any) -> None:
    bench = held_by_node_2(FEATURE_LEVEL - 1)
    del bench.world.hellos[2]
    if changes:
        bench.world.hellos[2] = hello_of(2, **changes)
    assert str(finalize(bench)).endswith("first upgrade, start or remove node 2")
    assert bench.machine.state.feature_level == FEATURE_LEVEL - 1


@pytest.mark.usefixtures("lower_floor")
def test_an_older_gateway_holds_the_level_while_it_is_connected() -> None:
    bench = held_by_node_2(FEATURE_LEVEL - 1)
    bench.world.hellos[2] = hello_of(2, feature_level=FEATURE_LEVEL)
    bench.world.guests[40_000] = make_hello(40_000, feature_level=FEATURE_LEVEL - 1)
    bench.world.guests[40_001] = make_hello(40_001, feature_level=FEATURE_LEVEL)
    bench.settle()
    assert str(finalize(bench)).endswith("first upgrade or stop gateway 40000")
    assert bench.machine.state.feature_level == FEATURE_LEVEL - 1
    del bench.world.guests[40_000]
    bench.settle()
    assert bench.machine.state.feature_level == FEATURE_LEVEL


@pytest.mark.usefixtures("lower_floor")
def test_the_level_rises_once_no_node_holds_it() -> None:
    bench = held_by_node_2(FEATURE_LEVEL - 1)
    bench.world.hellos[2] = hello_of(2, feature_level=FEATURE_LEVEL)
    bench.settle()
    assert bench.machine.state.feature_level == FEATURE_LEVEL
