"""Invariants of a replica, checked after each input, in production too.

These compare the state with that after the last input: the term never falls, a node votes once in a
term, the commit index never goes back (paper, figure 3). `Progress` checks 0 <= match < next
itself.
"""

from __future__ import annotations

from rafter_core.entries import NO_NODE
from rafter_core.errors import InvariantError
from rafter_core.raft import Raft


class Guard:
    """Compares term, vote and commit index of one replica with those at the last check."""

    __slots__ = ("_commit", "_term", "_vote")

    def __init__(self, raft: Raft) -> None:
        self._term = raft.term
        self._vote = raft.vote
        self._commit = raft.log.committed

    def check(self, raft: Raft) -> None:
        """Raise InvariantError if an invariant was broken since the last call."""
        log = raft.log
        if raft.term != self._term or raft.vote != self._vote:
            self._check_vote(raft)
        commit = log.committed
        if commit < self._commit:
            raise InvariantError(f"commit index went back from {self._commit} to {commit}")
        self._commit = commit
        if not log.applied <= log.applying <= commit <= log.last_index:
            raise InvariantError(
                f"log indexes out of order: applied {log.applied}, applying {log.applying}, "
                f"committed {commit}, last {log.last_index}"
            )

    def _check_vote(self, raft: Raft) -> None:
        if raft.term < self._term:
            raise InvariantError(f"term fell from {self._term} to {raft.term}")
        if raft.term == self._term and self._vote != NO_NODE:
            raise InvariantError(
                f"vote of term {raft.term} changed from {self._vote} to {raft.vote}"
            )
        self._term = raft.term
        self._vote = raft.vote
