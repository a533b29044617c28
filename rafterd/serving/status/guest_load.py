"""What the clients of a gateway have done since its last report, and how a node counts that."""

from collections.abc import Callable
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from rafter_kv.server.front_end.client_hosts import seen_from_outside
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.monitoring.client_statistics import (
    ERROR_CODES,
    OTHER_ERROR,
    ROW_WORDS,
)
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafterd.counters import Counter
from rafterd.serving.status.counts import COMMAND_NAMES

Count = Annotated[int, Meta(ge=0, le=1 << 56)]
SlowEntry = tuple[Count, Count, Count, list[bytes], str, bytes]
"""A `SlowCommand`, which loses the types of its fields when it is compiled."""
_SLOW_COMMANDS_MAX: Final = 128
_COMMANDS: Final = frozenset(COMMAND_NAMES)
_COUNTERS: Final = {
    "timeouts": Counter.TIMEOUTS_TOTAL,
    **{f"wait {each.name}": Counter.WAIT_MICROSECONDS_TOTAL + each.value for each in WaitReason},
}


class Load(msgspec.Struct):
    """All is by name, since versions number things differently. Unknown names are ignored."""

    counts: dict[str, Count]
    commands: dict[bytes, Annotated[list[Count], Meta(min_length=ROW_WORDS, max_length=ROW_WORDS)]]
    slow: Annotated[list[SlowEntry], Meta(max_length=_SLOW_COMMANDS_MAX)]


class LoadMeter:
    """Remembers what a gateway has reported."""

    def __init__(self, clients: ClientRegistry, counters: memoryview) -> None:
        self._clients, self._counters = clients, counters
        self._counts = self._read_counts()
        self._rows: dict[bytes, list[int]] = {}
        self._changes, self._slow_number = 0, -1

    def _read_counts(self) -> dict[str, int]:
        statistics = self._clients.statistics
        return {
            "commands": self._clients.commands_total,
            **{name: self._counters[at] for name, at in _COUNTERS.items()},
            **{f"busy {reason.name}": count for reason, count in statistics.refusals.items()},
            **{f"error {code}": count for code, count in statistics.errors.items()},
        }

    def has_news(self) -> bool:
        """Return whether there is something to report."""
        changes = self._clients.statistics.changes
        return changes != self._changes or self._read_counts() != self._counts

    def report(self, send: Callable[[bytes], bool]) -> None:
        """Pass a packed `Load` to `send`. If that returns False, the next one includes it."""
        statistics, counts = self._clients.statistics, self._read_counts()
        rows = {name: count.row() for name, count in statistics.commands.items()}
        slow = self._clients.watch.slow_log.last(_SLOW_COMMANDS_MAX)
        load = Load({}, {}, [each for each in slow[::-1] if each.number > self._slow_number])
        for name, count in counts.items():
            if added := count - self._counts.get(name, 0):
                load.counts[name] = added
        for command, row in rows.items():
            if row != (old := self._rows.get(command, [0] * ROW_WORDS)):
                load.commands[command] = [max(0, a - b) for a, b in zip(row, old, strict=True)]
        if send(msgspec.msgpack.encode(load)):
            self._counts, self._rows, self._changes = counts, rows, statistics.changes
            self._slow_number = slow[0].number if slow else self._slow_number


def count_load(load: Load, host: str, clients: ClientRegistry, counters: memoryview) -> None:
    """Add the load of the gateway on `host` to the statistics of a shard."""
    statistics, counts = clients.statistics, load.counts
    statistics.changes += 1
    counters[Counter.GATEWAY_COMMANDS_TOTAL] += counts.get("commands", 0)
    for name, at in _COUNTERS.items():
        counters[at] += counts.get(name, 0)
    for reason in WaitReason:
        if count := counts.get(f"busy {reason.name}"):
            statistics.refusals[reason] = statistics.refusals.get(reason, 0) + count
    for code in (*sorted(ERROR_CODES), OTHER_ERROR):
        if count := counts.get(f"error {code}"):
            statistics.errors[code] = statistics.errors.get(code, 0) + count
    for command, row in load.commands.items():
        if command in _COMMANDS:
            statistics.add_row(command, row)
    for _number, *fields, address, client in load.slow:
        own, _, port = address.rpartition(":")
        outside = f"{seen_from_outside(own, host)}:{port or 0}"
        clients.watch.slow_log.adopt([*fields, outside, client])
