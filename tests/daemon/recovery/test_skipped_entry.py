"""A skipped entry executes nothing, and the entries around it still apply."""

import pytest

from rafter_core.sessions.batch import (
    Batch,
    pack_after_chunks,
    pack_chunk,
    pack_commands,
    pack_payload,
    unpack_payload,
    with_trailer,
)
from rafter_core.state_machine import Update
from rafter_kv.data.machine.effects import pack_effects
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_storage.salvage import EditedLog
from rafterd.recovery.skipped_entry import CannotSkip, Replacement, replacement_for
from tests.daemon.recovery.stopped_node import entries_of, payload


def skip_last(*payloads: bytes) -> Replacement:
    return replacement_for(EditedLog(None, 1, 0, entries_of(*payloads)), len(payloads))


def replay(*payloads: bytes) -> KeyValueMachine:
    machine = KeyValueMachine()
    machine.update([Update(index, each, None) for index, each in enumerate(payloads, 1)])
    return machine


def test_a_retry_is_not_executed_and_the_session_continues() -> None:
    fatal = payload(1, b"SET a secret", b"FATAL")
    skipped, dropped = skip_last(fatal)
    assert dropped == ["SET a (database 0, 2 arguments)", "FATAL (database 0, 0 arguments)"]
    machine = replay(skipped, fatal, payload(2, b"SET b 1"))
    assert machine.lookup(([(b"MGET", b"a", b"b")], 1)) == [[None, b"1"]]
    assert skip_last(skipped) == (skipped, [])


def test_a_skipped_commit_unlocks_its_keys() -> None:
    prepare = payload(1, b"RAFTER.TOGETHER", b"RAFTER.HOLD 9 2 0 0", b"SET a 1")
    skipped, dropped = skip_last(payload(2, b"RAFTER.TOGETHER", b"RAFTER.FINISH 9 1"))
    assert "transaction 9" in dropped[0]
    assert replay(prepare).holds
    machine = replay(prepare, skipped)
    assert (machine.holds, machine.key_count) == ({}, 0)


def test_a_large_batch_is_skipped_at_the_entry_after_its_chunks() -> None:
    batch = Batch(1, 7, 1, 1, [(b"FATAL", b"k")])
    blob = pack_commands(batch.commands)
    chunks = pack_chunk(1, 0, blob[:4]), pack_chunk(1, 4, blob[4:])
    with pytest.raises(CannotSkip, match="after its last chunk"):
        skip_last(*chunks)
    skipped, dropped = skip_last(*chunks, pack_after_chunks(1, batch))
    assert dropped[0].startswith("FATAL k")
    assert replay(*chunks, skipped, payload(2, b"SET b 1")).key_count == 1


def test_an_unreadable_batch_keeps_its_sequence_number() -> None:
    skipped, _ = skip_last(pack_payload(1, [Batch(1, 7, 1, 1, [], blob=b"\xc1")]))
    assert replay(skipped, payload(2, b"SET b 1")).key_count == 1


def test_the_writes_of_a_script_are_listed_and_the_expiry_limit_stays() -> None:
    effects = pack_effects(1, None, 1, [pack_commands([(b"DEL", b"k")])])
    payload = pack_payload(9, [Batch(1, 7, 1, 1, [effects])])
    skipped, dropped = skip_last(with_trailer(payload, [5, [b"feed"], 4, 512]))
    assert dropped[0].startswith("the writes of a script: DEL k")
    assert unpack_payload(skipped)[2:] == (5, [b"feed"], 4, 512, (), 0)


def test_a_handover_that_the_target_has_committed_and_a_forced_table_are_never_skipped() -> None:
    prepare = payload(1, b"RAFTER.TOGETHER", b"RAFTER.HOLD 9 2 0 0", b"RAFTER.HANDOVER 1 1 1 table")
    commit = payload(2, b"RAFTER.TOGETHER", b"RAFTER.FINISH 9 1")
    adopt = payload(3, b"RAFTER.TOGETHER", b"RAFTER.MIGRATE 1", b"RAFTER.ADOPT 1 1 1 table")
    assert skip_last(prepare, b"", commit) == (commit, [])
    assert skip_last(adopt) == (adopt, [])
    assert skip_last(prepare).dropped
