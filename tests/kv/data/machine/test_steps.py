"""Steps of transactions over several groups, as the state machines execute them."""

from __future__ import annotations

import pytest

from rafter_core.sessions.batch import Batch, BatchError, pack_payload
from rafter_core.slices import Work
from rafter_core.slices import finish as completed
from rafter_core.state_machine import Update
from rafter_kv.data.machine.batch_rules import REFUSED, check_commands, without_growth
from rafter_kv.data.machine.machine import BatchOutcome, KeyValueMachine
from rafter_kv.data.machine.steps import ABORTED, TOGETHER, UNKNOWN, keys_of, step_of
from rafter_kv.results import OK, Result


class Group:
    """Two replicas of a group, one of which has the batches at hand as a leader does."""

    def __init__(self) -> None:
        self.leader, self.follower = KeyValueMachine(), KeyValueMachine()
        self._index = 0

    def run(self, *commands: str, timestamp_ms: int = 0) -> list[Result]:
        """Execute a transaction or a step; "HOLD 7 2 0 0" stands for the command of a step."""
        self._index += 1
        words = [text.encode().split() for text in commands]
        if words and words[0][0] in (b"HOLD", b"DECIDE", b"FINISH", b"RESOLVE", b"FORGET"):
            words[0][0] = b"RAFTER." + words[0][0]
        batch = Batch(1, 9, self._index, self._index, [[TOGETHER], *words])
        payload = pack_payload(timestamp_ms, [batch])
        (outcomes,) = self.leader.update([Update(self._index, payload, [batch])])
        self.follower.update([Update(self._index, payload, None)])
        assert self.leader.hash() == self.follower.hash()
        assert isinstance(outcomes, list)
        results: list[Result] = outcomes[0].results
        return results[1:]

    def read(self, key: str) -> Result:
        return self.leader.lookup(([[b"GET", key.encode()]], 0))[0]


def test_prepared_commands_are_executed_once_by_finish() -> None:
    group = Group()
    assert group.run("HOLD 7 2 0 0", "SET a 1", "GET a") == [OK] * 3
    assert group.read("a") is None
    assert {number: hold.coordinator for number, hold in group.leader.holds.items()} == {7: 2}
    assert group.run("FINISH 7 1", "RAFTER.RESULT", "RAFTER.RESULT") == [OK, OK, b"1"]
    group.run("SET a 2")
    assert group.run("FINISH 7 1", "RAFTER.RESULT") == [UNKNOWN] * 2
    assert group.read("a") == b"2"


def test_finish_also_executes_without_result_slots() -> None:
    group = Group()
    group.run("HOLD 7 2 0 0", "SET a 1", "GET a")
    assert group.run("FINISH 7 1") == [OK]
    assert group.read("a") == b"1"


def test_undecided_transactions_are_dropped() -> None:
    group = Group()
    group.run("HOLD 7 2 0 0", "SET a 1")
    assert group.run("FINISH 7 0") == [OK]
    assert (group.read("a"), dict(group.leader.holds)) == (None, {})


def test_coordinator_remembers_what_it_has_decided_until_it_is_told_to_forget() -> None:
    group = Group()
    assert group.run("DECIDE 7 3 4", "SET a 1", "GET a") == [OK, OK, b"1"]
    assert group.run("RESOLVE 7 3") == [[1, []]]
    assert group.run("FORGET 7 8") == [OK]
    assert not group.leader.outcomes


def test_values_that_were_taken_come_back_with_finish() -> None:
    group = Group()
    group.run("SET a 1")
    assert group.run("HOLD 7 2 0 1", "GET a", "INCR b") == [OK, b"1", OK]
    group.run("FINISH 7 1", "RAFTER.RESULT", "SET a 2")
    assert (group.read("a"), group.read("b")) == (b"2", b"1")


def test_coordinator_keeps_what_others_have_to_do_and_finishes_what_it_held_itself() -> None:
    group = Group()
    group.run("HOLD 7 1 0 1", "GET a", "INCR n")
    words = ("RAFTER.RESULT", "SET a 1", "RAFTER.OTHER 3", "SET b 1", "DEL c", "RAFTER.OTHER 4")
    assert group.run("DECIDE 7 3 4", *words)[:2] == [OK, 1]
    assert (group.read("a"), group.read("b"), dict(group.leader.holds)) == (b"1", None, {})
    assert group.run("RESOLVE 7 3") == [[1, [[b"SET", b"b", b"1"], [b"DEL", b"c"]]]]
    assert group.run("RESOLVE 7 4") == [[1, []]]


