"""A follower answers batches of plain reads, and forwards them whenever it could be wrong."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from rafter_core.sessions.batch import Batch
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.plain_reads import PLAIN_READS
from rafter_kv.slots import slot_of
from rafterd.kv_service.read_index import BURST_KEYS, KEYS_PER_SECOND, IndexRequests
from rafterd.kv_service.router.follower_reads import WORDS_MIN
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.routing.batch_forming import NO_WRITES
from tests.sim.campaign import run_seed
from tests.sim.checks import FOLLOWER_READS
from tests.sim.plans import quick_with_transactions
from tests.sim.scripted import ask, scripted, send
from tests.sim.simulation import Cluster

ABSENT = " ".join(map(str, range(WORDS_MIN)))
READ = f"EXISTS k {ABSENT}"
"""One command that is large enough for a follower. The network may divide a pipeline."""


class Group:
    """The only group of a simulated cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.leader = cluster.nodes[1].shards[0].services.host.services[1].replica.leader
        self.follower = self.leader % len(cluster.nodes) + 1
        self.replicas = cluster.nodes[self.follower].shards[0].services.host.engine.replicas

    @property
    def follower_reads(self) -> int:
        return self.cluster.world.tally[FOLLOWER_READS]

    def at_leader(self, *lines: str) -> list[str]:
        return ask(self.cluster, self.leader, *lines)

    def at_follower(self, *lines: str) -> list[str]:
        return ask(self.cluster, self.follower, *lines)

    def wait(self, seconds: float) -> None:
        self.cluster.world.run_until(self.cluster.world.now + seconds)


@pytest.fixture
def group() -> Iterator[Group]:
    with scripted() as cluster:
        yield Group(cluster)


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_follower_sees_each_write_without_waiting_for_a_heartbeat(nodes: int) -> None:
    with scripted(nodes) as cluster:
        group = Group(cluster)
        for write, count in [("SET k v", "1"), ("DEL k", "0")] * 5:
            group.at_leader(write)
            assert group.at_follower(READ) == [count]
        assert group.follower_reads == 10


def test_small_batches_and_other_reads_are_forwarded(group: Group) -> None:
    group.at_leader("SET k v")
    assert group.at_follower("GET k") == ["v"]
    assert group.at_follower(f"TOUCH k {ABSENT}") == ["1"]
    assert group.follower_reads == 0


def test_reads_are_split_off_the_writes_of_other_connections(group: Group) -> None:
    faults = group.cluster.nodes[group.leader].message_faults
    faults.drop_chance = 1.0
    send(group.cluster, group.follower, "SET k v")  # the next batch gathers behind this one
    group.wait(0.02)
    reader = send(group.cluster, group.follower, *[READ] * 4)
    writer = send(group.cluster, group.follower, "GET n", "INCR n", "GET n")
    group.wait(0.02)
    faults.calm()
    assert (reader(), writer()) == (["1"] * 4, ["None", "1", "1"])
    assert group.follower_reads == 4


def test_a_long_reply_comes_from_the_leader(group: Group) -> None:
    group.at_leader("SADD k " + " ".join(map(str, range(5000))))
    [members] = group.at_follower(f"SUNION k {ABSENT}")
    assert (members.count(","), group.follower_reads) == (4999, 0)


def test_a_lagging_follower_forwards_until_it_has_caught_up(group: Group) -> None:
    replica = group.replicas.pop(1)  # it receives no Raft messages
    group.at_leader("SET k v")
    assert (group.at_follower(READ), group.follower_reads) == (["1"], 0)
    group.replicas[1] = replica
    group.wait(2.0)
    assert (group.at_follower(READ), group.follower_reads) == (["1"], 1)


@pytest.mark.parametrize("gap_seconds", [0.005, 0.0], ids=["sent later", "left in the queue"])
def test_a_later_write_of_the_connection_does_not_overtake_a_follower_read(
    gap_seconds: float,
) -> None:
    with scripted() as cluster:
        group = Group(cluster)
        router = cluster.nodes[group.follower].shards[0].services.host.router
        router._batches_outstanding_max = 2
        router._buggify = "router.small_batch".__eq__  # one command in each batch
        replica = group.replicas.pop(1)  # so the read waits for it to catch up
        group.at_leader("SET other v")
        sent = send(cluster, group.follower, READ, "SET k v", READ, gap_seconds=gap_seconds)
        group.wait(0.1)
        group.replicas[1] = replica
        replies = sent()
        assert (replies[0], replies[-1]) == ("0", "1")


