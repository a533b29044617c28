"""Replaces a node in its groups: the steps that the groups' leaders take.

A node that has lost its data has no memory of its votes or of the entries that it acknowledged. So
each leader first removes the node from its group. When all leaders have done so, the map allows the
new incarnation to connect. Each leader then adds the node as a learner, waits until it has caught
up, and makes it a voter if it was a voter before.

Leaders report each applied change to the leader of the system group, and repeat the report until
the map shows it.
"""

from collections.abc import Callable
from dataclasses import dataclass

from rafter_core.conf_change import ChangeKind
from rafterd.cluster_map.messages import Publication
from rafterd.cluster_map.records import Phase, Replacement, ReplacementProgress
from rafterd.multiraft.engine.member_changes import Replicas, confirm, take_step, view_of
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.reconciler import LEARNER, NOTHING, VOTER, assign, next_step


@dataclass(eq=False, repr=False, kw_only=True)
class NodeReplacer:
    """Replaces nodes in the groups that this shard leads.

    Call `poll` several times a second, on the shard's event loop. `replica_on(group, node)` is the
    id in raft of the replica that a node is to have, 0 for none, and `is_to_vote(group, node)`
    whether it is a voter; both are also asked about the system group, and go by the map that `poll`
    gets. `report` sends a message to the leader of the system group; the message may be lost.
    """

    replicas: Replicas
    replica_on: Callable[[int, int], int]
    is_to_vote: Callable[[int, int], bool]
    report: Callable[[ReplacementProgress], None]

    def __post_init__(self) -> None:
        # By node and old incarnation, and by group: the term when this shard first saw it JOINING.
        self._first_terms: dict[tuple[int, int], dict[int, int]] = {}

    def poll(self, publication: Publication) -> None:
        """Take the next step of each replacement, in each group that this shard leads."""
        present = {record.node for record in publication.nodes if record.incarnation}
        if not publication.replacements:
            self._first_terms.clear()
        for item in publication.replacements:
            self._advance(item, is_present=item.node in present)

    def _advance(self, item: Replacement, *, is_present: bool) -> None:
        done: list[int] = []

        def step(replica: Replica) -> None:
            if item.phase is Phase.JOINING:
                terms = self._first_terms.setdefault((item.node, item.incarnation), {})
                terms.setdefault(replica.group, replica.node.term)
            if self._step(replica, item, is_present):
                done.append(replica.group)

        self.replicas.for_each_in(item.pending, step)
        if done:
            self.report(ReplacementProgress(item.node, item.incarnation, item.phase, sorted(done)))

    def _step(self, replica: Replica, item: Replacement, is_present: bool) -> bool:
        """Take the next step in a group; return whether the group has completed this phase.

        A deposed leader that does not know of its successor may still have an old membership. So
        only changes count that this replica has applied and that carry the mark of this
        replacement. If the replica has applied none, maybe because a snapshot covers it, it
        proposes the change again: only the current leader can get that committed.
        """
        view, node = view_of(replica), item.node
        if view is None:
            return False
        member, is_member = replica.id_on(node), node in replica.members
        removed = _change_context(item, ChangeKind.REMOVE_NODE)
        added = _change_context(item, ChangeKind.ADD_LEARNER)
        if item.phase is Phase.LEAVING:
            if not is_member and removed in replica.changes:
                return True
            take_step(replica, assign({member: NOTHING}), removed)
        elif not (new := self.replica_on(replica.group, node)):
            # The group was about to leave the node when the replacement began, and has done so.
            return True
        elif added not in replica.changes:
            first_term = self._first_terms[node, item.incarnation][replica.group]
            if is_present and replica.node.term > first_term and node in replica.voters:
                # An earlier leader has added it, and may have reported that: it has to stay.
                if member in view.ready:
                    confirm(replica, member, added)
            elif is_member:
                # The leader's progress of this node may be that of the old incarnation.
                take_step(replica, assign({member: NOTHING}), removed)
            elif is_present:
                take_step(replica, next_step(view, {new: LEARNER}), added)
        elif is_member:
            if node in replica.voters or not self.is_to_vote(replica.group, node):
                return True
            promoted = _change_context(item, ChangeKind.ADD_VOTER)
            take_step(replica, next_step(view, {member: VOTER}), promoted)
        # Otherwise the replacement has moved on, and this shard does not have the newer map yet.
        return False


def _change_context(item: Replacement, kind: ChangeKind) -> bytes:
    """Return the mark that a membership change of this replacement carries in its context."""
    return bytes((kind, *item.node.to_bytes(2, "big"), *item.incarnation.to_bytes(8, "big")))
