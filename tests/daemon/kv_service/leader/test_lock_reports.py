"""What a leader tells routers about locks, and what it hands back."""

from rafter_core.sessions.batch import Batch
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.script_requests import RECALL
from rafterd.multiraft.routing.requests import ReplyStatus, Request
from tests.daemon.script_bench import COORDINATOR, ScriptBench


def blocked() -> ScriptBench:
    """Return a leader at which a write (ticket 2) waits for a lock, and a read (3) behind it."""
    bench = ScriptBench()
    bench.send("hold", [TOGETHER], "RAFTER.HOLD 7 2 0 0", "SET k 1", origin=COORDINATOR)
    bench.settle()
    bench.send("write", "SET free 1", "INCR k")
    bench.send("read", "GET free", sequence=0)
    return bench


def finish(bench: ScriptBench) -> None:
    bench.send("finish", [TOGETHER], "RAFTER.FINISH 7 1", origin=COORDINATOR)


def recall(bench: ScriptBench, ticket: int, attempt: int) -> None:
    batch = Batch(1, 0, 0, 0, [[RECALL, b"%d" % attempt]], [])
    bench.service.submit(Request(batch, ticket, 0, (2, 0)))


def test_a_report_names_the_commands_that_touch_locked_keys() -> None:
    bench = blocked()
    bench.wait(0.2)
    assert bench.taken() == [
        ("write", ReplyStatus.DONE, []),  # a keepalive, since the lease is valid
        ("write", ReplyStatus.BLOCKED, [[1, 7]]),
        ("read", ReplyStatus.DONE, []),
        ("read", ReplyStatus.BLOCKED, [[]]),
    ]


def test_a_recall_counts_only_if_it_names_the_last_attempt_of_its_route() -> None:
    bench = blocked()
    recall(bench, 2, 1)
    recall(bench, 3, 2)
    assert bench.settle() == {}
    recall(bench, 3, 1)
    finish(bench)
    recalled = ReplyStatus.RECALLED
    assert bench.settle() == {"write": recalled, "read": recalled, "finish": "+OK"}


def test_a_read_does_not_pass_a_waiting_write_that_is_sent_again() -> None:
    bench = blocked()
    bench.resend("write")
    assert bench.settle() == dict.fromkeys(("write", "read"), ReplyStatus.RECALLED)
    bench.resend("read")
    finish(bench)
    assert bench.settle()["read"] == b"1"
