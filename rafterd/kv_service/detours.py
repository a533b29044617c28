"""Detours: further routes to a group, for the connections that wait for locked keys.

Many connections share a batch, and the batches of a route keep their order. So when the leader
reports that a batch waits for a lock, the router stops sending on that route and *recalls* what
waits. Once the leader has handed all of it back, the connections that touch locked keys move to a
detour, and the others go on. All unanswered commands of a connection are always on one route.

Detour 1 takes those that wait briefly, as under contention. For a long wait the lock chooses the
detour. Needs feature level 2.
"""

from collections.abc import Callable
from typing import Final, cast

from rafter_core.sessions.completion import Completion, deliver
from rafter_core.sessions.session import IDLE_MILLISECONDS_MAX
from rafter_kv.data.machine.steps import TOO_LATE
from rafter_kv.data.script_requests import reserve_seconds
from rafterd.multiraft.routing.outbound import OutboundBatch, Route
from rafterd.multiraft.routing.requests import BRIEF_LOCK

DETOURS_MAX: Final = 32
ASIDE: Final = DETOURS_MAX + 1
"""Marks writes on lanes and inquiries, so that no connection waits behind them."""
STAY_SECONDS: Final = 0.25
"""How long connections stay on a detour after a lock wait, since another may follow."""
_FAILED: Final = -1


class MovedCommands:
    """Commands on their way into the queue of a route, in its format."""

    def __init__(self, since_seconds: float) -> None:
        self.since_seconds = since_seconds
        self.commands: list[list[bytes]] = []
        self.slots: list[Completion] = []
        self.positions: list[int] = []
        self.writes: list[bool] = []
        self.units: list[tuple[int, int]] = []

    def divide(self, numbers: dict[object, int], by_detour: "dict[int, MovedCommands]") -> None:
        """Partition commands by their connection's detour, which defaults to 0."""
        sizes = dict(self.units)
        for at, slot in enumerate(self.slots):
            number = numbers.get(slot.source, 0)
            part = by_detour.get(number)
            if part is None:
                part = by_detour[number] = MovedCommands(self.since_seconds)
            part.since_seconds = min(part.since_seconds, self.since_seconds)
            if at in sizes:
                part.units.append((len(part.commands), sizes[at]))
            part.add(self.commands[at], slot, self.positions[at], self.writes[at])

    def add(self, command: list[bytes], slot: Completion, position: int, is_write: bool) -> None:
        """Append a command."""
        self.commands.append(command)
        self.slots.append(slot)
        self.positions.append(position)
        self.writes.append(is_write)

    def put_first(self, route: Route) -> None:
        """Prepend the commands to a route's queue."""
        count, since_seconds = len(self.commands), self.since_seconds
        if route.commands:
            later = [(place + count, seconds) for place, seconds in route.arrivals]
            route.arrivals = [(count, route.waiting_since_seconds), *later]
            since_seconds = min(since_seconds, route.waiting_since_seconds)
        route.waiting_since_seconds = since_seconds
        route.units = self.units + [(first + count, size) for first, size in route.units]
        route.packed, route.packed_count = [], 0
        route.commands = self.commands + route.commands
        route.slots = self.slots + route.slots
        route.positions = self.positions + route.positions
        route.writes = self.writes + route.writes


