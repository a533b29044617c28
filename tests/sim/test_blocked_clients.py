"""Blocking commands in whole simulated nodes that stall, hang and stop."""

from __future__ import annotations

import asyncio
import random
import re
from collections.abc import Iterator
from itertools import count, product
from typing import Any

import hiredis
import pytest

from rafter_core.features import EARLY_TRIES_LEVEL
from rafter_kv.slots import slot_of
from rafterd.kv_service.leader.kv_group import REMOVAL_MILLISECONDS
from rafterd.kv_service.router.blocked_at_client import CALL_SECONDS
from rafterd.multiraft.counters import Counter
from tests.sim.gateways import GATEWAY
from tests.sim.idle import leaders, running
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, hold_at, scripted, send
from tests.sim.simulation import Cluster
from tests.support.raw_client import request
from tests.support.scale import scaled


class Client(asyncio.Protocol):
    """A connection to one node."""

    def __init__(self, cluster: Cluster, node: int, *commands: str) -> None:
        self.replies: list[Any] = []
        self.is_closed = False
        self._world = cluster.world
        self._reader = hiredis.Reader()
        self._transport: Any = None
        loop, host = cluster._make_loop("blocked"), cluster.nodes[node].host
        self._loop = loop
        loop.create_task(loop.create_connection(lambda: self, host, CLIENT_PORT))
        let_pass(cluster, 0.02)
        if commands:
            self.send(*commands)
            let_pass(cluster, 0.05)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def connection_lost(self, _error: Exception | None) -> None:
        self.is_closed = True

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            self.replies.append(reply)

    def send(self, *commands: str) -> None:
        data = b"".join(request(*each.encode().split()) for each in commands)
        self._loop.call_soon(self._transport.write, data)

    def ask(self, *commands: str) -> Any:
        """Return the last reply, once other clients have had time to react."""
        self.replies.clear()
        self.send(*commands)
        self._world.run_until(self._world.now + 0.2)
        assert len(self.replies) == len(commands)
        return self.replies[-1]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with running(1) as started:
        yield started


@pytest.fixture
def slow_cluster() -> Iterator[Cluster]:
    """Return a cluster with slow disks, and with the default number of batches in flight."""
    with running(1, batches_max=1) as started:
        for node in started.nodes.values():
            node.disk.sync_seconds = (0.005, 0.005)
        yield started


def let_pass(cluster: Cluster, seconds: float) -> None:
    cluster.world.run_until(cluster.world.now + seconds)


def pause(cluster: Cluster, node: int, seconds: float) -> None:
    for loop in cluster.nodes[node].loops:
        loop.pause(seconds)


def keys_led_by(cluster: Cluster, node: int) -> list[str]:
    """Return one key for each group that a node leads, in the order of the groups."""
    table = cluster.nodes[node].shards[0].services.front.group_by_slot
    return [
        next(f"k{number}" for number in count() if table[slot_of(b"k%d" % number)] == group)
        for group, leader in leaders(cluster).items()
        if leader == node
    ]


def test_a_stalled_majority_loses_no_job(cluster: Cluster) -> None:
    queue, stream, source, target, *_ = keys_led_by(cluster, 1)
    other = Client(cluster, 1)
    other.ask(f"RPUSH {queue} a b", f"RPUSH {source} a b", f"XADD {stream} 1-1 f v")
    other.ask(f"XGROUP CREATE {stream} g 0")
    popper, reader, mover = (Client(cluster, 1) for _ in range(3))
    mover.send(f"BLMPOP 0 2 {target} {source} LEFT")
    routers = [shard.services.host.router for shard in cluster.nodes[1].shards.values()]
    while not (mover.replies or any(map(is_deciding, routers))):
        let_pass(cluster, 10e-6)
    assert not mover.replies
    for node in (2, 3):
        pause(cluster, node, 7)
    popper.send(f"BLPOP {queue} 0")
    reader.send(f"XREADGROUP GROUP g c BLOCK 0 NOACK STREAMS {stream} >")
    let_pass(cluster, 12)
    assert popper.replies == [[queue.encode(), b"a"]]
    assert reader.replies == [[[stream.encode(), [[b"1-1", [b"f", b"v"]]]]]]
    assert mover.replies == [[source.encode(), [b"a"]]]
    assert [other.ask(f"LLEN {key}") for key in (queue, source)] == [1, 1]


