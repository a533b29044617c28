"""A read with a large reply is repeated in its connection's order, and holds up nobody else."""

import pytest

from rafter_kv.data.machine.batch_rules import KV_RULES
from rafter_kv.server.front_end.client_memory import MemoryHolder
from rafter_kv.server.front_end.connection_state import Event
from rafter_kv.server.front_end.in_flight.reply_slot import (
    TOO_LARGE_TO_SHARE,
    Answers,
    ReplySlot,
    SharedSource,
)
from rafter_kv.server.front_end.monitoring.wait_survey import WaitSurvey
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_transport.payload import PayloadError
from rafterd.kv_service.deferred_reads import within_limit
from rafterd.multiraft.routing.batch_forming import BATCH_COMMANDS_MAX
from rafterd.multiraft.routing.requests import decode_request, encode_request
from tests.daemon.router_bench import GROUP, TIMEOUT_SECONDS, RouterBench

VALUES = {b"small": b"v", b"large": bytes(3 << 20)}


class Client(MemoryHolder):
    def __init__(self, has_room: bool = True) -> None:
        super().__init__(False)
        self.has_room = has_room

    def slot(self, count: int) -> ReplySlot:
        return ReplySlot(self, count, 0)

    def slot_completed(self, slot: ReplySlot) -> None:
        """The tests look at the slots."""

    @property
    def is_behind(self) -> bool:
        return not self.has_room

    def measure_memory(self) -> tuple[int, int, int]:
        return 0, 0, 0

    def regulate(self) -> None:
        """It has no socket."""


@pytest.fixture
def bench():
    bench = RouterBench()
    bench.router.deferred.memory.limit_bytes = 0
    bench.lead(2, 1)
    return bench


def serve(bench, seconds=0.05):
    """Let the leader answer for a tick; return the commands that it got."""
    seen, sent = [], bench.tick(seconds)
    while sent:
        for each in sent:
            results = [VALUES[x[1]] if x[0] == b"GET" else "+OK" for x in each.commands]
            seen += [b" ".join(command).decode() for command in each.commands]
            limited = [within_limit(each.request, x, at) for at, x in enumerate(results)]
            bench.reply(each.request, results=limited)
        sent = bench.round()
    return seen


def test_others_pass_a_read_that_waits_for_room_and_it_does_not_time_out(bench):
    client = Client(has_room=False)
    reads = bench.submit("GET small", "GET large", "GET small", connection=client)
    serve(bench)
    write = bench.submit("SET small w", connection=client)
    for _ in range(int(6 * TIMEOUT_SECONDS)):
        other = bench.submit("GET small", "SET other w", connection=Client())
        assert serve(bench, 0.5) == ["GET small", "SET other w"]
        assert other.replies == [b"v", "+OK"]
    survey = WaitSurvey([bench.router.report_waits])
    assert survey.reason_of(client, [WaitReason.COMMAND]) is WaitReason.CLIENT_MEMORY
    client.has_room = True
    assert serve(bench) == ["GET large", "GET small", "SET small w"]
    assert (reads.replies, write.replies) == ([b"v", VALUES[b"large"], b"v"], ["+OK"])


def test_a_read_before_a_write_of_its_connection_is_answered_at_once(bench):
    slot = bench.submit("GET large", "DEL large", connection=Client(has_room=False))
    assert serve(bench) == ["GET large", "DEL large"]
    assert slot.replies == [VALUES[b"large"], "+OK"]


def test_a_later_batch_does_not_overtake_a_read_that_may_be_deferred(bench):
    client = Client()
    bench.send("GET large", connection=client)
    bench.send("DEL large", connection=client)
    assert serve(bench) == ["GET large", "GET large", "DEL large"]


@pytest.mark.parametrize(
    ("batches_max", "write_bytes", "read_count"), [(1, 1, 300), (2, 1, 300), (1, 200_000, 32)]
)
def test_reads_stay_limited_if_their_batch_is_cut_short(batches_max, write_bytes, read_count):
    bench = RouterBench(batches_max=batches_max)
    bench.lead(2, 1)
    write, reads = "SET other " + "w" * write_bytes, Client(has_room=False).slot(read_count)
    bench.submit(write, connection=Client())
    for at in range(read_count):
        bench.router.submit(GROUP, [b"HGETALL", b"large"], False, reads, at)
    bench.submit(write + "w" * 4 * write_bytes, connection=Client())
    bench.submit_together([[b"GET", b"small"]] * 2, False, Client().slot(2))
    first = bench.round()[0]
    assert 10 < len(first.commands) < read_count
    results = [within_limit(first.request, VALUES[b"large"], at) for at in range(1, 11)]
    assert [type(each) for each in results] == [bytes] * 2 + [str] * 8


def test_reads_stay_limited_if_their_batch_has_the_most_commands():
    bench = RouterBench(batches_max=1)
    bench.lead(2, 1)
    bench.submit(*["GET small"] * (BATCH_COMMANDS_MAX - 10), connection=Client())
    bench.submit(*["GET large"] * 20, connection=Client(has_room=False))
    bench.submit_together([[b"GET", b"small"]] * 2, False, Client().slot(2))
    first = bench.round()[0]
    assert len(first.commands) == BATCH_COMMANDS_MAX
    last = range(BATCH_COMMANDS_MAX - 10, BATCH_COMMANDS_MAX)
    results = [within_limit(first.request, VALUES[b"large"], at) for at in last]
    assert [type(each) for each in results] == [bytes] * 2 + [str] * 8


def test_a_transaction_is_repeated_whole(bench):
    slot = Client().slot(2)
    bench.submit_together([[b"GET", b"small"], [b"GET", b"large"]], False, slot)
    assert serve(bench) == ["GET small", "GET large"] * 2
    assert slot.replies == [b"v", VALUES[b"large"]]


def test_the_reads_of_a_closed_connection_are_dropped_and_its_writes_are_not(bench):
    client = Client(has_room=False)
    bench.submit("GET large", connection=client)
    serve(bench)
    bench.submit("DEL large", connection=client)
    client.state.process(Event.CLOSE)
    assert serve(bench) == ["DEL large"]
    assert bench.router.is_idle


@pytest.mark.parametrize("limit", [[-1, 1, []], [1, "1", []], [1, 1, 0], [1, 1, [None]]])
def test_a_malformed_limit_is_refused(bench, limit):
    bench.send("GET large", connection=Client())
    item = encode_request(bench.taken()[0].request)
    with pytest.raises(PayloadError, match="reply limit"):
        decode_request(item[:-3] + limit, (1, 0), KV_RULES)


def test_a_large_reply_for_several_connections_is_refused_even_with_free_memory(bench):
    bench.router.deferred.memory.limit_bytes = 1 << 40
    results = []
    answers = Answers(SharedSource(False), 2, results.extend)
    for at, key in enumerate([b"large", b"small"]):
        bench.router.submit(GROUP, [b"GET", key], False, answers, at)
    assert serve(bench) == ["GET large", "GET small"]
    assert results == [TOO_LARGE_TO_SHARE, b"v"]
