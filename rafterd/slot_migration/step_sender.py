"""Sends the steps of a migration to the logs of its groups, on a lane of its own."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.results import is_error
from rafter_kv.server.transactions.commit import Answer, Lane

if TYPE_CHECKING:
    from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
    from rafter_kv.server.script_effects.fiber import Fiber


class StepError(Exception):
    """A group has answered with the error `line`. After -TIMEOUT the step may yet be executed."""

    def __init__(self, group: int, line: str) -> None:
        super().__init__(f"group {group}: {line[1:].removeprefix('RAFTER.')}")
        self.line = line


def words(*arguments: int | bytes) -> list[bytes]:
    """Return a command with its numbers as text."""
    return [b"%d" % each if isinstance(each, int) else each for each in arguments]


class StepSender:
    """Steps to one group are executed in order."""

    def __init__(self, lanes: TransactionLanes, fiber: Fiber) -> None:
        self.lane = Lane(lanes, False)
        self._fiber = fiber

    def open(self) -> bool:
        """Acquire a lane; return False if none is free."""
        return self.lane.open(lambda _answer: self._fiber.wake())

    def send(self, group: int, *commands: list[bytes]) -> Answer:
        """Send a step and the commands after it, without waiting."""
        return self.lane.log(group, [[TOGETHER], *commands])

    def call(self, group: int, *commands: list[bytes]) -> Any:  # noqa: ANN401 - by command
        """Like `send`, but suspend the fiber and return the last result. Raises StepError."""
        return self.wait(self.send(group, *commands))

    def wait(self, results: Answer) -> Any:  # noqa: ANN401 - by command
        """Wait in the fiber for a step that was sent; return its last result. Raises StepError."""
        while results.waiting:
            self._fiber.wait()
        if is_error(results.replies[-1]):
            raise StepError(results.group, str(results.replies[-1]))
        return results.replies[-1]