def is_deciding(router: Any) -> bool:
    return any(not each.is_read for each in router._tickets.values())


def test_the_waiters_of_a_hung_node_delay_others_only_once(cluster: Cluster) -> None:
    key = keys_led_by(cluster, 1)[0]
    hung = [Client(cluster, 2, f"BLPOP {key} 0") for _ in range(6)]
    healthy, producer = Client(cluster, 3, f"BLPOP {key} 0"), Client(cluster, 1)
    pause(cluster, 2, 2)
    producer.ask(f"RPUSH {key} a")
    let_pass(cluster, 2 * CALL_SECONDS)
    assert healthy.replies == [[key.encode(), b"a"]]
    let_pass(cluster, 2)
    producer.ask(f"RPUSH {key} 1 2 3 4 5 6")
    assert all(each.replies for each in hung)


def test_the_earlier_key_is_served_when_a_transaction_fills_both(cluster: Cluster) -> None:
    one, other = keys_led_by(cluster, 1)[0], keys_led_by(cluster, 2)[0]
    producer = Client(cluster, 3)
    for urgent, later in [(one, other), (other, one)]:
        for first in ("", f"{{{later}}}empty"):
            worker = Client(cluster, 3, f"BLPOP {first} {urgent} {later} 0")
            producer.ask("MULTI", f"RPUSH {urgent} a", f"RPUSH {later} b", "EXEC")
            assert worker.replies == [[urgent.encode(), b"a"]]
            assert worker.ask(f"BLPOP {first} {urgent} {later} 0") == [later.encode(), b"b"]


def test_clients_that_one_write_wakes_are_served_in_order(cluster: Cluster) -> None:
    urgent, elsewhere = keys_led_by(cluster, 1)[0], keys_led_by(cluster, 2)[0]
    producer = Client(cluster, 3)
    for later, nodes, command in product(
        (urgent, f"{{{urgent}}}later", elsewhere),
        ((3, 2, 1, 1), (2, 2, 2, 2)),
        ("BLMPOP 0 2 {} {} LEFT", "BLPOP {} {} 0"),
    ):
        workers = [Client(cluster, node, command.format(urgent, later)) for node in nodes]
        producer.ask("MULTI", f"RPUSH {later} b c d", f"LPUSH {urgent} a", "EXEC")
        taken = [worker.replies[0][1] for worker in workers]
        assert taken == sorted(taken), (later, nodes, command)


def test_a_pop_does_not_overtake_a_move_to_another_group(cluster: Cluster) -> None:
    source, target = keys_led_by(cluster, 1)[0], keys_led_by(cluster, 2)[0]
    commands = [f"BLMOVE {source} {target} LEFT LEFT 0", f"BLPOP {source} 0"] * 3
    workers = [Client(cluster, 3, command) for command in commands]
    Client(cluster, 1).ask(f"RPUSH {source} a b c d e f")
    assert [worker.replies for worker in workers[::2]] == [[b"a"], [b"c"], [b"e"]]


def test_a_blocked_reader_sees_all_of_a_transaction(cluster: Cluster) -> None:
    keys = keys_led_by(cluster, 1)[0], keys_led_by(cluster, 2)[0]
    producer = Client(cluster, 3, *[f"XGROUP CREATE {key} g $ MKSTREAM" for key in keys])
    streams = f"BLOCK 0 STREAMS {keys[0]} {keys[1]}"
    for entry in (b"1-1", b"2-1", b"3-1"):
        readers = [Client(cluster, node, f"XREAD {streams} $ $") for node in cluster.nodes]
        readers.append(Client(cluster, 3, f"XREADGROUP GROUP g c {streams} > >"))
        producer.ask("MULTI", *[f"XADD {key} {entry.decode()} f v" for key in keys], "EXEC")
        for reader in readers:
            assert reader.replies == [[[key.encode(), [[entry, [b"f", b"v"]]]] for key in keys]]


