"""A journal never misses a change, and ends when nobody reads."""

import random

from rafter_kv.data.state.change_journal import GENERATION_BYTES, ChangeJournal

KEYS = [bytes([number]) * (GENERATION_BYTES // 8) for number in range(40)]


def test_it_is_exact_for_recent_versions_and_cautious_for_old_ones() -> None:
    journal, changes = ChangeJournal(b"name"), random.Random(1).choices(KEYS, k=50)
    for count, changed in enumerate(changes, 1):
        assert journal.version() == count - 1
        assert journal.add(changed)
        for version in range(count + 1):
            found = {KEYS[at] for at in journal.changed_positions(KEYS, version)}
            assert found >= {*changes[version:count]}
            assert count - version > 8 or found == {*changes[version:count]}


def test_it_ends_two_generations_after_its_last_reader() -> None:
    journal = ChangeJournal(b"name")
    journal.version()
    assert [journal.add(key) for key in KEYS[:16]] == [True] * 15 + [False]
