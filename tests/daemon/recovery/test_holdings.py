"""A replica's log tells which slots it has data for."""

import pytest

from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafterd.recovery.holdings import Copy, may_have_migrated
from rafterd.recovery.sole_member import CannotRecover
from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.daemon.recovery.migrated_logs import history, holding, salvaged
from tests.sim.cycles import dropped_cycles


@pytest.mark.parametrize(
    ("phase", "expected"),
    [
        ("1 copying", [Copy.OWNED, Copy.PARTIAL]),
        ("1 handed over", [Copy.HANDED_OVER, Copy.OWNED]),
        ("1 swept", [Copy.NONE, Copy.OWNED]),
    ],
)
def test_hidden_copies_are_distinguished_from_owned_ones(phase: str, expected: list[Copy]) -> None:
    assert [holding(*each).copies[9000] for each in history()[phase].items()] == expected


def test_only_a_log_with_a_migration_has_to_be_replayed() -> None:
    assert not may_have_migrated(salvaged(1, history()["0"][1]), REAL_FILE_SYSTEM)
    assert may_have_migrated(salvaged(1, history()["1 copying"][1]), REAL_FILE_SYSTEM)


@pytest.mark.slow
def test_the_data_of_a_replayed_replica_is_freed_before_the_next_is_read() -> None:
    log = history()["1 copying"][1]
    with determined_by(World(1)):
        assert holding.__wrapped__(1, log).keys
        assert not dropped_cycles()


def test_an_entry_that_cannot_be_applied_is_named() -> None:
    with pytest.raises(CannotRecover, match="entry 2 of group 1 cannot be applied"):
        holding(1, (b"", b"unreadable"))