def test_consumers_wake_when_their_stream_or_group_is_gone(cluster: Cluster) -> None:
    other = Client(cluster, 1)
    removals = "DEL s", "RENAME s t", "XGROUP DESTROY s g", "PEXPIRE s 1", "FLUSHALL", "SWAPDB 0 1"
    for removal in (*removals, "SET s text"):
        other.ask("XGROUP CREATE s g $ MKSTREAM")
        command = "XREADGROUP GROUP g c BLOCK 0 STREAMS s >"
        consumers = [Client(cluster, node, command) for node in cluster.nodes]
        other.ask(removal)
        errors = [str(reply).split()[0] for each in consumers for reply in each.replies]
        assert errors == ["NOGROUP" if removal in removals else "WRONGTYPE"] * 3, removal


def test_an_entry_wakes_one_consumer_of_each_group(cluster: Cluster) -> None:
    key = keys_led_by(cluster, 1)[0]
    producer = Client(cluster, 1, *[f"XGROUP CREATE {key} {name} $ MKSTREAM" for name in "gh"])
    consumers = [
        Client(cluster, 2, f"XREADGROUP GROUP {name} c COUNT 1 BLOCK 0 STREAMS {key} >")
        for name in "ggghhh"
    ]
    shared = cluster.nodes[2].shards[0].services._shared
    before = shared.total(Counter.WRITES_TOTAL)
    producer.ask(f"XADD {key} * f v")
    assert [len(each.replies) for each in consumers] == [1, 0, 0, 1, 0, 0]
    assert shared.total(Counter.WRITES_TOTAL) - before == 2


@pytest.mark.parametrize("seconds", [5, 7])
def test_each_job_is_delivered_once_while_slots_move_and_nodes_stall(
    cluster: Cluster, seconds: int
) -> None:
    """Both stalls outlast the request timeout. After the longer, workers have to reconnect."""
    draw, operator = cluster.world.draw, Client(cluster, 1)
    operator.ask(*[f"XGROUP CREATE {{{tag}}}s g $ MKSTREAM" for tag in "ab"])
    reading = "XREADGROUP GROUP g c COUNT 1 BLOCK 0 NOACK STREAMS {a}s {b}s > >"
    commands = (
        "BLPOP a b 0",
        "BRPOP b a 2",
        "BLMPOP 0 2 a b LEFT",
        "BLMOVE a c LEFT LEFT 0",
        reading,
    )
    present = {
        (each, node): Client(cluster, node, *[each] * 200) for each in commands for node in (1, 2)
    }
    workers = [*present.values()]
    producers: dict[str, Client] = {}
    for _ in range(4):
        operator = Client(cluster, 1) if operator.is_closed else operator
        adding = {f"job{len(producers) + at}": Client(cluster, 1 + at % 3) for at in range(12)}
        slot = slot_of(draw.choice([b"a", b"b"]))
        operator.send(f"RAFTER.RESHARD MOVE {draw.randint(1, 2)} {slot}-{slot}")
        for job, producer in adding.items():
            write = draw.choice(["RPUSH a", "RPUSH b", "XADD {a}s * f", "XADD {b}s * f"])
            producer.send(f"{write} {job}")
            let_pass(cluster, draw.choice([0.002, 0.004, 0.008, 0.08]))
        producers |= adding
        for node in draw.sample([1, 2, 3], 2):
            pause(cluster, node, seconds)
        let_pass(cluster, 12)
        for each, node in [place for place, worker in present.items() if worker.is_closed]:
            present[each, node] = Client(cluster, node, *[each] * 200)
            workers.append(present[each, node])
    let_pass(cluster, 1)
    assert (len(workers) == len(present)) == (seconds == 5)
    taken = re.findall(r"job\d+", str([each.replies for each in workers]))
    added = {
        job
        for job, each in producers.items()
        if any(isinstance(reply, int | bytes) for reply in each.replies)
    }
    assert len(taken) == len({*taken})
    assert added <= {*taken}
    assert "TIMEOUT" not in str([each.replies for each in workers])
    assert cluster.nodes[1].shards[0].services.front.table.epoch


