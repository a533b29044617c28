"""The per-shard state of SLOWLOG, LATENCY, MONITOR, RAFTER.TOP and ACL LOG."""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from mypy_extensions import mypyc_attr

from rafter_core.sessions.completion import deliver
from rafter_kv.results import OK
from rafter_kv.server.front_end.acl.refusal_log import RefusalLog
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafter_kv.server.front_end.monitoring.client_statistics import NEVER
from rafter_kv.server.front_end.monitoring.latency_history import LatencyHistory
from rafter_kv.server.front_end.monitoring.load_profile import VIEWERS_MAX, LoadProfile
from rafter_kv.server.front_end.monitoring.slow_log import SlowLog

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.caching.redirect import Redirect
    from rafter_kv.server.front_end.client_pause import ClientPause
    from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
    from rafter_kv.server.front_end.message_hub import Subscriber
    from rafter_kv.server.front_end.monitoring.client_statistics import ClientStatistics

Join: TypeAlias = "Callable[[list[Any]], Result]"
"""Merges the answers of all shards into one reply."""

ALWAYS: Final = -1
"""Fewer microseconds than any command takes. The threshold of the statistics during MONITOR."""

TOO_MANY: Final = "-BUSY Too many administrative requests in flight; retry later"
SILENT: Final = "-TIMEOUT A node or gateway has not answered in time: the outcome is unknown"
"""Such errors stand among the answers for the parts of the cluster that are missing."""

# Queries about the watch of each shard of a node.
SLOW_COMMANDS: Final = "slow-commands"
"""count: its newest entries of the slow log, as lists"""
SLOW_COMMANDS_COUNT: Final = "slow-commands-count"
FORGET_SLOW_COMMANDS: Final = "forget-slow-commands"
LATENCIES: Final = "latencies"
"""for each event its name, the longest time, and the samples"""
FORGET_LATENCIES: Final = "forget-latencies"
"""events, or none for all: resets them, and returns those that existed"""
PROFILE: Final = "profile"
"""client, seconds, is_admin: the items of the report of that client's profile, if any, and begins
the next; None if there are too many"""
SPANNING_KEYS: Final = "spanning-keys"
"""the keys that cross-group transactions keep locking in the groups that it leads"""
PAUSE: Final = "pause"
"""until_seconds, holds_all: see `ClientPause.begin`"""
UNPAUSE: Final = "unpause"
REFUSALS: Final = "refusals"
"""the entries of ACL LOG: see `Refusal`"""
FORGET_REFUSALS: Final = "forget-refusals"


class Later:
    """An asynchronous answer: `begin` receives the callback for it."""

    __slots__ = ("begin",)

    def __init__(self, begin: Callable[[Callable[[Any], object]], None]) -> None:
        self.begin = begin


class WatchSettings(NamedTuple):
    """The settings that CONFIG SET can change, in Redis's units.

    Commands go to the slow log from `slow_microseconds` on, -1 for never, and to the latency
    history from `latency_milliseconds` on, 0 for never.
    """

    slow_microseconds: int = 100_000
    slow_log_entries: int = 128
    latency_milliseconds: int = 0


