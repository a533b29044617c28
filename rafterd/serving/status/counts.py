"""Counts clients, commands and errors, in the memory that the shards of a node share.

Each shard writes its own counts ten times a second, and before it answers INFO. CONFIG RESETSTAT
stores the current counts as the origin: INFO shows the difference from the origin, and /metrics the
full counts.

The statistics of a shard begin with a row of `ROW_WORDS` words for each command in `COMMAND_NAMES`,
in the layout of `client_statistics`. A row for each kind of error follows: two
words for its name, and one for the number of replies.
"""

from array import array
from collections.abc import Callable, Iterator
from typing import Final

from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN, SHARD_CHANNEL, MessageHub
from rafter_kv.server.front_end.monitoring.client_statistics import (
    CALLS,
    ERRORS_MAX,
    REJECTED,
    ROW_WORDS,
    ClientStatistics,
)
from rafterd.counters import Counter
from rafterd.multiraft.shared import COUNTER_WORDS, STATISTICS_WORDS, WORD_BYTES, SharedState

SAMPLE_SECONDS: Final = 1.0
"""The shortest time over which a rate is measured."""

COMMAND_NAMES: Final[tuple[bytes, ...]] = tuple(
    name
    for spec in COMMANDS.values()
    for name in (spec.name, *(part.name for part in spec.subcommands))
)
_ERROR_WORDS: Final = 3
_NAME_BYTES: Final = 2 * WORD_BYTES
_ERRORS_AT: Final = STATISTICS_WORDS - ERRORS_MAX * _ERROR_WORDS
_ROW_AT: Final = {name: number * ROW_WORDS for number, name in enumerate(COMMAND_NAMES)}
assert len(COMMAND_NAMES) * ROW_WORDS <= _ERRORS_AT, (
    "STATISTICS_WORDS is too small for all commands"
)

_RATES: Final = (
    (Counter.COMMANDS_TOTAL, Counter.COMMANDS_PER_SECOND),
    (Counter.CLIENT_BYTES_RECEIVED_TOTAL, Counter.CLIENT_BYTES_RECEIVED_PER_SECOND),
    (Counter.CLIENT_BYTES_SENT_TOTAL, Counter.CLIENT_BYTES_SENT_PER_SECOND),
)


def used_bytes(shared: SharedState) -> int:
    """Return `used_memory`: the data and the clients of all shards."""
    return shared.total(Counter.MEMORY_USED_BYTES) + shared.total(Counter.MEMORY_CLIENTS_BYTES)


class CountReader:
    """Reads the sums over all shards of a node: since their start, or `since_reset`."""

    def __init__(self, shared: SharedState, *, since_reset: bool) -> None:
        self._shared = shared
        self._since_reset = since_reset

    def totals(self) -> list[int]:
        """Return the sum of each counter. `since_reset` suits only those that grow."""
        totals = self._shared.totals()
        for shard in range(self._shared.shards if self._since_reset else 0):
            origins: list[int] = self._shared.origin_words(shard)[:COUNTER_WORDS].tolist()
            for counter, origin in enumerate(origins):
                if origin:
                    totals[counter] -= origin
        return totals

    def commands(self) -> dict[str, list[int]]:
        """Return the rows of all commands that were called or rejected, by name in lower case."""
        rows: dict[str, list[int]] = {}
        for words, origins in self._statistics():
            used = zip(
                words[CALLS:_ERRORS_AT:ROW_WORDS].tolist(),
                words[REJECTED:_ERRORS_AT:ROW_WORDS].tolist(),
                COMMAND_NAMES,
                strict=False,
            )
            for calls, rejected, name in used:
                if not (calls or rejected):
                    continue
                at = _ROW_AT[name]
                row = words[at : at + ROW_WORDS].tolist()
                if origins is not None:
                    before = origins[at : at + ROW_WORDS].tolist()
                    row = [now - then for now, then in zip(row, before, strict=True)]
                key = name.decode().lower()
                if key in rows:
                    row = [one + other for one, other in zip(rows[key], row, strict=True)]
                rows[key] = row
        return {name: row for name, row in rows.items() if row[CALLS] or row[REJECTED]}

    def errors(self) -> dict[str, int]:
        """Return the number of replies for each kind of error."""
        errors: dict[str, int] = {}
        for words, origins in self._statistics():
            for at in range(_ERRORS_AT, STATISTICS_WORDS, _ERROR_WORDS):
                if not words[at + 2]:
                    break  # the rows are filled in order
                name = words[at : at + 2].tobytes().rstrip(b"\0").decode()
                count = words[at + 2] - (0 if origins is None else origins[at + 2])
                if count:
                    errors[name] = errors.get(name, 0) + count
        return errors

    def _statistics(self) -> Iterator[tuple[memoryview, memoryview | None]]:
        for shard in range(self._shared.shards):
            origins = self._shared.origin_words(shard)[COUNTER_WORDS:]
            yield self._shared.statistics_words(shard), origins if self._since_reset else None