def test_a_stopping_node_delivers_what_its_clients_have_taken(cluster: Cluster) -> None:
    key = keys_led_by(cluster, 1)[0]
    other = Client(cluster, 1, f"RPUSH {key} {' '.join(map(str, range(100)))}")
    workers = [Client(cluster, 2) for _ in range(12)]
    idle = Client(cluster, 2, "BLPOP empty 0")
    for worker in workers:
        worker.send(f"LPOP {key}", *[f"BLMOVE {key} {{{key}}}taken LEFT LEFT 0"] * 5)
        let_pass(cluster, 0.002)
    for shard in cluster.nodes[2].shards.values():
        shard.loop.call_soon(shard.services.drain.begin)
    let_pass(cluster, 1)
    taken = [reply for each in workers for reply in each.replies]
    assert sorted(map(int, taken + other.ask(f"LRANGE {key} 0 -1"))) == [*range(100)]
    assert all(each.is_closed for each in (idle, *workers))
    assert not idle.replies


def last_index(cluster: Cluster, key: str) -> int:
    group = cluster.nodes[1].shards[0].services.front.group_by_slot[slot_of(key.encode())]
    return max(each.node.last_index for each in cluster.live_replicas(group).values())


def test_blocking_commands_that_find_data_share_log_entries(cluster: Cluster) -> None:
    key = keys_led_by(cluster, 1)[0]
    names = {name: f"{{{key}}}{name}" for name in "lmzs"}
    client = Client(cluster, 2, "SELECT 3", "XGROUP CREATE {s} g $ MKSTREAM".format(**names))
    for lines in (
        "BLPOP {m} {l} 0; RPUSH {l} a",
        "blmpop 0 1 {l} RIGHT; LLEN {l}; LPUSH {l} a",
        "BLMOVE {l} {l} LEFT RIGHT 0; BRPOPLPUSH {l} {l} 0",
        "BZPOPMIN {z} 0; ZADD {z} 1 a; BZMPOP 0 1 {z} MAX; ZADD {z} 1 a",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS {s} >; XADD {s} * a a",
    ):
        client.ask(*"RPUSH {l} a; ZADD {z} 1 a; XADD {s} * a a".format(**names).split("; "))
        before = last_index(cluster, key)
        client.ask(*lines.format(**names).split("; ") * 25)
        assert last_index(cluster, key) - before <= 3, lines
        assert all(reply is not None and "Error" not in repr(reply) for reply in client.replies)
    client.ask(*["XREAD COUNT 1 BLOCK 0 STREAMS {s} 0".format(**names)] * 50)
    assert client.replies == [client.replies[0]] * 50


@pytest.mark.parametrize(
    ("taking", "feeding"),
    [
        ("BLPOP {0} 0", "RPUSH {0} job"),
        ("XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS {{{0}}}s >", "XADD {{{0}}}s * f job"),
    ],
)
def test_commands_behind_one_that_blocks_wait_for_it(
    cluster: Cluster, taking: str, feeding: str
) -> None:
    key = keys_led_by(cluster, 1)[0]
    taking, feeding, counter = taking.format(key), feeding.format(key), f"{{{key}}}count"
    other = Client(cluster, 1, f"XGROUP CREATE {{{key}}}s g $ MKSTREAM", *[feeding] * 3)
    worker, scripter = Client(cluster, 2, taking), Client(cluster, 2)
    worker.send(*[taking, f"INCR {counter}"] * 4)
    scripter.send(f"EVAL return(redis.call('GET',KEYS[1])) 1 {counter}")
    for done in (2, 3, 4):
        let_pass(cluster, 0.2)
        assert other.ask(f"GET {counter}") == b"%d" % done
        assert worker.replies[2::2] == [*range(1, done + 1)]
        assert str(worker.replies).count("job") == done + 1
        other.ask(feeding)
    assert int(scripter.replies[0] or 0) <= 2


