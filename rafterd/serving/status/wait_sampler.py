"""Estimates from samples how long the clients of a shard wait, by reason."""

from itertools import islice
from typing import Final

from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.monitoring.wait_survey import WaitSurvey
from rafterd.counters import Counter

CONNECTIONS_MAX: Final = 64
"""Of more connections, each sample takes another part."""
_SECONDS_PER_COST: Final = 0.0001
"""A costly sample delays the next, so that they take well under one percent of the time."""


class WaitSampler:
    """Charges the time between two samples to the reasons that the second finds."""

    def __init__(self, clients: ClientRegistry, counters: memoryview, now_seconds: float) -> None:
        self._clients = clients
        self._counters = counters
        self._last_seconds = self._due_seconds = now_seconds
        self._samples = 0

    def poll(self, now_seconds: float) -> None:
        """Take a sample if one is due. Call it ten times a second, also while the shard is idle."""
        if now_seconds < self._due_seconds:
            return
        connections = self._clients.connections
        stride = 1 + len(connections) // CONNECTIONS_MAX
        microseconds = round(1e6 * stride * (now_seconds - self._last_seconds))
        self._samples += 1
        survey: WaitSurvey | None = None
        for connection in islice(connections.values(), self._samples % stride, None, stride):
            own = connection.wait_reasons()
            if own:
                survey = survey or WaitSurvey(self._clients.wait_reporters)
                reason = survey.reason_of(connection, own)
                self._counters[Counter.WAIT_MICROSECONDS_TOTAL + reason.value] += microseconds
        cost = len(connections) // 2 + (0 if survey is None else survey.cost)
        self._last_seconds, self._due_seconds = now_seconds, now_seconds + cost * _SECONDS_PER_COST
