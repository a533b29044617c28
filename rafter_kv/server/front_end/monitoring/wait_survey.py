"""Finds out on demand what the clients of a shard wait for. Commands record nothing for it."""

from collections.abc import Callable
from typing import Final, final

from rafter_kv.server.front_end.wait_reasons import WaitReason

COMMANDS_MAX: Final = 32_768
"""A survey looks at this many requests, which takes a few milliseconds."""


@final
class WaitSurvey:
    """The reasons of the clients whose commands have left their connections, at one time."""

    __slots__ = ("_reasons", "_skipped", "_skipped_count", "cost")

    def __init__(self, reporters: "list[Callable[[WaitSurvey], None]]") -> None:
        self._reasons: dict[object, WaitReason] = {}
        self._skipped = WaitReason.COMMAND
        self._skipped_count = 0
        self.cost = 0
        """The commands and clients that it has looked at."""
        for report in reporters:
            report(self)

    def add(self, source: object, reason: WaitReason) -> None:
        """Record one reason of a connection."""
        self.cost += 1
        known = self._reasons.get(source)
        if known is None or (known is not reason and reason.value < known.value):
            self._reasons[source] = reason

    def add_commands(self, sources: list[object], count: int, reason: WaitReason) -> None:
        """Record the reason of `count` requests, given the sources of those that fit its cost."""
        cost = self.cost + len(sources)
        for source in set(sources):
            self.add(source, reason)
        self.cost = cost
        if count - len(sources) > self._skipped_count:
            self._skipped, self._skipped_count = reason, count - len(sources)

    def reason_of(self, source: object, own: list[WaitReason]) -> WaitReason:
        """Return what a connection waits for, given its `wait_reasons`, which must not be empty.

        If it was not found, it is probably among the commands that were skipped.
        """
        first = self._reasons.get(source, self._skipped)
        if WaitReason.BLOCKING_COMMAND in own and source not in self._reasons:
            first = WaitReason.BLOCKING_COMMAND  # these wait in no queue
        for reason in own:
            if reason is not first and reason.value < first.value:
                first = reason
        return first