def test_a_pipeline_takes_nothing_from_a_client_that_waits(cluster: Cluster) -> None:
    key = keys_led_by(cluster, 1)[0]
    own = f"{{{key}}}own"
    waiter = Client(cluster, 3, f"BLPOP {key} 0")
    eager = Client(cluster, 1, f"RPUSH {own} a b", f"BLPOP {own} 0")
    assert eager.ask(f"BLPOP {own} 0", f"RPUSH {key} job", f"BLPOP {key} 0.1") is None
    assert waiter.replies == [[key.encode(), b"job"]]


def test_an_idle_worker_causes_at_most_one_log_entry(cluster: Cluster) -> None:
    key = keys_led_by(cluster, 1)[0]
    worker = Client(cluster, 2, f"RPUSH {key} a", f"BLPOP {key} 0")
    before = last_index(cluster, key)
    assert worker.ask(*[f"BLPOP {key} 0.02"] * 5) is None
    assert last_index(cluster, key) - before == 1


def test_commands_behind_a_blocking_one_obey_permissions_and_client_reply(cluster: Cluster) -> None:
    key = keys_led_by(cluster, 1)[0]
    pop, count = f"BLPOP {key} 0", f"INCR {{{key}}}count"
    client = Client(cluster, 2, f"RPUSH {key} 1 2 3 4 5", "ACL SETUSER u on >p ~* +@all -incr", pop)
    let_pass(cluster, 1)
    client.replies.clear()
    client.send("CLIENT REPLY SKIP", pop, count, "CLIENT REPLY OFF", pop, count, "CLIENT REPLY ON")
    let_pass(cluster, 0.2)
    assert client.replies == [1, b"OK"]
    assert "NOPERM" in str(client.ask("AUTH u p", pop, count))
    assert "NOPERM" in str(client.ask(pop, count))
    assert client.ask(f"GET {{{key}}}count") == b"2"


PIPELINED = (
    "RPUSH @l a b; RPUSH @l c; RPUSH @m d; BLPOP @l @m 0.01; BRPOP @m 0.01; LLEN @l; DEL @l @m; "
    "BLMOVE @l @m LEFT RIGHT 0.01; BLMPOP 0.01 2 @m @l LEFT COUNT 2; BLPOP @n 0.01; BLPOP @l x; "
    "ZADD @z 1 a 2 b; BZPOPMIN @z 0.01; INCR @n; GET @n; SADD @t a; SPOP @t; SELECT 0; SELECT 1; "
    "XADD @s 1-* f v; XGROUP CREATE @s g 0 MKSTREAM; XREADGROUP GROUP g c BLOCK 10 STREAMS @s >; "
    "XREAD COUNT 1 BLOCK 10 STREAMS @s 0; XREAD BLOCK 10 STREAMS @s $; XREAD STREAMS @s 9; "
    "EVAL return(redis.call('LLEN',KEYS[1])) 1 @l; BLMPOP 0.01 9 @l LEFT; LPOP; EXISTS @l @z"
)


def test_a_pipeline_with_blocking_commands_gets_the_replies_of_single_commands(
    cluster: Cluster,
) -> None:
    key = keys_led_by(cluster, 1)[0]
    lines = random.Random(1).choices(
        PIPELINED.replace("@", f"{{{key}}}").split("; "), k=scaled(150, 1500)
    )
    found = []
    for size in (1, 30):
        client = Client(cluster, 2)
        client.ask("FLUSHALL")
        client.replies.clear()
        for at in range(0, len(lines), size):
            client.send(*lines[at : at + size])
            while len(client.replies) < at + size:
                let_pass(cluster, 0.005)
        found.append([*zip(lines, map(repr, client.replies), strict=True)])
    assert found[0] == found[1]


