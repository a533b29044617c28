"""The Redis error replies for the failures of `rafterd.multiraft.routing.router`."""

from typing import Final

from rafter_core.sessions.outcome import RequestOutcome
from rafterd.multiraft.routing import router

REPLIES: Final[dict[str, RequestOutcome]] = {}
"""By the router's own failure."""


def _reply(code: str, failure: RequestOutcome) -> RequestOutcome:
    REPLIES[failure] = RequestOutcome(failure.status, f"-{code} {failure}")
    return REPLIES[failure]


NO_LEADER: Final = _reply("CLUSTERDOWN", router.NO_LEADER)
DAMAGED: Final = _reply("CLUSTERDOWN", router.DAMAGED)
REMOVED: Final = _reply("CLUSTERDOWN", router.REMOVED)
UNKNOWN_OUTCOME: Final = _reply("TIMEOUT", router.UNKNOWN_OUTCOME)
DISK_FULL: Final = _reply("MISCONF", router.DISK_FULL)
TOO_MANY_SESSIONS: Final = _reply("BUSY", router.TOO_MANY_SESSIONS)
