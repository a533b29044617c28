"""Statistics of a shard's commands: calls, times and errors of each.

Counted once for each read chunk, when its replies leave: most chunks hold one command, or many of
one kind. The *latency* of a command runs from the arrival of its chunk to its reply, so
it contains the log, the other nodes and the commands before it. Its *execution time* is only the
work on the command itself, wherever that was done.
"""

from typing import Final

from librt.vecs import vec
from mypy_extensions import i64

from rafter_kv.data.machine.stopwatch import TICKS_PER_MICROSECOND
from rafter_kv.results import is_error
from rafter_kv.server.front_end.discovery.expected_slots import ExpectedSlots
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.monitoring.key_sampler import KeySampler
from rafter_kv.server.front_end.wait_reasons import WaitReason, reason_of_refusal

CALLS: Final = 0
MICROSECONDS: Final = 1
REJECTED: Final = 2
FAILED: Final = 3
EXECUTION_TICKS: Final = 4
BUCKETS_AT: Final = 5
"""The offset of the latency histogram in a row, after the five counters above."""
BUCKETS: Final = 108
ROW_WORDS: Final = BUCKETS_AT + BUCKETS

ERRORS_MAX: Final = 40
"""How many error codes the shared-memory counters can hold."""
ERROR_CODES: Final = frozenset((
    "BUSY", "BUSYGROUP", "BUSYKEY", "CLUSTERDOWN", "CROSSSLOT", "ERR", "EXECABORT", "INVALIDOBJ",
    "MISCONF", "NOAUTH", "NOGROUP", "NOIMAGE", "NOLOG", "NOPERM", "NOPROTO", "NOSCRIPT",
    "NOSNAPSHOT", "NOTBUSY", "OOM", "READONLY", "TIMEOUT", "TRYAGAIN", "UNBLOCKED", "UNKILLABLE",
    "WRONGPASS", "WRONGTYPE", "IOERR", "NOMASTERLINK", "NOQUORUM", "NOARCHIVE", "LEASED", "NOLEASE",
    "DENIED", "LOADING", "RESTORING",
))  # fmt: skip
"""The server's own error codes. Only these become metric labels and INFO fields."""
OTHER_ERROR: Final = "OTHER"
"""Counts all other errors: scripts choose their text, which may contain keys or values."""

_EXECUTED: Final = ("-ERR ", "-WRONGTYPE ", "-TIMEOUT ")
"""Errors of commands that were tried. All others are refusals."""


class CommandCount:
    """The statistics of one command; `microseconds` and the histogram `times` are of latency."""

    __slots__ = ("calls", "failed", "microseconds", "rejected", "ticks", "times")

    def __init__(self) -> None:
        self.calls: i64 = 0
        self.microseconds: i64 = 0
        self.rejected: i64 = 0
        self.failed: i64 = 0
        self.ticks: i64 = 0
        self.times = vec[i64]([0] * BUCKETS)

    def row(self) -> list[int]:
        """Return it as a row of `ROW_WORDS`."""
        counts: list[int] = [self.calls, self.microseconds, self.rejected, self.failed, self.ticks]
        return counts + [int(count) for count in self.times]


NEVER: Final = 1 << 62
"""More microseconds than any command takes."""


