"""Decides which of several groups with the same number prevails."""

from collections.abc import Collection, Iterable, Mapping

from rafterd.library.catalog.records import GroupRecord


def _rank(record: GroupRecord) -> tuple[int, ...]:
    """Rank the oldest running group highest, and otherwise the newest attempt to create one."""
    identity = record.identity
    if record.is_started:
        return identity.epoch, 2, -record.created_ms, identity.token
    return identity.epoch, bool(identity.token), record.created_ms, identity.token


def best_to_join(records: Iterable[GroupRecord]) -> GroupRecord | None:
    """Return the prevailing one of the peers' records, None if no group exists or is created."""
    known = [*records]
    deleted = {each.identity for each in known if each.is_deleted}
    living = [
        each
        for each in known
        if each.identity not in deleted
        and (each.is_started or each.replica == each.identity.founder)
    ]
    return max(living, key=_rank, default=None)


def prevailing(
    own: GroupRecord, others: Mapping[int, GroupRecord], members: Collection[int], node: int
) -> GroupRecord | None:
    """Return the record of another group that the replica on `node` has to give way to.

    `others` are by node. Groups without common `members` do not conflict.
    """
    best = best_to_join(
        record
        for peer, record in others.items()
        if peer in members or (not own.is_started and node in record.identity.members)
    )
    if best is None or best.identity == own.identity or _rank(best) <= _rank(own):
        return None
    return best
