"""Skipping changes one payload, atomically, and gets a node going that failed at that entry."""

import random
from pathlib import Path

import pytest
from click.testing import CliRunner

from rafter_core.entries import Entry, HardState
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
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.group_state import GroupWrite
from rafter_storage.identity import check_identity
from rafter_storage.salvage import EditedLog
from rafterd.config.loading import load_config
from rafterd.main import main
from rafterd.recovery.skipping import CannotSkip, Replacement, replacement_for, skip_entry
from rafterd.supervisor.node_identity import identity_from_config
from rafterd.testing.fake_disk import CrashMode
from rafterd.testing.fake_faults import Crashed
from rafterd.testing.fake_file_system import FakeFileSystem
from tests.cluster.kit import Cluster
from tests.cluster.workload import connect
from tests.daemon.recovery.stopped_node import (
    contents,
    entries_of,
    make_config,
    make_node,
    payload,
    usual_logs,
)
from tests.support.waiting import wait_for


@pytest.fixture
def files() -> FakeFileSystem:
    files = FakeFileSystem(is_journaled=False)
    config = make_config(files.base / "n1")
    make_node(config, files, usual_logs(config))
    files.settle()
    return files


def skip(files: FakeFileSystem, group: int = 1, index: int = 3) -> None:
    path = files.base / "n1"
    assert skip_entry(make_config(path), path, group, index, lambda *_: True, files)


def logs_on(files: FakeFileSystem) -> dict[int, tuple[HardState, list[Entry]]]:
    config = make_config(files.base / "n1")
    directory = DataDirectory.acquire(files.base / "n1", files=files)
    identity = check_identity(directory, identity_from_config(config))
    directory.release()
    assert identity is not None
    return contents(config, identity, files)


@pytest.mark.slow
def test_a_crash_at_any_operation_leaves_the_old_logs_or_the_new(files: FakeFileSystem) -> None:
    old, new = logs_on(files.crash(CrashMode.KEPT)), logs_on(files.crash(CrashMode.KEPT))
    new[1][1][2] = new[1][1][2]._replace(payload=b"")
    whole = files.crash(CrashMode.KEPT)
    skip(whole)
    for stop_at in range(1, whole.operations + 1):
        broken = files.crash(CrashMode.KEPT)
        broken.stop_at = stop_at
        with pytest.raises((Crashed, StorageError, OSError)):
            skip(broken)
        for mode in CrashMode:
            assert logs_on(broken.crash(mode, random.Random(stop_at))) in (old, new)
    assert logs_on(whole) == new != old


@pytest.mark.parametrize(("group", "index", "reason"), [(9, 1, "no replica"), (1, 8, "ends at 7")])
def test_a_missing_entry_is_refused(
    files: FakeFileSystem, group: int, index: int, reason: str
) -> None:
    with pytest.raises(CannotSkip, match=reason):
        skip(files, group, index)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 40_000])
def test_a_node_names_the_fatal_entry_and_serves_after_it_is_skipped(
    tmp_path: Path, size: int
) -> None:
    node = Cluster(tmp_path, 1, groups=1, shards=2)[1]
    log = entries_of(
        payload(1, b"SET a 1"), payload(2, b"FATAL k " + b"x" * size), payload(3, b"SET b 2")
    )
    config = load_config(node.config_path).config
    make_node(config, REAL_FILE_SYSTEM, {1: GroupWrite(1, HardState(1, 1, 3), log)})
    command = "wal skip --group 1 --index 2"
    arguments = [*command.split(), "--config", str(node.config_path)]
    try:
        node.start()
        wait_for(lambda: f"rafterd {command}" in node.log(), "the node names the entry")
        node.terminate()
        assert CliRunner().invoke(main, arguments).exit_code == 2
        for option, said in (("--dry-run", "FATAL k"), ("--yes", "FATAL k"), ("--yes", "nothing")):
            result = CliRunner().invoke(main, [*arguments, option])
            assert (result.exit_code, said in result.output) == (0, True), result.output
        node.start()
        node.wait_ready()
        with connect(node.client_port) as client:
            assert client.mget("a", "b") == [b"1", b"2"]
        assert CliRunner().invoke(main, [*arguments, "--yes"]).exit_code == 1
    finally:
        node.kill()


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
    kept = unpack_payload(skipped)
    assert (kept.expiry_ms, kept.paused, kept.level, kept.removals) == (5, [b"feed"], 4, 512)
    assert (kept.resumed, kept.string_bytes_max) == ((), 0)


def test_a_handover_that_the_target_has_committed_and_a_forced_table_are_never_skipped() -> None:
    prepare = payload(1, b"RAFTER.TOGETHER", b"RAFTER.HOLD 9 2 0 0", b"RAFTER.HANDOVER 1 1 1 table")
    commit = payload(2, b"RAFTER.TOGETHER", b"RAFTER.FINISH 9 1")
    adopt = payload(3, b"RAFTER.TOGETHER", b"RAFTER.MIGRATE 1", b"RAFTER.ADOPT 1 1 1 table")
    assert skip_last(prepare, b"", commit) == (commit, [])
    assert skip_last(adopt) == (adopt, [])
    assert skip_last(prepare).dropped


def test_a_skipped_entry_has_no_early_tries() -> None:
    entry = payload(1, b"RPUSH k a", b"DEL k", b"BLPOP k 0")
    skipped, _ = skip_last(with_trailer(entry, [5, [], 9, 0, [], 0, 0, 0, [[0, 1, 0, 2]]]))
    assert not unpack_payload(skipped).early_tries
