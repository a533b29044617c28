"""Tells the supervisor of a gateway when to start over with a new invitation.

The shard can ask for that. But no node can dial a gateway, so one that was disconnected while all
nodes moved never hears of them. Only its endpoints then show that the cluster lives.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from rafter_core.log_event import LogEvent
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState

logger = logging.getLogger(f"rafter.{__name__}")

ASK_SECONDS: Final = 5.0
"""How often the endpoints are asked while no node is connected."""
PATIENCE_SECONDS: Final = 10.0
"""How long a gateway may take to connect to a cluster that is back where it was."""


class Lookout:
    """`ask` must not block. It calls its argument, on any thread, if an endpoint would invite."""

    def __init__(
        self,
        shared: SharedState,
        ask: Callable[[Callable[[], None]], None],
        now_seconds: Callable[[], float],
    ) -> None:
        self._shared = shared
        self._ask = ask
        self._now_seconds = now_seconds
        self._ask_seconds = now_seconds() + ASK_SECONDS
        self._answers: list[float] = []  # when each has arrived, in the present outage

    def needs_invitation(self) -> bool:
        """Return whether only a new invitation can help. Call it several times a second."""
        now_seconds = self._now_seconds()
        if not self._shared.get(0, Counter.IS_CUT_OFF):
            self._ask_seconds, self._answers = now_seconds + ASK_SECONDS, []
        elif now_seconds >= self._ask_seconds:
            self._ask_seconds, answers = now_seconds + ASK_SECONDS, self._answers
            self._ask(lambda: answers.append(self._now_seconds()))
        if self._answers and self._answers[-1] >= self._answers[0] + PATIENCE_SECONDS:
            reason = "an endpoint answers, but none of the nodes that it knows"
            logger.warning(LogEvent("gateway starts again", reason=reason))
            return True
        return bool(self._shared.get(0, Counter.NEEDS_INVITATION))
