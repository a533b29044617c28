"""Trimming by size, when it arrives late or meets a script."""

import pytest

from rafter_core.features import FEED_UNREAD_LEVEL
from rafter_core.sessions.completion import deliver
from rafter_kv.data.commands.feeds import CREATE, DROP, TRIM
from rafter_kv.data.commands.stream_ids import id_text
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.state.feed_definition import FeedDefinition
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.slot_table import initial_table
from rafterd.kv_service.feed_trimming import FeedTrimming
from tests.daemon.script_bench import COORDINATOR, ScriptBench, script


def with_a_large_stream(token=b"7", maxbytes=1000, **options):
    bench, definition = ScriptBench(), FeedDefinition(0, b"s", maxbytes=maxbytes, **options).pack()
    bench.send("create", [CREATE, definition, token, b"0", b"1", initial_table(1).pack()])
    bench.send("fill", *["SET a 1"] * 100)
    bench.settle()
    return bench


class LanesTo(TransactionLanes):
    def __init__(self, leader):
        super().__init__()
        self.leader, self.taken = leader, 0

    def take(self):
        self.taken += 1
        return 1

    def give_back(self, _lane):
        self.taken -= 1

    def submit(self, _lane, _group, commands, slot):
        self.leader.send("step", *commands, origin=COORDINATOR)
        deliver([slot, slot], [0, 1], ["+OK", self.leader.settle()["step"]])


@pytest.mark.parametrize("is_deposed", [False, True])
@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_stale_replica_leaves_the_stream_of_a_dropped_feed_alone(is_dropped, is_deposed):
    leader, stale = with_a_large_stream(), with_a_large_stream()
    if is_deposed:
        stale.depose()
    if is_dropped:
        leader.send("drop", [DROP, b"s"])
        leader.settle()
    lanes = LanesTo(leader)
    FeedTrimming(lanes, {1: stale.service}).poll(1)
    leader.send("length", "XLEN s", sequence=0)
    assert (leader.settle()["length"] == 100, lanes.taken) == (is_dropped, 0)


def test_a_late_trim_leaves_a_feed_with_noevict_alone():
    bench = with_a_large_stream(maxbytes=0, is_noevict=True)
    bench.send("trim", [TOGETHER], [TRIM, b"s", b"7", b"%d" % (1 << 60)], origin=COORDINATOR)
    bench.settle()
    bench.send("length", "XLEN s", sequence=0)
    assert bench.settle()["length"] == 100


def test_a_stale_replica_leaves_a_later_feed_with_the_same_options_alone():
    leader, stale = with_a_large_stream(b"8"), with_a_large_stream()
    FeedTrimming(LanesTo(leader), {1: stale.service}).poll(1)
    leader.send("length", "XLEN s", sequence=0)
    assert leader.settle()["length"] == 100


@pytest.mark.parametrize("removal", [[TRIM, b"s", b"7", b"%d" % (1 << 60)], [DROP, b"s"]])
def test_a_script_sees_what_a_feed_has_removed_just_before(removal):
    bench = with_a_large_stream(ttl_seconds=60)
    bench.send("first", script("return 1"))
    bench.send("removal", [TOGETHER], removal, origin=COORDINATOR)
    bench.send("length", script("return redis.call('XLEN', 's')"))
    assert bench.settle()["length"] == 0
    bench.check_follower()


def test_a_node_that_lacks_memory_trims_the_stream_of_a_feed():
    bench = with_a_large_stream(has_values=True)
    bench.send("fill", *["SET a " + "v" * 50_000] * 4)
    bench.settle()
    trimming = FeedTrimming(LanesTo(bench), {1: bench.service})
    trimming.housekeep()
    assert trimming.trimmable_bytes(1)
    trimming.follow_memory(1 << 20, 1)
    bench.send("length", "XLEN s", sequence=0)
    assert bench.settle()["length"] == 1


@pytest.mark.parametrize(("maxbytes", "length"), [(0, 104), (1000, 1)])
def test_a_feed_with_noevict_is_trimmed_only_to_its_maxbytes(maxbytes, length):
    bench = with_a_large_stream(maxbytes=maxbytes, has_values=True, is_noevict=True)
    bench.send("fill", *["SET a " + "v" * 50_000] * 4)
    bench.settle()
    trimming = FeedTrimming(LanesTo(bench), {1: bench.service})
    trimming.housekeep()
    assert trimming.trimmable_bytes(1) == trimming.trimmable_bytes(0) == 0
    trimming.follow_memory(1 << 20, 1)
    bench.send("length", "XLEN s", sequence=0)
    assert bench.settle()["length"] == length


@pytest.fixture
def short_default(monkeypatch):
    monkeypatch.setattr("rafter_kv.data.state.feed_definition.MAXLEN_DEFAULT", 100)


def with_a_backlog(level=FEED_UNREAD_LEVEL, maxlen=100):
    """Return a group whose feed has had 1,000 changes, and a function that asks it."""
    bench = with_a_large_stream(maxbytes=0, maxlen=maxlen, is_noevict=True)
    bench.machine.feature_level = lambda: level

    def ask(*commands):
        bench.send("asked", *commands)
        return bench.settle()["asked"]

    ask(*["SET a 1"] * 900)
    return bench, ask


@pytest.mark.slow
@pytest.mark.interpreted
@pytest.mark.usefixtures("short_default")
@pytest.mark.parametrize(
    ("level", "maxlen", "length"), [(8, 100, 1000), (7, 100, 100), (8, 99, 99)]
)
def test_noevict_lifts_the_default_maxlen_from_level_8_on(level, maxlen, length):
    bench, ask = with_a_backlog(level, maxlen)
    FeedTrimming(LanesTo(bench), {1: bench.service}).poll(1)
    assert ask("XLEN s") == length


@pytest.mark.interpreted
@pytest.mark.usefixtures("short_default")
def test_beyond_the_default_maxlen_only_what_all_groups_have_acknowledged_is_trimmed():
    bench, ask = with_a_backlog()
    stream = bench.machine.databases.find(0).look_at(b"s", 0)
    ids = [id_text(chunk.id_at(at)) for chunk in stream.entries.chunks for at in range(len(chunk))]

    def kept():
        FeedTrimming(LanesTo(bench), {1: bench.service}).poll(1)
        return ask("XLEN s")

    ask("XGROUP|CREATE CREATE s fast $", "XGROUP|CREATE CREATE s slow 0")
    assert kept() == 1000
    ask("XREADGROUP GROUP slow worker STREAMS s >")
    assert kept() == 1000
    ask([b"XACK", b"s", b"slow", *ids[:450], *ids[451:]])
    assert 550 <= kept() < 1000
    assert ask([TRIM, b"s", b"7", ids[451]]) == 0
    ask([b"XACK", b"s", b"slow", ids[450]])
    assert 100 <= kept() < 550


@pytest.mark.interpreted
@pytest.mark.usefixtures("short_default")
def test_unread_entries_far_beyond_the_memory_limit_stop_even_writes_that_add_no_data():
    bench, ask = with_a_backlog()
    trimming = FeedTrimming(LanesTo(bench), {1: bench.service})
    trimming.housekeep()
    trimming.follow_memory(1000, 1000)
    assert ask("EXPIRE a 100") == 1
    trimming.follow_memory(1050, 1000)
    assert "no memory for more unread entries" in ask("EXPIRE a 100")
    assert ask("XTRIM s MAXLEN 0") == 1001
    trimming.follow_memory(1050, 1000)
    assert ask("EXPIRE a 100") == 1