@pytest.mark.parametrize(
    ("taking", "feeding"),
    [
        ("BRPOP {0} 0", "LPUSH {0} job"),
        ("BRPOP {0} 0", "MULTI; SADD {{{0}}}queues a; LPUSH {0} job; EXEC"),
        ("BZPOPMIN {{{0}}}z 0", "ZADD {{{0}}}z 1 job"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS {{{0}}}s >", "XADD {{{0}}}s * f job"),
    ],
)
def test_a_push_shares_its_log_entry_with_the_pop_of_an_idle_worker(
    slow_cluster: Cluster, taking: str, feeding: str
) -> None:
    cluster = slow_cluster
    key = keys_led_by(cluster, 1)[0]
    Client(cluster, 1, f"XGROUP CREATE {{{key}}}s g $ MKSTREAM")
    for workers_node, producers_node in (1, 1), (1, 2), (2, 1), (2, 2), (2, 3):
        workers = [Client(cluster, workers_node, taking.format(key)) for _ in range(2)]
        producer = Client(cluster, producers_node)
        for worker in workers:
            before = last_index(cluster, key)
            assert not worker.replies
            producer.ask(*feeding.format(key).split("; "))
            assert "job" in str(worker.replies)
            assert last_index(cluster, key) - before == 1, (workers_node, producers_node)


def test_a_push_that_leaves_no_member_ends_no_wait(cluster: Cluster) -> None:
    key = keys_led_by(cluster, 1)[0]
    first, second = Client(cluster, 2, f"BRPOP {key} 0"), Client(cluster, 1, f"BRPOP {key} 0")
    producer, push = Client(cluster, 1), f"LPUSH {key} a b"
    producer.ask("MULTI", push, f"DEL {key}", f"SET {key} text", "EXEC")
    assert "WRONGTYPE" in str(producer.ask(push))
    producer.ask(f"DEL {key}")
    assert "WRONGTYPE" in str(producer.ask(f"SET {key} text", push))
    producer.ask(f"DEL {key}")
    assert (first.replies, second.replies) == ([], [])
    producer.ask(push)
    assert (first.replies, second.replies) == ([[key.encode(), b"a"]], [[key.encode(), b"b"]])


def test_a_push_does_not_wait_long_for_a_worker_that_hangs(slow_cluster: Cluster) -> None:
    cluster = slow_cluster
    key = keys_led_by(cluster, 1)[0]
    Client(cluster, 2, f"BRPOP {key} 0")
    producer = Client(cluster, 1)
    pause(cluster, 2, 1.0)
    producer.send(f"LPUSH {key} job")
    let_pass(cluster, 0.02)
    assert producer.replies == [1]


def test_clients_that_one_write_wakes_keep_their_order_if_only_the_first_is_woken_early(
    cluster: Cluster,
) -> None:
    key = keys_led_by(cluster, 1)[0]
    first, second = (Client(cluster, node, f"BZPOPMIN {key} 0") for node in (2, 1))
    producer = Client(cluster, 1)
    pause(cluster, 2, 0.05)
    producer.ask(f"ZADD {key} 1 a 2 b")
    assert [each.replies[0][1] for each in (first, second)] == [b"a", b"b"]


@pytest.mark.parametrize("useless", ["ZADD {0} XX 1 a", "ZADD {0} 1 a"])
def test_a_push_that_adds_nothing_lets_no_client_overtake(cluster: Cluster, useless: str) -> None:
    key = keys_led_by(cluster, 1)[0]
    first, second = (Client(cluster, node, f"BZPOPMIN {key} 0") for node in (2, 1))
    producer = Client(cluster, 1)
    pause(cluster, 2, 0.1)
    producer.send(useless.format(key))
    let_pass(cluster, 0.02)
    producer.send(f"ZADD {key} 1 a")
    let_pass(cluster, 0.3)
    assert (first.replies, second.replies) == ([[key.encode(), b"a", b"1"]], [])


def test_a_push_shares_its_entry_although_the_last_worker_has_not_reported_back(
    slow_cluster: Cluster,
) -> None:
    cluster = slow_cluster
    key = keys_led_by(cluster, 1)[0]
    first, second = (Client(cluster, node, f"BRPOP {key} 0") for node in (2, 1))
    producer, before = Client(cluster, 1), last_index(cluster, key)
    producer.send(f"LPUSH {key} a")
    while last_index(cluster, key) == before:
        let_pass(cluster, 10e-6)
    pause(cluster, 2, 0.1)
    let_pass(cluster, 0.05)
    producer.ask(f"LPUSH {key} b")
    assert [each.replies[0][1] for each in (first, second)] == [b"a", b"b"]
    assert last_index(cluster, key) - before == 2


# Writes that remove what was pushed for a blocked client ------------------------------------------

POP, READ_GROUP = "BLPOP {0} 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS {0} >"
PLACES = (1, 1), (1, 2), (2, 1), (2, 2), (2, 3)
"""The nodes of the waiter and of the producer. Node 1 leads."""


def are_replicas_equal(cluster: Cluster, key: str) -> bool:
    group = cluster.nodes[1].shards[0].services.front.group_by_slot[slot_of(key.encode())]
    let_pass(cluster, 0.2)
    return len({each.machine.hash() for each in cluster.live_replicas(group).values()}) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("taking", "lines", "last_reply"),
    [
        (POP, "RPUSH {0} job; DEL {0}", 0),
        (POP, "DEL {0}; RPUSH {0} job; GET {{{0}}}x; LPOP {0}; LLEN {0}", 0),
        (POP, "RPUSH {0} job; RPUSH {0} b; LTRIM {0} -1 -1; LRANGE {0} 0 -1", [b"b"]),
        (POP, "RPUSH {0} job b; RENAME {0} {{{0}}}x; LRANGE {{{0}}}x 0 -1", [b"b"]),
        (POP, "RPUSH {0} job; SET {0} text", b"OK"),
        (POP, "RPUSH {0} job; MULTI; LPOP {0}; UNLINK {0}; EXEC", [None, 0]),
        (POP, "RPUSH {0} job b; MULTI; SORT {0} ALPHA; DEL {0}; EXEC", [[b"b"], 1]),
        (POP, "MULTI; RPUSH {0} a job; LPOP {0}; EXEC; LPOP {0}", None),
        (POP, "RPUSH {{{0}}}x job; LMOVE {{{0}}}x {0} LEFT LEFT; DEL {0}", 0),
        ("BLMOVE {0} {{{0}}}x LEFT LEFT 0", "LPUSH {0} job; RPOP {0}", None),
        ("BZPOPMIN {0} 0", "ZADD {0} 1 job 2 b; ZPOPMIN {0}", [b"b", b"2"]),
        (READ_GROUP, "XADD {0} * f job; XTRIM {0} MAXLEN 0", 1),
        (READ_GROUP, "XADD {0} * f job; DEL {0}", 1),
    ],
)
def test_a_blocked_client_is_served_before_the_next_command_of_a_pipeline(
    slow_cluster: Cluster, taking: str, lines: str, last_reply: Any
) -> None:
    cluster = slow_cluster
    key = keys_led_by(cluster, 1)[0]
    for waiters_node, producers_node in PLACES:
        producer = Client(cluster, producers_node, "SELECT 2", f"DEL {key} {{{key}}}x")
        if taking == READ_GROUP:
            producer.ask(f"XGROUP CREATE {key} g $ MKSTREAM")
        waiter = Client(cluster, waiters_node, "SELECT 2", taking.format(key))
        assert producer.ask(*lines.format(key).split("; ")) == last_reply
        assert "job" in str(waiter.replies), (waiters_node, producers_node)
    assert are_replicas_equal(cluster, key)


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    ["RPUSH {0} a b c d; DEL {0}", "RPUSH {0} a; DEL {0}; RPUSH {0} b c; RPUSH {0} d; DEL {0}"],
)
def test_clients_of_several_nodes_are_served_in_order_before_a_removal(
    slow_cluster: Cluster, lines: str
) -> None:
    key = keys_led_by(slow_cluster, 1)[0]
    waiters = [Client(slow_cluster, node, POP.format(key)) for node in (3, 2, 1, 2, 3)]
    assert Client(slow_cluster, 2).ask(*lines.format(key).split("; ")) == 0
    assert [reply[1] for each in waiters for reply in each.replies] == [b"a", b"b", b"c", b"d"]
    assert not waiters[-1].replies


