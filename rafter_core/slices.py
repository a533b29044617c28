"""Long work in slices, between which the event loop does other things, so that none waits long.

A job is a generator that yields its cost in *steps* since its last yield. A step is one key read,
removed or written, and takes a fraction of a microsecond. All jobs share STEPS_PER_TURN steps per
event loop iteration, or fewer if SLICES_TURN_SECONDS pass first. A shard has two such queues, one
for groups and one for connections. A simulated clock does not advance within an iteration, so
simulations are deterministic.
"""

import gc
from collections import deque
from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, TypeAlias, TypeVar

Item = TypeVar("Item")
Command = TypeVar("Command", bound=Sequence[bytes])
Incremental: TypeAlias = Generator[int, None, Item]
"""Work that yields its cost and returns an `Item`."""
Work: TypeAlias = Incremental[None]

STEPS_PER_TURN: Final = 1024
STEPS_PER_SLICE: Final = 128
"""About how many steps a generator does between two yields."""
SLICES_TURN_SECONDS: Final = 0.0005
_CROWDED_SECONDS: Final = 0.005
_MATCHED_SECONDS_MAX: Final = 0.02
"""Once the rest of an iteration takes `_CROWDED_SECONDS`, a queue that `keeps_up` gets twice as
long, up to this. Otherwise a saturated loop would take on work faster than it finishes any."""
_LASTING_SECONDS_MAX: Final = 0.1
"""While the rest of each iteration takes even longer, the queue gets as long, up to this."""
_STEPS_PER_COLLECTION: Final = 3 * STEPS_PER_TURN
"""Long work runs the garbage collector this often. Each run visits all commands in flight."""
WAITING: Final = -(1 << 30)
"""Work yields this to be suspended until `Slices.wake`."""


def _no_time() -> float:
    return 0.0


class Slices:
    """Runs several pieces of work in turns. To be used on the event loop only."""

    def __init__(
        self,
        call_soon: Callable[[Callable[[], None]], object],
        on_error: Callable[[BaseException], None],
        now_seconds: Callable[[], float] = _no_time,
    ) -> None:
        """`on_error` receives a job's exception. The state that it changed is then unreliable."""
        self.now_seconds = now_seconds
        self.checked_seconds = 0.0
        """When `is_late` was last called."""
        self._end_seconds = 0.0
        self.call_soon = call_soon
        self._on_error = on_error
        self._works: deque[Work] = deque()
        self._waiting: list[Work] = []
        self._steps_left = STEPS_PER_TURN
        self._is_scheduled = False
        self._is_running = False
        self._is_closed = False
        self.keeps_up = False
        self._left_seconds = 0.0  # when a turn has last left work
        self._other_seconds = 0.0  # the rest of the last iteration that was matched
        self._is_long = False  # whether the last turn has left work
        self._uncollected_steps = 0

    def begin(self, work: Work) -> None:
        """Start a job, and finish it at once if this iteration's budget allows."""
        if self._is_closed:
            return
        self._works.append(work)
        if not self._is_running:
            if not self._is_scheduled:
                self.give_time()
            self._run()

    def begin_soon(self, work: Work) -> None:
        """Start a job in the next loop iteration."""
        if not self._is_closed:
            self._works.append(work)
            self._schedule()

    def wake(self) -> None:
        """Resume all work that has yielded WAITING."""
        waiting, self._waiting = self._waiting, []
        for work in waiting:
            self.begin_soon(work)

    def give_time(self, seconds: float = SLICES_TURN_SECONDS) -> None:
        """Set the time that is left for this turn."""
        self._end_seconds = self.now_seconds() + seconds

    def is_late(self) -> bool:
        """Return whether this loop iteration has used up its time budget."""
        self.checked_seconds = self.now_seconds()
        return self.checked_seconds >= self._end_seconds

    def lazy_free(self, parts: Sequence[object]) -> None:
        """Free large objects part by part, since freeing a million objects takes long too.

        See `freeing`. Runs no other work, since the caller may be in the middle of a change.
        """
        if self._works:
            self.begin_soon(freeing([*parts]))
        else:
            self.begin(freeing([*parts]))

    def close(self) -> None:
        """Stop all work, and start none from now on."""
        self._is_closed = True
        self._works.clear()
        self._waiting.clear()

    def _turn(self) -> None:
        self._is_scheduled = False
        self._steps_left = STEPS_PER_TURN
        self.give_time()
        if self._is_long:
            if self.keeps_up:
                self._match(self._end_seconds - SLICES_TURN_SECONDS - self._left_seconds)
            self._uncollected_steps += self._steps_left
            if self._uncollected_steps >= _STEPS_PER_COLLECTION:
                self._uncollected_steps = 0
                look_through_new_objects()
        self._run()
        self._is_long = bool(self._works)
        if self._is_long:
            self._left_seconds = self.now_seconds()

    def _match(self, other_seconds: float) -> None:
        lasting_seconds = min(other_seconds, self._other_seconds, _LASTING_SECONDS_MAX)
        self._other_seconds = other_seconds
        if other_seconds >= _CROWDED_SECONDS:
            seconds = max(min(2 * other_seconds, _MATCHED_SECONDS_MAX), lasting_seconds)
            self._end_seconds += seconds
            self._steps_left += int(STEPS_PER_TURN * seconds / SLICES_TURN_SECONDS)

    def _run(self) -> None:
        works = self._works
        self._is_running = True
        try:
            while works and self._steps_left > 0:
                work = works.popleft()
                steps = next(work, None)
                if steps is not None and not self._is_closed:
                    if steps == WAITING:
                        self._waiting.append(work)
                    else:
                        works.append(work)
                    self._steps_left -= max(1, steps)
                if self.is_late():
                    self._steps_left = 0
        except Exception as error:  # noqa: BLE001 - `on_error` decides what that means
            self._on_error(error)
        finally:
            self._is_running = False
        if works or self._steps_left < STEPS_PER_TURN:
            self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self.call_soon(self._turn)


