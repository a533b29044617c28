"""CLIENT TRACKING and related commands: client-side caching with invalidation messages."""

from __future__ import annotations

from functools import partial
from heapq import merge
from itertools import count as numbers
from itertools import islice
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_core.slices import STEPS_PER_SLICE, Work
from rafter_core.slices import finish as finish_work
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.resp.marked_values import SetReply
from rafter_kv.results import NOT_AN_INTEGER, OK, SYNTAX_ERROR
from rafter_kv.server.commands.local_command import NO_SCRIPT, quoted, server_commands
from rafter_kv.server.commands.long_handlers import reply_later
from rafter_kv.server.front_end.caching.client_tracking import OPT_IN, OPT_OUT, ClientTracking
from rafter_kv.server.front_end.caching.redirect import LocalRedirect, Redirect
from rafter_kv.server.front_end.client_memory import OVER_QUOTA

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from rafter_core.slices import Incremental
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.acl.cluster_settings import Finish
    from rafter_kv.server.front_end.front_end import ClientConnection

_OTHER_MODE: Final = (
    "before disabling tracking for this client, and then re-enabling it with a different mode."
)
_NO_TARGET: Final = "-ERR The client ID you want redirect to does not exist"
_INLINE_WORDS_MAX: Final = 1024
"""A command with more arguments and present prefixes runs incrementally."""
_PREFIX_BYTES: Final = 48

_Request: TypeAlias = tuple[ClientTracking | None, int | None]
"""The new options, or None for OFF, and the id after REDIRECT."""

local: Final = server_commands(group="connection")


@local(b"CLIENT|TRACKING", -3, NO_SCRIPT, "6.0.0", "Turns client-side caching on or off.",
       differs="The target of `REDIRECT` must be connected to the same node.")  # fmt: skip
def _tracking(connection: ClientConnection, command: list[bytes]) -> Result:
    present = connection.tracking
    if len(command) + (0 if present is None else len(present.prefixes)) > _INLINE_WORDS_MAX:
        return reply_later(connection, partial(_begin_work, connection, command))
    outcome = _apply(connection, finish_work(_request(present, command)))
    return outcome if isinstance(outcome, str) else reply_later(connection, outcome)


def _begin_work(connection: ClientConnection, command: list[bytes], finish: Finish) -> None:
    def work() -> Work:
        request = yield from _request(connection.tracking, command)
        is_there = connection.client_id in connection.front_end.clients.connections
        outcome = _apply(connection, request) if is_there else OK
        if isinstance(outcome, str):
            finish(outcome)
        else:
            outcome(finish)

    connection.front_end.slices.begin_soon(work())


def _apply(connection: ClientConnection, request: _Request | str) -> str | Callable[[Finish], None]:
    """Return the reply, or what begins tracking if that has to wait."""
    if isinstance(request, str):
        return request
    options, target_id = request
    front_end = connection.front_end
    tracked_keys, connections = front_end.tracked_keys, front_end.clients.connections
    if options is None:
        tracked_keys.end(connection.client_id, connection)
        return OK
    before_bytes = 0 if connection.tracking is None else connection.tracking.prefix_bytes
    added_bytes = options.prefix_bytes
    if added_bytes and front_end.clients.memory.is_over_quota(connection, added_bytes):
        return OVER_QUOTA
    options.prefix_bytes += before_bytes
    if target_id is not None and target_id in connections and connections[target_id].pin():
        options.redirect, target_id = LocalRedirect(target_id, connections), None
    if target_id is not None or not tracked_keys.subscribe(None):
        return partial(_begin_later, connection, options, target_id)
    tracked_keys.begin(connection.client_id, connection, options)
    return OK


def _begin_later(
    connection: ClientConnection, options: ClientTracking, target_id: int | None, finish: Finish
) -> None:
    """Begin tracking once invalidations arrive here, and another shard has found the target."""
    front_end = connection.front_end

    def found(redirect: Redirect | None) -> None:
        if redirect is None and target_id is not None:
            finish(_NO_TARGET)
            return
        if connection.client_id in front_end.clients.connections:
            options.redirect = redirect
            front_end.tracked_keys.begin(connection.client_id, connection, options)
        finish(OK)

    def subscribed() -> None:
        if target_id is None:
            found(options.redirect)
        else:
            front_end.clients.watch.find_redirect(target_id, found)

    def subscribe() -> None:
        if front_end.tracked_keys.subscribe(subscribed):
            subscribed()

    # The connection must not be released before this command's handler has returned.
    connection.call_later(0.0, subscribe)


def _request(present: ClientTracking | None, command: list[bytes]) -> Incremental[_Request | str]:
    """Return what CLIENT TRACKING asks for, or an error."""
    switch = command[2].lower()
    if switch not in (b"on", b"off"):
        return SYNTAX_ERROR
    parsed = yield from _options(command)
    if isinstance(parsed, str):
        return parsed
    if switch == b"off":
        return None, None
    wanted = parsed[0]
    if present is not None:
        if present.is_broadcast != wanted.is_broadcast:
            return f"-ERR You can't switch BCAST mode on/off {_OTHER_MODE}"
        if present.mode and wanted.mode and present.mode != wanted.mode:
            return f"-ERR You can't switch OPTIN/OPTOUT mode {_OTHER_MODE}"
    error = yield from _add_prefixes(wanted, [] if present is None else present.prefixes)
    return error or parsed


