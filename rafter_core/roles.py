"""The roles of a replica (Raft paper, figure 4; thesis 9.6 for the pre-candidate)."""

from enum import IntEnum
from typing import Final


class Role(IntEnum):
    """A replica's role in its term. The numbers are etcd's."""

    FOLLOWER = 0
    CANDIDATE = 1
    LEADER = 2
    PRE_CANDIDATE = 3


FOLLOWER: Final = Role.FOLLOWER
CANDIDATE: Final = Role.CANDIDATE
LEADER: Final = Role.LEADER
PRE_CANDIDATE: Final = Role.PRE_CANDIDATE