def finish(work: Generator[Any, None, Item], between: Callable[[], None] | None = None) -> Item:
    """Run incremental work to completion, and return its result.

    `between` is called after each step, so that a background thread can release the GIL.
    """
    while True:
        try:
            next(work)
        except StopIteration as end:
            value: Item = end.value
            return value
        if between is not None:
            between()


def look_through_new_objects() -> None:
    """Run the garbage collector on young objects, so that they do not accumulate.

    It normally waits for allocations to exceed deallocations. Work that frees as much as it
    allocates would leave it up to a third of a second of work.
    """
    if gc.isenabled():
        gc.collect(1)


def as_list(items: Sequence[Item]) -> list[Item]:
    """Return a list itself, and a copy of any other sequence. Compiled code reads lists faster."""
    return items if isinstance(items, list) else [*items]


def slice_end(commands: list[Command], begin: int) -> tuple[int, int]:
    """Return the end of the slice of commands that starts at `begin`, and the steps it takes."""
    steps = 0
    for end in range(begin, len(commands)):
        steps += len(commands[end])
        if steps >= STEPS_PER_SLICE:
            return end + 1, steps
    return len(commands), steps


def freeing(parts: list[Any]) -> Work:
    """Free parts in reverse order, removing them from the list.

    A large part has a method `allocations`, which returns the parts that it consists of.
    """
    while parts:
        part = parts.pop()
        steps = len(part) if isinstance(part, (dict, list, tuple)) else 1
        allocations = getattr(part, "allocations", None)
        if allocations is not None:
            parts += allocations()
        items = _items_of(part) if steps > STEPS_PER_SLICE else []
        del part, allocations
        yield steps
        while items:
            del items[-STEPS_PER_SLICE:]
            yield 1


def _items_of(part: Any) -> list[object]:  # noqa: ANN401 - a dict, a list or a tuple
    """Return a part's items in a new list, since the part may be shared."""
    return [*part, *part.values()] if isinstance(part, dict) else [*part]
