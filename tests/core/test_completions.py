from __future__ import annotations

from rafter_core import Entry, EntryKind, MessageKind
from rafter_core.completions import storage_done
from tests.core.support import Driven, entry

APPEND = MessageKind.APPEND


def test_entries_of_earlier_terms_free_no_more_than_was_counted() -> None:
    driven = Driven()
    old = Entry(1, 1, EntryKind.NORMAL, b"x" * 100)
    driven.step(APPEND, 2, term=1, entries=[old])
    driven.lead()
    driven.propose(b"y" * 10)
    assert driven.node.uncommitted_bytes == 10
    driven.acknowledge(2)
    assert [len(item.payload) for item in driven.committed] == [100, 0, 10]
    assert driven.node.uncommitted_bytes == 0


def test_entries_that_were_replaced_meanwhile_do_not_count_as_durable() -> None:
    driven = Driven()
    node = driven.node
    driven.step(APPEND, 2, term=1)
    raft = node._raft
    raft.log.append([entry(1, 1)])
    first = node.ready()
    assert first.entries == [entry(1, 1)]
    raft.log.unstable.truncate_and_append([entry(2, 1)], 0)
    storage_done(raft, 1, 1, None)
    assert raft.log.stable_index == 0
    second = node.ready()
    assert second.entries == [entry(2, 1)]
    storage_done(raft, 2, 1, None)
    assert raft.log.stable_index == 1
