"""How many round trips to the leader a pipeline of reads needs."""

from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.connection.reply_queue import ReplyQueue
from rafter_kv.server.front_end.overload.window import HEAVY
from tests.kv.fake_front_end import FakeFrontEnd


def round_trips(count, reply, budget_bytes):
    """Return the number of commands in each round trip."""
    front_end, rounds = FakeFrontEnd(1), []
    front_end.clients.memory.limit_bytes = budget_bytes
    connection, queue = RespConnection(front_end), ReplyQueue(front_end)
    while size := min(queue.window.size // HEAVY, count - sum(rounds)):
        slot = queue.begin_slot(connection, [[b"GET", b"k"]] * size, 0)
        assert all(queue.enter_window(slot, at, HEAVY) for at in range(size))
        slot.replies[:] = [reply] * size
        queue.count_completed(slot)
        rounds.append(size)
    return rounds


def test_a_long_pipeline_needs_few_round_trips_while_memory_is_free():
    assert len(round_trips(10_000, b"1", 4 << 30)) <= 5
    assert len(round_trips(10_000, bytes(2000), 4 << 30)) <= 7


def test_a_full_node_runs_few_reads_of_a_connection_at_a_time():
    assert max(round_trips(10_000, b"1", 16 << 20)) == 256


def test_large_replies_stay_few_however_much_memory_is_free():
    assert max(round_trips(2000, bytes(1 << 20), 1 << 40)[1:]) <= 8


def test_a_grown_window_has_room_for_replies_that_suddenly_get_large():
    assert 256 < max(round_trips(10_000, b"1", 512 << 20)) <= (512 << 20) // 400_000
