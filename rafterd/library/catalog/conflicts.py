"""Combines what the nodes know of a group number: which groups were deleted, and which prevails."""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from rafterd.library.catalog.records import Deletion, GroupRecord


def deletions_in(records: Iterable[GroupRecord]) -> list[Deletion]:
    """Return the groups that any of the records knows to be deleted."""
    return [each for record in records for each in record.deletions]


def informed(own: GroupRecord, others: Collection[GroupRecord]) -> GroupRecord:
    """Return a record with what the peers know about its group and its number."""
    for other in others:
        if other.identity == own.identity:
            own = own.with_view(other.view)
            if other.retired != own.retired:
                own = own.with_retired(*other.retired)
    return own.with_deletions(deletions_in(others))


def deletion_for(node: int, others: Iterable[GroupRecord]) -> GroupRecord | None:
    """Return the record of a deleted group for a member that has none, so it never opens it."""
    for other in others:
        if other.is_deleted and node in other.nodes:
            return replace(other, replica=node, is_discarding=False, released=())
    return None


def _rank(record: GroupRecord) -> tuple[int, ...]:
    """Rank running groups by epoch and age, and below them the newest attempt to create one."""
    identity = record.identity
    if record.is_started:
        return 1, identity.epoch, -record.created_ms, identity.token
    return 0, identity.epoch, bool(identity.token), record.created_ms, identity.token


def is_revived(record: GroupRecord, witness: GroupRecord) -> bool:
    """Tell whether a group was recovered from a replica that the witness knows to be removed."""
    return witness.is_started and witness.voids(record.identity, record.source)


def best_to_join(
    records: Collection[GroupRecord], own: GroupRecord | None = None
) -> GroupRecord | None:
    """Return the prevailing one of the peers' records, None if no group exists or is created.

    The `own` record is no candidate, but what it knows counts.
    """
    known = [*records] if own is None else [*records, own]
    deletions = deletions_in(known)
    living = [
        each
        for each in records
        if (each.is_started or each.replica == each.identity.founder)
        and not each.with_deletions(deletions).ending
        and not any(is_revived(each, witness) for witness in known)
    ]
    return max(living, key=_rank, default=None)


def rivals(own: GroupRecord, others: Mapping[int, GroupRecord], node: int) -> list[GroupRecord]:
    """Return the records, of `others` by node, that are not those of a separate group.

    Groups may share a number as long as they have different origins and no common member.
    """
    nodes, lineage = own.nodes, own.identity.lineage
    return [
        record
        for peer, record in others.items()
        if peer in nodes
        or record.identity.lineage == lineage
        or (not own.is_started and node in record.identity.members)
    ]


def prevailing(
    own: GroupRecord, others: Mapping[int, GroupRecord], node: int
) -> GroupRecord | None:
    """Return the record of another group that the replica on `node` has to give way to."""
    if all(each.identity == own.identity for each in others.values()):
        return None
    records = rivals(own, others, node)
    best = best_to_join(records, own)
    if best is None or best.identity == own.identity:
        return None
    is_void = any(is_revived(own, witness) for witness in records)
    return best if is_void or _rank(best) > _rank(own) else None
