"""The commands of a run on a machine of its own."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgpack

from rafterd.testing.replaying import KEPT_BYTES_MAX, execute, kept, snapshot_of, state_of
from tests.daemon.testing.faulty import Notes, Store


class Held:
    """A `Capture` that knows whether it was closed."""

    is_closed = False

    def chunks(self) -> Iterable[bytes]:
        return [b"a", b"b"]

    def close(self) -> None:
        self.is_closed = True


class Capturing(Store):
    """Returns a `Capture` that it knows."""

    def __init__(self) -> None:
        super().__init__()
        self.held = Held()

    def snapshot(self) -> Any:
        return self.held


def test_a_capture_is_read_and_closed() -> None:
    machine = Capturing()
    assert state_of(machine) == b"ab"
    assert machine.held.is_closed


def test_machines_in_memory_and_on_disk_execute_the_same_way() -> None:
    assert execute(Store(), 7, [b"a=1", b"b=2"]) == [msgpack.packb(1), msgpack.packb(3)]
    notes = Notes()
    assert execute(notes, 7, [b"a", b"b"]) == [msgpack.packb(1), msgpack.packb(2)]
    assert notes.applied_index() == 7
    notes.close()


def test_a_machine_may_define_the_state_to_compare() -> None:
    notes = Notes()
    execute(notes, 3, [b"a"])
    restored = Notes()
    restored.restore([snapshot_of(notes)])
    execute(notes, 4, [b"b"])
    execute(restored, 4, [b"b"])
    assert snapshot_of(notes) != snapshot_of(restored)
    assert state_of(notes) == state_of(restored)
    notes.close()
    restored.close()


def test_only_a_hash_of_a_large_state_is_kept() -> None:
    assert kept(b"small") == b"small"
    large = bytes(KEPT_BYTES_MAX + 1)
    assert len(kept(large)) == 16
    assert kept(large) != kept(large + b"\0")