def test_a_key_is_found_although_its_slot_moves_while_the_read_waits() -> None:
    with scripted(groups=2) as cluster:
        group = Group(cluster)
        host = cluster.nodes[group.follower].shards[0].services.host
        reads, keys = host.router.follower_reads, host.services[1].machine.databases.first
        assert reads is not None
        group.at_leader("SET k v")
        group.wait(0.5)
        replica = group.replicas.pop(1)
        group.at_leader("SET k w")
        read = send(cluster, group.follower, "EXISTS" + " k" * WORDS_MIN)
        cluster.world.wait(1.0, lambda: bool(reads.waiting))
        delayed = reads.waiting.pop()
        group.replicas[1] = replica
        slot = slot_of(b"k")
        send(cluster, group.leader, f"RAFTER.RESHARD MOVE 2 {slot}-{slot}")
        cluster.world.wait(10.0, lambda: keys.peek(b"k", 0) is None)
        assert delayed.outbound.attempt == 1, "it was forwarded before the slot had moved"
        reads.waiting.append(delayed)
        assert read() == [str(WORDS_MIN)]


def test_a_sick_node_forwards(group: Group) -> None:
    shard = group.cluster.nodes[group.follower].shards[0]
    shard.boot.shared.set_counter(0, Counter.IS_UNRESPONSIVE, 1)
    group.wait(1.5)
    assert (group.at_follower(READ), group.follower_reads) == (["0"], 0)


def test_a_follower_that_installs_a_snapshot_forwards(group: Group) -> None:
    group.replicas[1].installing_index = 1000
    assert (group.at_follower(READ), group.follower_reads) == (["0"], 0)


@pytest.mark.parametrize(
    ("expire", "renew"),
    [("PEXPIRE k 100", "PERSIST k"), ("HPEXPIRE k 100 FIELDS 1 f", "HPERSIST k FIELDS 1 f")],
)
def test_a_follower_reports_no_expiration_while_a_renewal_is_in_flight(
    group: Group, expire: str, renew: str
) -> None:
    group.at_leader("HSET k f v", expire)
    faults = group.cluster.nodes[group.leader].message_faults
    faults.drop_chance = 1.0
    renewed = send(group.cluster, group.leader, renew)
    group.wait(0.1)
    read = send(group.cluster, group.follower, READ)
    group.wait(0.02)
    faults.calm()
    assert renewed() in (["1"], ["[1]"])
    assert read() == ["1"]


@pytest.mark.parametrize("database", [0, 3])
def test_the_leader_learns_which_keys_a_follower_has_used(group: Group, database: int) -> None:
    select = f"SELECT {database}"
    group.at_leader(select, "MSET k v used v")
    group.wait(3.5)
    group.at_follower(select, READ, f"MGET used {ABSENT}")
    assert group.follower_reads == 2
    assert group.at_leader(select, "OBJECT IDLETIME k", "OBJECT IDLETIME used")[1:] == ["3", "0"]


def test_under_load_keys_are_sampled_from_all_positions() -> None:
    keys = [b"%d" % number for number in range(100)]
    batch = Batch(1, 0, 0, 0, [[b"GET", key] for key in keys], [], NO_WRITES)
    requests = IndexRequests()
    samples = [requests.build(batch, number / 1000).commands[0][3::2] for number in range(1000)]
    assert sum(map(len, samples)) <= BURST_KEYS + KEYS_PER_SECOND
    assert {key for sample in samples[-200:] for key in sample} == {*keys}


def test_plain_reads_neither_write_nor_return_wall_clock_times() -> None:
    specs = [DATA_COMMANDS[name] for name in PLAIN_READS]
    assert not [each.name for each in specs if each.is_write or each.reply_unit_ms]


def test_checked_histories_include_follower_reads() -> None:
    runs = (run_seed(seed, quick_with_transactions) for seed in range(1, 20))
    assert not next(run for run in runs if run.tally[FOLLOWER_READS]).violation