class ClientCounts(CountReader):
    """Writes the counts of one shard, and reads those of all shards since the last reset."""

    def __init__(
        self, shared: SharedState, shard: int, clients: ClientRegistry, messages: MessageHub
    ) -> None:
        super().__init__(shared, since_reset=True)
        self._shard = shard
        self._clients = clients
        self._messages = messages
        self._counters = shared.counter_words(shard)
        self._words = shared.statistics_words(shard)
        self._published_changes = 0
        self._sampled_seconds = 0.0
        self._sampled = [0] * len(_RATES)
        self.on_sample: Callable[[float], None] = lambda _now_seconds: None

    def publish(self, *, with_commands: bool = True) -> None:
        """Write the current counts of this shard to the shared memory."""
        counters, clients = self._counters, self._clients
        statistics = clients.statistics
        counters[Counter.CLIENTS] = len(clients.connections)
        counters[Counter.CONNECTIONS_TOTAL] = clients.connections_total
        of_gateways = counters[Counter.GATEWAY_COMMANDS_TOTAL]
        counters[Counter.COMMANDS_TOTAL] = clients.commands_total + of_gateways
        counters[Counter.REJECTED_TOTAL] = clients.rejected_total
        counters[Counter.PROTOCOL_ERRORS_TOTAL] = clients.protocol_errors_total
        counters[Counter.SEARCHES_LOCKED_TOTAL] = clients.searches_locked_total
        counters[Counter.CLIENT_BYTES_RECEIVED_TOTAL] = clients.request_bytes_total
        counters[Counter.CLIENT_BYTES_SENT_TOTAL] = statistics.reply_bytes
        counters[Counter.CLIENT_READS_TOTAL] = statistics.reads
        counters[Counter.CLIENT_WRITES_TOTAL] = statistics.writes
        for reason, count in statistics.refusals.items():
            counters[Counter.BUSY_REPLIES_TOTAL + reason.value] = count
        subscriptions = self._messages.subscriptions
        counters[Counter.CHANNELS] = subscriptions.name_count(CHANNEL)
        counters[Counter.PATTERNS] = subscriptions.name_count(PATTERN)
        counters[Counter.SHARD_CHANNELS] = subscriptions.name_count(SHARD_CHANNEL)
        counters[Counter.MESSAGES_DROPPED_TOTAL] = self._messages.dropped_total
        counters[Counter.SUBSCRIBERS_CUT_TOTAL] = clients.subscribers_cut_total
        if statistics.changes != self._published_changes:
            self._publish_errors(statistics)
            if with_commands:
                self._published_changes = statistics.changes
                self._publish_commands(statistics)

    def sample(self, now_seconds: float) -> None:
        """Update the rates if `SAMPLE_SECONDS` have passed. Call it after `publish`."""
        self.on_sample(now_seconds)
        seconds = now_seconds - self._sampled_seconds
        if seconds < SAMPLE_SECONDS:
            return
        self._sampled_seconds = now_seconds
        counters = self._counters
        for number, (total, rate) in enumerate(_RATES):
            counters[rate] = round((counters[total] - self._sampled[number]) / seconds)
            self._sampled[number] = counters[total]
        if self._shard == 0:
            memory_bytes = used_bytes(self._shared)
            counters[Counter.MEMORY_BYTES_MAX] = max(
                counters[Counter.MEMORY_BYTES_MAX], memory_bytes
            )

    def reset(self) -> None:
        """Store the current counts as the origin, so that `since_reset` starts at zero."""
        self.publish()
        for shard in range(self._shared.shards):
            origins = self._shared.origin_words(shard)
            origins[:COUNTER_WORDS] = self._shared.counter_words(shard)
            origins[COUNTER_WORDS:] = self._shared.statistics_words(shard)

    def _publish_commands(self, statistics: ClientStatistics) -> None:
        words = self._words
        for name, count in statistics.commands.items():
            row_at = _ROW_AT.get(name)
            if row_at is not None:
                words[row_at : row_at + ROW_WORDS] = memoryview(array("Q", count.row()))

    def _publish_errors(self, statistics: ClientStatistics) -> None:
        words, at = self._words, _ERRORS_AT
        for error, answered in statistics.errors.items():
            name = error.encode("utf-8", "replace")[:_NAME_BYTES].ljust(_NAME_BYTES, b"\0")
            words[at : at + 2] = memoryview(name).cast("Q")
            words[at + 2] = answered
            at += _ERROR_WORDS