class Detours:
    """Decides which connections of a router take which detour. It sends nothing itself."""

    def __init__(self, node: int, timeout_seconds: float, new_session: Callable[[], int]) -> None:
        self._node = node
        self._timeout_seconds = timeout_seconds
        self._new_session = new_session

    def take_report(self, outbound: OutboundBatch, locks: list[int], now_seconds: float) -> bool:
        """Note that a batch waits for `locks`; return whether its route is to be recalled."""
        route = outbound.route
        outbound.sent_seconds = route.locked_seconds = now_seconds
        if route.main is None or not route.detour:
            return route.main is not None
        if not locks or route.outstanding[0] is not outbound:
            return False
        if route.detour == 1:
            return True
        if not _is_divisible(route, 1):
            return False
        numbers: dict[object, int] = {}
        _choose(outbound, locks, numbers)
        is_mixed = len({numbers.get(each, 0) for each in connections_on(route)}) > 1
        return is_mixed or any(self._is_late(each, now_seconds) for each in route.outstanding)

    def divert(self, route: Route, tickets: dict[int, OutboundBatch], now_seconds: float) -> None:
        """Redistribute the commands of a route whose batches were all handed back.

        Batches that are taken apart leave `tickets`. Connections whose time is nearly over get an
        error, while it is certain that nothing was executed.
        """
        main = route.main
        assert main is not None, "only the routes of connections are recalled"
        route.doubt_seconds = 0.0  # the recall has removed what had timed out
        numbers: dict[object, int] = {}
        recalled: dict[int, MovedCommands] = {}
        if _is_divisible(route, 0):
            for outbound in route.outstanding:
                if self._is_late(outbound, now_seconds):
                    numbers.update({slot.source: _FAILED for slot in outbound.slots})
                _choose(outbound, outbound.locks, numbers)
            route.sequence = route.acknowledged_below() - 1
            for outbound in route.outstanding:
                del tickets[outbound.ticket]
                self._commands_of(outbound).divide(numbers, recalled)
            route.outstanding.clear()
        elif not self._move_session(main, route, numbers):
            return
        unsent: dict[int, MovedCommands] = {}
        _take_unsent(route).divide(numbers, unsent)
        _release(main, route, set())
        for connection, number in numbers.items():
            if number != _FAILED:
                detour = main.diverted[connection] = self._route(main, number)
                detour.connections.append(connection)
                detour.locked_seconds = now_seconds
        failed = [each.pop(_FAILED) for each in (recalled, unsent) if _FAILED in each]
        for number, part in unsent.items():
            part.put_first(self._route(main, number))
        for number, part in recalled.items():
            part.put_first(self._route(main, number))
            self._route(main, number).recalled_count += len(part.commands)
        for part in failed:
            deliver(part.slots, part.positions, [TOO_LATE] * len(part.slots))

    def _move_session(self, main: Route, route: Route, numbers: dict[object, int]) -> bool:
        """Move whole batches with their session to an unused detour; False if there is none."""
        for number in range(2, DETOURS_MAX + 1):
            detour = self._route(main, number)
            if not detour.connections:
                detour.session, route.session = route.session, detour.session
                detour.sequence, route.sequence = route.sequence, detour.sequence
                detour.outstanding, route.outstanding = route.outstanding, detour.outstanding
                for outbound in detour.outstanding:
                    outbound.route = detour
                    numbers.update({slot.source: number for slot in outbound.slots})
                return True
        return False

    def _route(self, main: Route, number: int) -> Route:
        route = main.detours.get(number) if number else main
        if route is None:
            route = Route(main.group, main.members, self._node, self._new_session())
            route.main, route.detour, route.epoch = main, number, main.epoch
            main.detours[number] = route
        route.learn(main.leader, main.term)
        return route

    def _is_late(self, outbound: OutboundBatch, now_seconds: float) -> bool:
        return outbound.deadline_seconds - now_seconds < reserve_seconds(self._timeout_seconds)

    def _commands_of(self, outbound: OutboundBatch) -> MovedCommands:
        taken = MovedCommands(outbound.deadline_seconds - self._timeout_seconds)
        count, written = len(outbound.slots), outbound.batch.write_positions
        taken.commands = cast("list[list[bytes]]", outbound.batch.commands)
        taken.slots, taken.positions = outbound.slots, outbound.positions
        taken.writes = [written is None] * count
        for at in written or ():
            taken.writes[at] = True
        if outbound.is_unit:
            taken.units.append((0, count))
        return taken


def note_timeout(route: Route, now_seconds: float) -> None:
    """Keep the connections of a detour behind its timed-out batches, until the leader answers."""
    route.doubt_seconds = now_seconds + IDLE_MILLISECONDS_MAX / 1000


def return_idle(detour: Route, now_seconds: float) -> None:
    """Return the connections without commands to the main route, once locks are out of the way."""
    is_over = now_seconds > max(detour.locked_seconds + STAY_SECONDS, detour.doubt_seconds)
    is_overdue = now_seconds > max(detour.swept_seconds + 10, detour.doubt_seconds)
    if (is_over or is_overdue) and detour.main is not None:
        detour.swept_seconds = now_seconds  # closed connections must not pile up under contention
        _release(detour.main, detour, connections_on(detour))


def _release(main: Route, route: Route, staying: set[object]) -> None:
    for connection in route.connections:
        if connection not in staying:
            del main.diverted[connection]
    route.connections = [each for each in route.connections if each in staying]


def connections_on(route: Route) -> set[object]:
    """Return the connections that have unanswered commands on a route."""
    found = {slot.source for outbound in route.outstanding for slot in outbound.slots}
    return found | {slot.source for slot in route.slots}


def _is_divisible(route: Route, waiting_attempts: int) -> bool:
    """Return whether no attempt of any batch can be executed, except those known to wait."""
    for each in route.outstanding:
        is_overtaken = bool(each.poisoned) and not each.poisoned_after
        if is_overtaken or (each.unresolved > waiting_attempts and not each.is_read):
            return False
    return True


def _choose(outbound: OutboundBatch, locks: list[int], numbers: dict[object, int]) -> None:
    """Choose the detour of each connection by the first lock that it meets."""
    for at in range(0, len(locks), 2):
        position, lock = locks[at], locks[at + 1]
        if position < len(outbound.slots):
            number = 1 if lock == BRIEF_LOCK else 2 + lock % (DETOURS_MAX - 1)
            numbers.setdefault(outbound.slots[position].source, number)


def _take_unsent(route: Route) -> MovedCommands:
    taken = MovedCommands(route.waiting_since_seconds)
    taken.units = route.units
    taken.commands, taken.slots, taken.positions, taken.writes = route.take(len(route.commands))
    return taken