def _options(command: list[bytes]) -> Incremental[tuple[ClientTracking, int | None] | str]:
    """Return the options of CLIENT TRACKING and the id after REDIRECT, or an error."""
    target_id: int | None = None
    prefixes: list[bytes] = []
    flags = set()
    words = islice(command, 3, None)
    for number, word in enumerate(words, 1):
        if not number % STEPS_PER_SLICE:
            yield STEPS_PER_SLICE
        option = word.upper()
        if option in (b"BCAST", b"OPTIN", b"OPTOUT", b"NOLOOP"):
            flags.add(option)
            continue
        value = next(words, None)
        if value is None or option not in (b"PREFIX", b"REDIRECT"):
            return SYNTAX_ERROR
        if option == b"PREFIX":
            prefixes.append(value)
            continue
        if target_id is not None:
            return "-ERR A client can only redirect to a single other client"
        target_id = parse_integer(value)
        if target_id is None:
            return NOT_AN_INTEGER
    if prefixes and b"BCAST" not in flags:
        return "-ERR PREFIX option requires BCAST mode to be enabled"
    if b"OPTIN" in flags and b"OPTOUT" in flags:
        return "-ERR You can't specify both OPTIN mode and OPTOUT mode"
    mode = OPT_IN if b"OPTIN" in flags else OPT_OUT if b"OPTOUT" in flags else ""
    if mode and b"BCAST" in flags:
        return "-ERR OPTIN and OPTOUT are not compatible with BCAST"
    tracking = ClientTracking(mode, is_broadcast=b"BCAST" in flags, is_noloop=b"NOLOOP" in flags)
    tracking.prefixes = prefixes
    return tracking, target_id


def _add_prefixes(wanted: ClientTracking, present: list[bytes]) -> Incremental[str | None]:
    """Sort the new prefixes among the present ones, or return which two overlap."""
    count = len(wanted.prefixes)
    runs: list[Iterable[tuple[bytes, int]]] = [zip(present, numbers(count), strict=False)]
    for first in range(0, count, _INLINE_WORDS_MAX):
        page = wanted.prefixes[first : first + _INLINE_WORDS_MAX]
        order = sorted(range(len(page)), key=page.__getitem__)
        runs.append(zip([page[at] for at in order], [first + at for at in order], strict=True))
        wanted.prefix_bytes += _PREFIX_BYTES * len(page) + sum(map(len, page))
        yield len(page)
    merged: list[bytes] = []
    last = 0
    for prefix, at in merge(*runs):
        if merged and prefix.startswith(merged[-1]):
            (_, one), (other_at, other) = sorted([(last, merged[-1]), (at, prefix)])
            kind = "another provided" if other_at < count else "an existing"
            return (
                f"-ERR Prefix '{quoted(one)}' overlaps with {kind} prefix "
                f"'{quoted(other)}'. Prefixes for a single client must not overlap."
            )
        merged.append(prefix)
        last = at
        if not len(merged) % STEPS_PER_SLICE:
            yield STEPS_PER_SLICE
    wanted.prefixes = merged
    return None


@local(b"CLIENT|CACHING", 3, NO_SCRIPT, "6.0.0",
       "Sets whether the next command's keys are tracked.")  # fmt: skip
def _caching(connection: ClientConnection, command: list[bytes]) -> Result:
    tracking = connection.tracking
    if tracking is None or not tracking.mode:
        return (
            "-ERR CLIENT CACHING can be called only when the client is in tracking mode with "
            "OPTIN or OPTOUT mode enabled"
        )
    choice = command[2].lower()
    if choice not in (b"yes", b"no"):
        return SYNTAX_ERROR
    if choice == b"yes" and tracking.mode != OPT_IN:
        return "-ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."
    if choice == b"no" and tracking.mode != OPT_OUT:
        return "-ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
    tracking.has_chosen = True
    return OK


@local(b"CLIENT|GETREDIR", 2, NO_SCRIPT, "6.0.0", "Returns the target of invalidations.")
def _getredir(connection: ClientConnection, _command: list[bytes]) -> Result:
    return -1 if connection.tracking is None else connection.tracking.redirect_id


@local(b"CLIENT|TRACKINGINFO", 2, NO_SCRIPT, "6.2.0", "Returns the client-side caching settings.")
def _trackinginfo(connection: ClientConnection, command: list[bytes]) -> Result:
    tracking = connection.tracking
    flags: list[Result] = []
    if tracking is None:
        flags.append(b"off")
    else:
        flags.append(b"on")
        if tracking.is_broadcast:
            flags.append(b"bcast")
        if tracking.mode:
            flags.append(tracking.mode.encode())
        if tracking.writer:
            flags.append(b"noloop")
        if tracking.redirect is not None and tracking.redirect.is_broken:
            flags.append(b"broken_redirect")
    return {
        b"flags": SetReply(flags),
        b"redirect": _getredir(connection, command),
        b"prefixes": [] if tracking is None else [*tracking.prefixes],
    }


HELP: Final = (
    "CACHING (YES|NO)",
    "    Enable/disable tracking of the keys for next command in OPTIN/OPTOUT modes.",
    "GETREDIR",
    "    Return the client ID we are redirecting to when tracking is enabled.",
    "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]] [OPTIN] [OPTOUT] [NOLOOP]",
    "    Control server assisted client side caching.",
    "TRACKINGINFO",
    "    Report tracking status for the current connection.",
)