@pytest.mark.slow
@pytest.mark.parametrize("push", ["RPUSH {0} job", "EVAL redis.call('RPUSH',KEYS[1],'job') 1 {0}"])
@pytest.mark.parametrize("removal", ["LPOP {0}", "DEL {0}"])
def test_a_later_removal_waits_briefly_for_a_distant_client(
    slow_cluster: Cluster, push: str, removal: str
) -> None:
    cluster = slow_cluster
    key = keys_led_by(cluster, 1)[0]
    for producers_node in (1, 3):
        waiter, producer = Client(cluster, 2, POP.format(key)), Client(cluster, producers_node)
        pause(cluster, 2, 0.04)
        producer.send(push.format(key))
        while not producer.replies:
            let_pass(cluster, 0.001)
        producer.ask(removal.format(key))
        assert waiter.replies == [[key.encode(), b"job"]]


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [
        "MULTI; RPUSH {0} a; DEL {0}; EXEC",
        "MULTI; RPUSH {0} a; SET {0} text; EXEC; GETDEL {0}",
        "MULTI; RPUSH {0} a; SET {0} text; EXEC; LPOP {0}",
        "SET {0} text; RPUSH {0} a; LPOP {0}",
        "ZADD {0} 1 a 2 b; ZPOPMIN {0}",
    ],
)
def test_a_removal_ends_no_wait_that_redis_would_not_end(cluster: Cluster, lines: str) -> None:
    key = keys_led_by(cluster, 1)[0]
    waiter = Client(cluster, 2, POP.format(key))
    Client(cluster, 1).ask(*lines.format(key).split("; "))
    assert not waiter.replies


