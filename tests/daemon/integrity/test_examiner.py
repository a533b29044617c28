"""Marks, and how long they keep keys frozen."""

from rafterd.integrity.examiner import IDLE_SECONDS
from tests.daemon.integrity.kit import running


def test_only_marks_of_checks_freeze_keys_and_not_for_long() -> None:
    with running() as trio:
        databases = trio.machine(1).databases
        for name in (b"archive", b"check-keys 0 9999 1", b"check-keys 5 2 1", b"check-keys x"):
            databases.mark(name)
            assert databases.first.checked is None
        databases.mark(b"check-keys 0 8 1")
        assert trio.machine(1).databases.first.checked is not None
        trio.pass_time(IDLE_SECONDS + 1)
        assert databases.first.checked is None
        assert trio.check() == ("ok", 0)
        assert databases.first.checked is None
