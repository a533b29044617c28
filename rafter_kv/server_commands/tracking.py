"""CLIENT TRACKING and related commands: client-side caching with invalidation messages."""

from __future__ import annotations

from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from rafter_kv.data_commands.arguments import parse_integer
from rafter_kv.front_end.caching.client_tracking import OPT_IN, OPT_OUT, ClientTracking
from rafter_kv.front_end.caching.redirect import LocalRedirect, Redirect
from rafter_kv.front_end.cluster_settings import reply_later
from rafter_kv.resp.marked_values import SetReply
from rafter_kv.results import NOT_AN_INTEGER, OK, SYNTAX_ERROR
from rafter_kv.server_commands.local_command import NO_SCRIPT, quoted, server_commands

if TYPE_CHECKING:
    from rafter_kv.front_end.acl.user_list import Finish
    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.results import Result

_OTHER_MODE: Final = (
    "before disabling tracking for this client, and then re-enabling it with a different mode."
)
_NO_TARGET: Final = "-ERR The client ID you want redirect to does not exist"
PREFIXES_MAX: Final = 32_768
_TOO_MANY: Final = f"-ERR A client can track at most {PREFIXES_MAX} prefixes; use shorter ones"

local: Final = server_commands(group="connection")


@local(b"CLIENT|TRACKING", -3, NO_SCRIPT, "6.0.0", "Turns client-side caching on or off.",
       differs="The target of `REDIRECT` must be connected to the same node.",
       arguments_max=2 * PREFIXES_MAX + 8)  # fmt: skip
def _tracking(connection: ClientConnection, command: list[bytes]) -> Result:
    switch = command[2].lower()
    if switch not in (b"on", b"off"):
        return SYNTAX_ERROR
    parsed = _options(command)
    if isinstance(parsed, str):
        return parsed
    options, target_id = parsed
    tracked_keys = connection.front_end.tracked_keys
    if switch == b"off":
        tracked_keys.end(connection.client_id, connection)
        return OK
    error = _refuse(connection.tracking, options)
    if error is not None:
        return error
    present = [] if connection.tracking is None else connection.tracking.prefixes
    options.prefixes = sorted(present + options.prefixes)
    connections = connection.front_end.clients.connections
    if target_id is not None and target_id in connections and connections[target_id].pin():
        options.redirect, target_id = LocalRedirect(target_id, connections), None
    if target_id is not None or not tracked_keys.subscribe(None):
        return reply_later(connection, partial(_begin_later, connection, options, target_id))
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


def _options(command: list[bytes]) -> tuple[ClientTracking, int | None] | str:
    """Return the options of CLIENT TRACKING and the id after REDIRECT, or an error."""
    target_id: int | None = None
    prefixes: list[bytes] = []
    flags = set()
    words = iter(command[3:])
    for word in words:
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


def _refuse(present: ClientTracking | None, wanted: ClientTracking) -> str | None:
    """Return why a tracking client cannot switch to other options, if so."""
    if present is not None:
        if present.is_broadcast != wanted.is_broadcast:
            return f"-ERR You can't switch BCAST mode on/off {_OTHER_MODE}"
        if present.mode and wanted.mode and present.mode != wanted.mode:
            return f"-ERR You can't switch OPTIN/OPTOUT mode {_OTHER_MODE}"
    prefixes = wanted.prefixes + ([] if present is None else present.prefixes)
    if len(prefixes) > PREFIXES_MAX:
        return _TOO_MANY
    for shorter, longer in pairwise(sorted(range(len(prefixes)), key=prefixes.__getitem__)):
        if prefixes[longer].startswith(prefixes[shorter]):
            first, second = sorted((shorter, longer))
            kind = "another provided" if second < len(wanted.prefixes) else "an existing"
            return (
                f"-ERR Prefix '{quoted(prefixes[first])}' overlaps with {kind} prefix "
                f"'{quoted(prefixes[second])}'. Prefixes for a single client must not overlap."
            )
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
