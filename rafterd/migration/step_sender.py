"""Sends the steps of a migration to the logs of its groups, on a lane of its own."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rafter_kv.front_end.transaction_lanes import StepResults
from rafter_kv.machine.steps import TOGETHER
from rafter_kv.results import is_error
from rafterd.kv_service.lanes import NO_CLIENT

if TYPE_CHECKING:
    from rafter_kv.evaluation.fiber import Fiber
    from rafter_kv.front_end.transaction_lanes import TransactionLanes
    from rafter_kv.results import Result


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
        self._lanes = lanes
        self._fiber = fiber
        self._lane = self._unanswered = 0
        self._is_closed = False

    def open(self) -> bool:
        """Take a lane; False if none is free."""
        self._lane = self._lanes.take()
        return self._lane > 0

    def close(self) -> None:
        """Give the lane back, once all steps are answered."""
        self._is_closed = True
        if self._lane and not self._unanswered:
            self._lanes.give_back(self._lane)
            self._lane = 0

    def send(self, group: int, *commands: list[bytes]) -> StepResults:
        """Send a step and the commands after it, without waiting."""
        results = StepResults(NO_CLIENT, group, 1 + len(commands), self._answered)
        self._unanswered += 1
        self._lanes.submit(self._lane, group, [[TOGETHER], *commands], results)
        return results

    def call(self, group: int, *commands: list[bytes]) -> Any:  # noqa: ANN401 - by command
        """Do as `send` in the fiber, and return the last result. Raises StepError."""
        return self.wait(group, self.send(group, *commands))

    def wait(self, group: int, results: StepResults) -> Any:  # noqa: ANN401 - by command
        """Wait in the fiber for a step that was sent; return its last result. Raises StepError."""
        while results.waiting:
            self._fiber.wait()
        if is_error(results.replies[-1]):
            raise StepError(group, str(results.replies[-1]))
        return results.replies[-1]

    def _answered(self, _group: int, _results: list[Result]) -> None:
        self._unanswered -= 1
        if self._is_closed:
            self.close()
        else:
            self._fiber.wake()
