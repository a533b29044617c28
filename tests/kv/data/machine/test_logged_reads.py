"""The reads of a transaction that writes: every replica executes them, with the same results."""

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.machine.logged_reads import KEPT_BYTES_MAX
from rafter_kv.data.machine.machine import BatchOutcome, KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER, TRANSACTION
from rafter_kv.results import PagedArray, Result

READS = (
    b"RANDOMKEY", b"KEYS *", b"SCAN 0 COUNT 700", b"SRANDMEMBER s 5", b"SRANDMEMBER s",
    b"HRANDFIELD h 3", b"ZRANDMEMBER z 3", b"SMEMBERS s", b"HGETALL h", b"LRANGE large 0 -1",
)  # fmt: skip


def entry(index: int, *lines: bytes, is_leader: bool = True) -> Update:
    """Make an entry with one batch, whose results are kept."""
    batch = Batch(1, 1, index, 1, [tuple(line.split(b" ")) for line in lines])
    return Update(index, pack_payload(index, [batch]), [batch] if is_leader else None)


def results(machine: KeyValueMachine, update: Update, *, in_slices: bool = False) -> list[Result]:
    if in_slices:
        work = machine.update_incrementally(update)
        while True:
            try:
                next(work)
            except StopIteration as end:
                (outcome,) = end.value
                break
    else:
        ((outcome,),) = machine.update([update])  # type: ignore[misc]
    assert isinstance(outcome, BatchOutcome)
    return [each.whole() if isinstance(each, PagedArray) else each for each in outcome.results]


@pytest.mark.slow
@pytest.mark.parametrize("in_slices", [False, True])
def test_logged_reads_agree_on_a_replica_restored_from_an_image(in_slices: bool) -> None:
    """There keys lie in another order, if they changed while the image was made."""
    machine, other = KeyValueMachine(), KeyValueMachine()
    members = b" ".join(b"%d" % number for number in range(100))
    pairs = members + b" " + members
    results(machine, entry(1, *(b"SET k%d 1" % number for number in range(6000))))
    results(machine, entry(2, b"SADD s " + members, b"HSET h " + pairs, b"ZADD z " + pairs))
    results(machine, entry(3, b"RPUSH large " + b" ".join([members] * 50)))
    chunks = machine.save_snapshot(machine.prepare_snapshot())
    later = [entry(4, *(b"DEL k%d" % number for number in range(0, 6000, 2)))]
    results(machine, later[0])
    other.recover_from_snapshot(chunks)
    results(other, later[0])
    machine.lookup(([READS[3].split(b" ")] * 3, 0))  # reads of the leader alone
    lines = (TOGETHER, b"DEL k1", *READS, b"LPOP large")
    found = results(machine, entry(5, *lines))
    assert results(other, entry(5, *lines, is_leader=False), in_slices=in_slices) == found
    assert other.hash() == machine.hash()
    assert isinstance(found[-2], list)
    assert len(found[-2]) == 5000
    # What follows is evaluated by one replica again.
    answers = [machine.lookup(([(b"RANDOMKEY",)], 0)) for _ in range(20)]
    assert any(answer != answers[0] for answer in answers)


def test_a_long_reply_behind_a_small_transaction_within_a_unit_is_kept_for_a_retry() -> None:
    """A pipeline may travel as a unit. Replicas of 0.8.0 keep all its replies."""
    machine, value = KeyValueMachine(), b"v" * (KEPT_BYTES_MAX + 1)
    results(machine, entry(1, b"SET long " + value))
    first = entry(2, TOGETHER, TRANSACTION + b" 1", b"INCR count", b"GET long")
    assert results(machine, first)[-2:] == [1, value]
    assert results(machine, first._replace(index=3))[-2:] == [1, value]