@mypyc_attr(allow_interpreted_subclasses=True)
class CommandWatch:
    """Observes the commands of one shard. The subclass in `rafterd` also reaches the others."""

    __slots__ = (
        "answers",
        "latencies",
        "monitors",
        "pause",
        "profiles",
        "refusals",
        "settings",
        "slow_log",
        "statistics",
    )

    def __init__(
        self,
        statistics: ClientStatistics,
        pause: ClientPause,
        settings: WatchSettings,
        first: int = 0,
        step: int = 1,
    ) -> None:
        """`first` and `step` define the sequence of slow log IDs."""
        self.statistics = statistics
        self.pause = pause
        self.settings = settings
        self.slow_log = SlowLog(settings.slow_log_entries, first, step)
        self.refusals = RefusalLog(first, step)
        self.latencies = LatencyHistory()
        self.profiles: dict[int, LoadProfile] = {}
        """By the ID of the client that runs RAFTER.TOP."""
        self.monitors: dict[Subscriber, None] = {}
        """The connections of this shard that see all commands."""
        self.answers: dict[str, Callable[[list[Any]], Any]] = {}
        """Handlers of additional queries, by their first word."""
        self.use(settings)

    @property
    def is_monitored(self) -> bool:
        """Whether any client runs MONITOR."""
        return bool(self.monitors)

    def use(self, settings: WatchSettings) -> None:
        """Apply new settings and the current set of monitors."""
        self.settings = settings
        self.slow_log.resize(settings.slow_log_entries)
        watched = NEVER
        if settings.slow_microseconds >= 0 and settings.slow_log_entries:
            watched = settings.slow_microseconds
        if settings.latency_milliseconds:
            watched = min(watched, settings.latency_milliseconds * 1000)
        if self.profiles:
            watched = 0
        self.statistics.watched_microseconds = ALWAYS if self.is_monitored else watched

    def expire_profiles(self, now_seconds: float) -> None:
        """Stop sampling for the viewers that have not asked again in time."""
        for viewer, profile in [*self.profiles.items()]:
            if profile.until_seconds <= now_seconds:
                del self.profiles[viewer]
                self.use(self.settings)

    def _renew_profile(self, viewer: int, seconds: int, is_admin: bool) -> list[Any] | None:
        now_seconds = monotonic()
        self.expire_profiles(now_seconds)
        last = self.profiles.pop(viewer, None)
        if seconds:
            if sum(each.is_admin == is_admin for each in self.profiles.values()) >= VIEWERS_MAX:
                return None
            self.profiles[viewer] = LoadProfile(now_seconds, now_seconds + seconds, is_admin)
        self.use(self.settings)
        return [] if last is None else [[*pair] for pair in last.report(now_seconds).items()]

    def begin_monitor(self, connection: Subscriber, slot: ReplySlot, position: int) -> Result:
        """Show all commands to a connection, and answer +OK when all shards do."""
        self.monitors[connection] = None
        return self.changed(slot, position)

    def end_monitor(self, connection: Subscriber) -> None:
        """Stop showing commands to a connection, if it is a monitor."""
        if connection in self.monitors:
            del self.monitors[connection]
            self.use(self.settings)

    def changed(self, _slot: ReplySlot, _position: int) -> Result:
        """Apply the current monitors; reply +OK once all shards of the node have."""
        self.use(self.settings)
        return OK

    def ask(self, query: list[Any], join: Join, slot: ReplySlot, position: int) -> Result:
        """Query all shards of the node, and reply with `join` of their answers."""
        return self.ask_own(query, join, slot, position)

    def ask_own(self, query: list[Any], join: Join, slot: ReplySlot, position: int) -> Result:
        """Query only this shard, and reply with `join` of its answer."""
        answer = self.answer(query)
        if not isinstance(answer, Later):
            return join([answer])
        answer.begin(lambda value: deliver((slot,), (position,), (join([value]),)))
        return PENDING

    def answer(self, query: list[Any]) -> Any:  # noqa: ANN401 - each query has its own form
        """Return this shard's answer to a query, which may be a `Later`."""
        about, arguments = query[0], query[1:]
        if about == SLOW_COMMANDS:
            return [list(entry) for entry in self.slow_log.last(arguments[0])]
        if about == SLOW_COMMANDS_COUNT:
            return len(self.slow_log)
        if about == FORGET_SLOW_COMMANDS:
            self.slow_log.clear()
        elif about == LATENCIES:
            return self.latencies.listed()
        elif about == FORGET_LATENCIES:
            return self.latencies.forget(arguments)
        elif about == PROFILE:
            return self._renew_profile(arguments[0], arguments[1], arguments[2])
        elif about == PAUSE:
            self.pause.begin(arguments[0], holds_all=arguments[1])
        elif about == UNPAUSE:
            self.pause.end()
        elif about == REFUSALS:
            return self.refusals.listed()
        elif about == FORGET_REFUSALS:
            self.refusals.clear()
        elif about in self.answers:
            return self.answers[about](arguments)
        return None

    def find_redirect(self, _client_id: int, finish: Callable[[Redirect | None], None]) -> None:
        """Call `finish` with the way to a client that is not on this shard, or with None."""
        finish(None)

    def show(self, lines: bytes) -> None:
        """Send lines to all monitors."""
        for connection in [*self.monitors]:
            connection.push(lines)
