"""The log entries that make this node the only member of a group.

Raft changes a membership by a majority, which is gone. So these entries are written to the log of a
stopped node as committed, after its last entry. A start applies them like any others, and so does
every node that gets the log later.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence

from rafter_core.changer import change_membership, leave_joint
from rafter_core.conf_change import Change, ChangeKind, ConfChange, decode, encode
from rafter_core.entries import Entry, EntryKind, HardState
from rafter_core.membership import Membership
from rafter_storage.data_directory import DataDirectory
from rafter_storage.errors import StorageError
from rafter_storage.identity import Identity
from rafter_storage.layout_writer import GroupCopy
from rafter_storage.salvage import PAGE_BYTES, Salvaged
from rafter_storage.shard_count import remove_other_layouts

TERMS_AHEAD = 1000
"""The term increase, large enough to exceed any term that the lost nodes reached."""

Proposal = tuple[EntryKind, bytes]


def membership_at_end(group: Salvaged, founding: Membership) -> Membership:
    """Return the configuration after the last entry of a group, whether that is committed or not.

    `founding` is the initial membership.
    """
    if group.snapshot is not None:
        membership = group.snapshot.membership
    else:
        membership = group.metadata.membership_at(0) or founding
    for entry in entries_to_apply(group):
        if entry.kind in (EntryKind.CONFIG_CHANGE, EntryKind.CONFIG_CHANGE_V2):
            change = decode(entry.kind, entry.payload)
            membership = change_membership(membership, change).membership
    return membership


def without_others(
    membership: Membership, own_id: int, guessed: Sequence[int] = ()
) -> list[Proposal]:
    """Return the changes, each a simple one, after which `own_id` is the only member.

    That also holds for a replica that replays the log with `guessed` as the initial members.
    """
    changes: list[ConfChange] = []
    if membership.is_joint:
        changes.append(ConfChange())
        membership = leave_joint(membership).membership
    if guessed or own_id not in membership.voters:
        changes.append(ConfChange((Change(ChangeKind.ADD_VOTER, own_id),)))
    others = sorted({*membership.nodes, *guessed} - {own_id})
    changes += [ConfChange((Change(ChangeKind.REMOVE_NODE, other),)) for other in others]
    return [(change.entry_kind, encode(change)) for change in changes]


def rewritten(group: Salvaged, own_id: int, proposals: Sequence[Proposal]) -> GroupCopy:
    """Return a group with `proposals` appended to its log, and all of it committed."""
    term = max(group.hard_state.term, group.last_term) + TERMS_AHEAD
    begin = group.log.last_index() + 1
    added = [
        Entry(term, index, kind, payload) for index, (kind, payload) in enumerate(proposals, begin)
    ]
    last_index = group.log.last_index() + len(added)
    return group.with_entries(HardState(term, own_id, last_index), added)


def entries_to_apply(group: Salvaged) -> Iterator[Entry]:
    """Yield the entries that a start applies, committed or not."""
    index = group.snapshot.index + 1 if group.snapshot else 1
    end = group.log.last_index() + 1
    while index < end:
        for entry in group.log.entries(index, end, PAGE_BYTES):
            yield entry
            index = entry.index + 1


@contextlib.contextmanager
def install_layout(directory: DataDirectory, target: Identity) -> Iterator[None]:
    """Switch to the logs that the block writes for the next layout, or remove them if it fails."""
    try:
        yield
    except (OSError, StorageError):
        remove_other_layouts(directory, target.layout - 1)
        raise
    target.store(directory)
    remove_other_layouts(directory, target.layout)
