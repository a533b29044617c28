"""The machine of a program behind sessions: once, in order, and restored."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgpack
import pytest

from rafter_core.sessions.batch import Batch, BatchError, pack_payload
from rafter_core.sessions.session import BatchStatus
from rafter_core.state_machine import Update
from rafterd.library.api.session_machine import (
    COMMAND,
    FOUND,
    QUERY,
    WANT,
    MachineError,
    SessionMachine,
    Wanted,
    check_commands,
    pack_nodes,
)
from tests.daemon.multiraft.machines import Counter, Ledger

INITIAL_MEMBERS = (1, 2, 3)


class Log:
    """Makes entries, and has machines apply them as replicas would."""

    def __init__(self) -> None:
        self.updates: list[Update] = []

    def write(self, *batches: tuple[int, int, list[list[bytes]]]) -> Update:
        made = [Batch(1, session, sequence, 1, commands) for session, sequence, commands in batches]
        index = len(self.updates) + 1
        self.updates.append(Update(index, pack_payload(1000 * index, made)))
        return self.updates[-1]


def make(machine: Any = None, initial_members: Iterable[int] = INITIAL_MEMBERS) -> SessionMachine:
    return SessionMachine(1, machine or Counter(), initial_members, lambda *_: None)


def add(*numbers: int) -> list[list[bytes]]:
    return [[COMMAND, b"%d" % number] for number in numbers]


def results(machine: SessionMachine, update: Update) -> list[Any]:
    (outcomes,) = machine.update([update])
    return [
        (outcome.status, [result and msgpack.unpackb(result) for result in outcome.results])
        for outcome in outcomes  # type: ignore[attr-defined]
    ]


def test_a_duplicate_batch_returns_its_results_without_executing_again() -> None:
    machine, log = make(), Log()
    assert results(machine, log.write((7, 1, add(1, 2)))) == [(BatchStatus.RUN, [1, 3])]
    assert results(machine, log.write((7, 1, add(1, 2)))) == [(BatchStatus.DUPLICATE, [1, 3])]
    assert machine.machine.query("commands") == 2


def test_all_commands_of_an_entry_reach_the_machine_at_once_in_their_order() -> None:
    calls: list[list[bytes]] = []

    class Recorder(Counter):
        def apply(self, commands: Any) -> list[int]:
            calls.append([*commands])
            return super().apply(commands)

    machine, log = make(Recorder()), Log()
    log.write((7, 1, add(1)), (8, 1, add(2, 3)), (7, 1, add(1)))
    assert results(machine, log.updates[0]) == [
        (BatchStatus.RUN, [1]),
        (BatchStatus.RUN, [3, 6]),
        (BatchStatus.DUPLICATE, [1]),
    ]
    assert calls == [[b"1", b"2", b"3"]]


def test_reads_keep_their_positions_in_a_batch_with_writes() -> None:
    machine = make()
    question = [QUERY, msgpack.packb("value")]
    batch = Batch(1, 7, 1, 1, [question, *add(5), question], [1])
    update = Update(1, pack_payload(1, [batch]), [batch])
    assert results(machine, update) == [(BatchStatus.RUN, [5, 5, 5])]
    assert machine.lookup(([question], 0)) == [msgpack.packb(5)]


def test_a_snapshot_restores_state_sessions_and_desired_roles() -> None:
    machine, log = make(), Log()
    log.write((7, 1, add(1)))
    log.write((7, 2, [[WANT, b"4", b"host:1", b"voter"], [FOUND, pack_nodes(INITIAL_MEMBERS)]]))
    machine.update(log.updates)
    image = b"".join(machine.save_snapshot(machine.prepare_snapshot()))
    heard: list[object] = []
    restored = SessionMachine(1, Counter(), INITIAL_MEMBERS, lambda *news: heard.append(news))
    # Chunks are cut anew on their way.
    restored.recover_from_snapshot(image[at : at + 3] for at in range(0, len(image), 3))
    assert heard == [(4, Wanted("host:1", "voter"))]
    assert restored.hash() == machine.hash()
    assert results(restored, log.write((7, 1, add(1)))) == [(BatchStatus.DUPLICATE, [1])]
    assert results(restored, log.write((7, 3, add(1)))) == [(BatchStatus.RUN, [2])]


def test_an_evicted_session_stays_expired_after_a_snapshot() -> None:
    # A router may repeat its first batch after the time of the log has leapt: a leader that began
    # with the snapshot would take it for a new one.
    machine, log = make(), Log()
    log.write((7, 1, add(1)))
    log.updates.append(Update(2, pack_payload(10**9, [Batch(1, 8, 1, 1, add(1))])))
    machine.update(log.updates)
    restored = make()
    restored.recover_from_snapshot(machine.save_snapshot(machine.prepare_snapshot()))
    assert restored.forgets(7, 10**9)
    assert not restored.forgets(8, 10**9)
    assert restored.hash() == machine.hash()


def test_an_on_disk_machine_does_not_reapply_entries(tmp_path: Path) -> None:
    log = Log()
    for number in range(1, 4):
        log.write((7, number, add(number)))
    first = make(Ledger(tmp_path / "ledger"))
    first.update(log.updates)
    first.close()
    ledger = Ledger(tmp_path / "ledger")
    again = make(ledger)
    again.update(log.updates)
    assert ledger.calls == []
    assert results(again, log.write((7, 4, add(4)))) == [(BatchStatus.RUN, [4])]
    assert ledger.calls == [4]
    assert ledger.query(None) == [b"1", b"2", b"3", b"4"]
    # Executed, but what it returned went with the process.
    assert results(again, log.write((7, 3, add(3)))) == [(BatchStatus.DUPLICATE, [None])]
    again.close()


def test_a_machine_on_disk_takes_a_snapshot_only_if_it_is_newer(tmp_path: Path) -> None:
    log = Log()
    log.write((7, 1, add(1)))
    ahead, behind = make(Ledger(tmp_path / "ahead")), make(Ledger(tmp_path / "behind"))
    ahead.update(log.updates)
    old = [*ahead.save_snapshot(ahead.prepare_snapshot())]
    ahead.update([log.write((7, 2, add(2)))])
    behind.recover_from_snapshot(old)
    ahead.recover_from_snapshot(old)
    assert behind.machine.query(None) == [b"1"]
    assert ahead.machine.query(None) == [b"1", b"2"]
    ahead.close()
    behind.close()


@pytest.mark.parametrize("answer", [ZeroDivisionError("as planned"), [1, 2]])
def test_a_machine_that_fails_or_miscounts_is_out_of_service(answer: Any) -> None:
    class Failing(Counter):
        def apply(self, commands: Any) -> list[int]:
            if isinstance(answer, Exception):
                raise answer
            return [*answer]

    with pytest.raises(MachineError, match=r"as planned|2 results for 1 commands") as raised:
        make(Failing()).update([Log().write((7, 1, add(1)))])
    assert raised.value.group == 1


def test_a_replica_that_was_told_other_initial_members_stops() -> None:
    update = Log().write((7, 1, [[FOUND, pack_nodes(INITIAL_MEMBERS)]]))
    assert results(make(), update) == [(BatchStatus.RUN, [None])]
    with pytest.raises(MachineError, match="initial members 1,2,3, and was opened here with"):
        make(initial_members=(1, 2, 3, 4)).update([update])


def test_a_failing_query_is_harmless() -> None:
    machine = make()
    (answer,) = machine.lookup(([[QUERY, msgpack.packb("nonsense")]], 0))
    assert answer.startswith("-MACHINE the machine raised AssertionError")


@pytest.mark.parametrize(
    ("command", "is_write"),
    [([], True), ([b"SET", b"a", b"b"], True), ([COMMAND], True), ([COMMAND, b"1"], False)],
)
def test_commands_that_no_router_sends_are_refused(command: list[bytes], is_write: bool) -> None:
    with pytest.raises(BatchError):
        check_commands([command], is_write)


@pytest.mark.slow
def test_replicas_agree_on_the_next_batch_however_large_the_kept_results_are() -> None:
    class Wordy(Counter):
        def apply(self, commands: Any) -> list[Any]:
            return [bytes(int(command)) for command in commands]

    machine, restored, log = make(Wordy()), make(Wordy()), Log()
    machine.update([log.write((7, 1, add(*[13 << 20] * 5)))])
    restored.recover_from_snapshot(machine.save_snapshot(machine.prepare_snapshot()))
    update = log.write((7, 2, add(0)))
    assert results(restored, update) == results(machine, update) == [(BatchStatus.RUN, [b""])]


def test_a_capture_is_closed_even_if_its_snapshot_ends_after_the_header() -> None:
    closed = []

    class Captured(Counter):
        def snapshot(self) -> Any:
            return SimpleNamespace(chunks=list, close=lambda: closed.append(True))

    machine = make(Captured())
    image = machine.save_snapshot(machine.prepare_snapshot())
    next(image)
    image.close()
    assert closed == [True]