class ClientStatistics:
    """The counts of one shard; they only grow. `changes` grows with any of them.

    Commands that take at least `watched_microseconds` are reported to observers.
    """

    __slots__ = (
        "_last",
        "_last_command",
        "changes",
        "command_sampler",
        "commands",
        "errors",
        "expected_slots",
        "reads",
        "refusals",
        "reply_bytes",
        "sampler",
        "watched_microseconds",
        "writes",
    )

    def __init__(self) -> None:
        self.changes: i64 = 0
        self.reads: i64 = 0
        self.writes: i64 = 0
        self.reply_bytes: i64 = 0
        self.watched_microseconds: i64 = NEVER
        self.sampler = KeySampler()
        """Samples scripts and transactions, apart from the commands that may outnumber them."""
        self.command_sampler = KeySampler()
        self.expected_slots = ExpectedSlots()
        self.commands: dict[bytes, CommandCount] = {}
        """By full name, such as CLIENT|ID."""
        self.errors: dict[str, int] = {}
        """By error code: one of `ERROR_CODES`, or `OTHER_ERROR`."""
        self.refusals: dict[WaitReason, int] = {}
        """The -BUSY replies among them."""
        # Clients mostly ask the same again.
        self._last_command = b""
        self._last = CommandCount()

    def count(self, slot: ReplySlot, now_seconds: float) -> bool:
        """Count the commands of a slot whose replies are written now.

        Return whether an observer wants them: see `rafter_kv.server.connection.shown_commands`.
        """
        self.changes += 1
        microseconds: i64 = i64((now_seconds - slot.began_seconds) * 1_000_000.0)
        commands, bucket, ticks = slot.commands, bucket_of(microseconds), slot.total_ticks()
        if commands is None:
            command = slot.command
            if command:
                self._add(command, len(slot.replies), microseconds, bucket, ticks)
        else:
            for position, command in enumerate(commands):
                if command:
                    self._add(command, 1, microseconds, bucket, slot.times[position])
        if slot.has_errors:
            self._count_errors(slot, microseconds)
        watched = self.watched_microseconds
        return microseconds >= watched or ticks // TICKS_PER_MICROSECOND >= watched

    def count_unsent(self, slot: ReplySlot, now_seconds: float) -> None:
        """Count the executed commands of a client that has gone, as one does after its timeout."""
        self.changes += 1
        microseconds: i64 = i64((now_seconds - slot.began_seconds) * 1_000_000.0)
        for position, command in enumerate(slot.names()):
            if command and slot.times[position]:
                self._add(command, 1, microseconds, bucket_of(microseconds), slot.times[position])

    def reject(self, command: bytes) -> None:
        """Count a command that was refused for its number of arguments."""
        self._of(command).rejected += 1

    def count_overloaded(self, commands: list[tuple[bytes, int]]) -> None:
        """Count a read whose commands, given with their numbers, were refused on arrival."""
        self.reads += 1
        for command, count in commands:
            self._of(command).rejected += count
            self.errors["BUSY"] = self.errors.get("BUSY", 0) + count
            self.refusals[WaitReason.OVERLOAD] = self.refusals.get(WaitReason.OVERLOAD, 0) + count

    def add_row(self, command: bytes, row: list[int]) -> None:
        """Add what another process has counted, in the layout of `CommandCount.row`."""
        count = self._of(command)
        count.calls += row[CALLS]
        count.microseconds += row[MICROSECONDS]
        count.rejected += row[REJECTED]
        count.failed += row[FAILED]
        count.ticks += row[EXECUTION_TICKS]
        for bucket in range(BUCKETS):
            count.times[bucket] += row[BUCKETS_AT + bucket]

    def _add(self, command: bytes, calls: i64, microseconds: i64, bucket: i64, ticks: i64) -> None:
        count = self._last
        if command is not self._last_command:
            count = self._last = self._of(command)
            self._last_command = command
        count.calls += calls
        count.microseconds += calls * microseconds
        count.ticks += ticks
        count.times[bucket] += calls

    def _of(self, command: bytes) -> CommandCount:
        count = self.commands.get(command)
        if count is None:
            count = self.commands[command] = CommandCount()
        return count

    def _count_errors(self, slot: ReplySlot, microseconds: i64) -> None:
        """Count each run of equal errors at once: under overload, whole pipelines are refused."""
        replies, names, end = slot.replies, slot.names(), 0
        while end < len(replies):
            begin, reply = end, replies[end]
            end += 1
            if is_error(reply):
                while end < len(replies) and replies[end] is reply and names[end] is names[begin]:
                    end += 1
                self._count_error(reply, names[begin], slot.times[begin:end], microseconds)

    def _count_error(self, reply: str, command: bytes, times: list[int], microseconds: i64) -> None:
        word, calls = reply[1:].partition(" ")[0], len(times)
        code = word if word in ERROR_CODES else OTHER_ERROR
        self.errors[code] = self.errors.get(code, 0) + calls
        reason = reason_of_refusal(reply) if code == "BUSY" else None
        if reason is not None:
            self.refusals[reason] = self.refusals.get(reason, 0) + calls
        if not command:
            return
        count = self._of(command)
        if code == OTHER_ERROR or reply.startswith(_EXECUTED):
            count.failed += calls
        else:
            count.rejected += calls
            self._add(command, -calls, microseconds, bucket_of(microseconds), -sum(times))


def bucket_of(microseconds: i64) -> i64:
    """Return the histogram bucket of a duration. There are four buckets per doubling."""
    mantissa = microseconds
    if mantissa < 0:
        mantissa = 0
    elif mantissa >= 1 << 28:
        mantissa = (1 << 28) - 1
    bucket: i64 = 0
    while mantissa >= 8:
        mantissa >>= 1
        bucket += 4
    return bucket + mantissa


def bucket_end(bucket: int) -> int:
    """Return the time that is just beyond a bucket."""
    if bucket < 8:
        return bucket + 1
    doublings, mantissa = bucket // 4 - 1, bucket % 4 + 4
    return (mantissa + 1) << doublings
