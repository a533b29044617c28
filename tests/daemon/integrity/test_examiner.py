"""Marks, and how long they keep keys frozen."""

from rafterd.integrity.examiner import IDLE_SECONDS
from tests.daemon.integrity.kit import running


def test_only_marks_of_checks_freeze_keys_and_not_for_long() -> None:
    with running() as trio:
        databases = trio.machine(1).databases
        for name in (b"archive", b"check-keys 0 9999 1", b"check-keys 5 2 1", b"check-keys x"):
            databases.mark(name)
            assert not databases.first.is_frozen
        databases.mark(b"check-keys 0 8 1")
        assert trio.machine(1).databases.first.is_frozen
        trio.pass_time(IDLE_SECONDS + 1)
        assert not databases.first.is_frozen
        assert trio.check() == ("ok", 0)
        assert not databases.first.is_frozen