@pytest.mark.slow
def test_hung_clients_delay_only_removals_and_only_once(slow_cluster: Cluster) -> None:
    cluster = slow_cluster
    key = keys_led_by(cluster, 1)[0]
    for _ in range(4):
        Client(cluster, 2, POP.format(key))
    producer = Client(cluster, 1)
    pause(cluster, 2, 2.0)
    for command, seconds in [
        (f"RPUSH {key} a b", 0.025),
        (f"EXPIRE {key} 100", 0.025),
        (f"DEL {{{key}}}x", 0.025),
        (f"LPOP {key}", 0.025 + REMOVAL_MILLISECONDS / 1000),
        (f"LPOP {key}", 0.025),
    ]:
        producer.replies.clear()
        producer.send(command)
        let_pass(cluster, seconds)
        assert producer.replies, command


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0.0, 0.002, 0.005, 0.007, 0.01])
def test_an_early_try_runs_once_over_a_failover(slow_cluster: Cluster, seconds: float) -> None:
    cluster = slow_cluster
    key = keys_led_by(cluster, 1)[0]
    waiter, producer = Client(cluster, 2, POP.format(key)), Client(cluster, 3)
    before = last_index(cluster, key)
    producer.send(f"RPUSH {key} a b c", f"LPOP {key}")
    while last_index(cluster, key) == before:
        let_pass(cluster, 10e-6)
    let_pass(cluster, seconds)
    pause(cluster, 1, 3.0)
    let_pass(cluster, 4.0)
    assert {waiter.replies[0][1], producer.replies[1]} == {b"a", b"b"}
    assert producer.ask(f"LRANGE {key} 0 -1") == [b"c"]
    assert are_replicas_equal(cluster, key)


@pytest.mark.slow
@pytest.mark.parametrize("shards", [1, 2])
def test_a_client_of_a_gateway_is_served_before_a_removal(shards: int) -> None:
    with scripted(shards=shards, gateways=1) as cluster:
        for removal, node in product(("DEL k", "FLUSHDB", "FLUSHALL"), (GATEWAY, 1, 2)):
            waiter = send(cluster, GATEWAY, "BLPOP k 1")
            let_pass(cluster, 0.1)
            ask(cluster, node, "RPUSH k job", removal)
            assert "job" in waiter()[0], (removal, node)


@pytest.mark.slow
def test_no_entry_has_early_tries_below_their_level(monkeypatch: pytest.MonkeyPatch) -> None:
    hold_at(monkeypatch, EARLY_TRIES_LEVEL - 1)
    with scripted(settings={"cluster.hold_upgrade": True}) as cluster:
        waiter = send(cluster, 2, "BLPOP k 1")
        let_pass(cluster, 0.1)
        assert ask(cluster, 1, "RPUSH k job", "LPOP k") == ["1", "job"]
        assert "job" not in waiter()[0]