def test_a_coordinator_never_commits_what_it_reported_as_aborted() -> None:
    group = Group()
    assert group.run("RESOLVE 7 3") == [[0]]
    assert group.run("DECIDE 7 3", "SET a 1") == [ABORTED] * 2
    assert group.read("a") is None


def test_a_replica_restored_from_a_snapshot_continues_all_transactions() -> None:
    group = Group()
    group.run("HOLD 7 2 0 0", "SET a 1")
    group.run("DECIDE 8 3", "SET b 1")
    group.run("RESOLVE 9 3")
    image = b"".join(group.leader.save_snapshot(group.leader.prepare_snapshot()))
    group.follower = KeyValueMachine()
    group.follower.recover_from_snapshot([image])
    assert group.leader.hash() == group.follower.hash()
    assert group.run("DECIDE 9 3", "SET c 1") == [ABORTED] * 2
    assert group.run("RESOLVE 8 3") == [[1, []]]
    group.run("FINISH 7 1")
    assert group.read("a") == b"1"


def in_slices(machine: KeyValueMachine, update: Update) -> tuple[int, list[BatchOutcome]]:
    """Apply an entry; return the number of slices that it took, and the outcomes."""
    outcomes: list[BatchOutcome] = []

    def work() -> Work:
        outcomes.extend((yield from machine.update_incrementally(update)))

    return len([*work()]), outcomes


@pytest.mark.slow
def test_a_large_step_is_executed_in_slices_with_the_same_results() -> None:
    whole, sliced, follower = KeyValueMachine(), KeyValueMachine(), KeyValueMachine()
    commands = [[b"SET", b"%d" % number, b"v"] for number in range(3000)]
    steps = (
        [[TOGETHER], [b"RAFTER.HOLD", b"7", b"2", b"0", b"0"], *commands, [b"GET", b"1"]],
        [[TOGETHER], [b"RAFTER.FINISH", b"7", b"1"], *[[b"RAFTER.RESULT"]] * 3001],
        [[TOGETHER], [b"RAFTER.DECIDE", b"8", b"2"], *commands, [b"GET", b"1"]],
    )
    for index, step in enumerate(steps, 1):
        batch = Batch(1, 9, index, index, step)
        update = Update(index, pack_payload(0, [batch]), [batch])
        slices, outcomes = in_slices(sliced, update)
        assert whole.update([update]) == [outcomes]
        assert slices > 5 or index == 1
        in_slices(follower, update._replace(context=None))
    assert whole.hash() == sliced.hash() == follower.hash()


def test_only_well_formed_steps_are_taken_from_other_processes() -> None:
    check_commands([(TOGETHER,), (b"RAFTER.HOLD", b"7", b"2", b"0", b"0"), (b"GET", b"k")], True)
    check_commands([(TOGETHER,), (b"RAFTER.DECIDE", b"7"), (b"GET", b"k")], True)
    for step in ((b"RAFTER.HOLD", b"7"), (b"RAFTER.FORGET", b"x"), (b"RAFTER.FINISH", b"7", b"-1")):
        with pytest.raises(BatchError):
            check_commands([(TOGETHER,), step], True)


def test_the_keys_of_a_batch_are_those_of_its_commands_and_those_that_are_watched() -> None:
    watched = (TOGETHER, b"0", b"w", b"token")
    assert keys_of([watched, (b"@3", b"COPY", b"a", b"b")]) == dict.fromkeys([b"w", b"a", b"b"])
    assert keys_of([(b"GET", b"a"), (b"DBSIZE",)]) is None, "it is about all keys"
    script = b"return redis.call('get', ARGV[1])"
    assert keys_of([(b"EVAL", script, b"1", b"k", b"x")]) is None, "it may touch any key"
    assert step_of([watched, (b"RAFTER.HOLD", b"7", b"2", b"0", b"0")]) == (b"RAFTER.HOLD", 7)
    assert step_of([watched, (b"GET", b"a")]) == (b"", 0)


def test_a_decided_transaction_is_finished_without_memory_and_no_other_begins() -> None:
    def batch(*commands: list[bytes]) -> Batch:
        return Batch(1, 9, 1, 1, [[TOGETHER], *commands])

    finish = batch([b"RAFTER.FINISH", b"7", b"1"], [b"SET", b"k", b"v"])
    assert completed(without_growth(finish)) is finish
    hold = completed(
        without_growth(batch([b"RAFTER.HOLD", b"7", b"2", b"0", b"0"], [b"SET", b"k", b"v"]))
    )
    assert {command[0] for command in hold.commands} == {REFUSED}
