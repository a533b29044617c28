"""RAFTER.FEED: change feeds, which append the changes of keys to a stream."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from rafter_core.features import FEEDS_LEVEL
from rafter_kv.data.algorithms.patterns import literal_prefix
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.feeds import CREATE, DROP, LIST, RENEW, RESET
from rafter_kv.data.state.event_classes import CLASS_LETTERS, canonical_classes
from rafter_kv.data.state.feed_definition import MAXLEN_DEFAULT, FeedDefinition, unpack_definition
from rafter_kv.results import SYNTAX_ERROR, WRONG_TYPE, CommandError, Result, is_error
from rafter_kv.server.commands.local_command import server_commands
from rafter_kv.server.commands.long_handlers import reply_later
from rafter_kv.server.front_end.acl.user import READ, User
from rafter_kv.server.front_end.in_flight.reply_slot import (
    PENDING,
    Answers,
    CommandSource,
    RepeatedGather,
    ReplySlot,
)
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.front_end.in_flight.transaction_lanes import StepResults
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.server.front_end.acl.cluster_settings import Finish
    from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd, Groups

PATTERN_BYTES_MAX: Final = 1024
_NUMBER_MAX: Final = 1 << 60
_FLAGS: Final = ("admin", "noscript", "no_multi")
_STREAM: Final = (2, 2, 1)
_SWITCHES: Final = (b"VALUES", b"NOEVICT", RESET)
_OPTIONS: Final = (*_SWITCHES, b"MATCH", b"EVENTS", b"MAXLEN", b"MAXBYTES", b"TTL", b"SEQUENCE")
_HELP: Final = (
    "CREATE <stream> [MATCH <pattern>] [EVENTS <classes>] [VALUES] [MAXLEN <n>] [TTL <seconds>]",
    "       [MAXBYTES <n>] [NOEVICT] [SEQUENCE <first>] [RESET]",
    "    Append each change of matching keys in this database to a stream.",
    "DROP <stream>",
    "    End a feed. Its stream stays, unless the feed has a TTL.",
    "LIST",
    "    Return the feeds of this database.",
    "RENEW <stream>",
    "    Restart the TTL of a feed.",
)

local: Final = server_commands(
    group="server", level=FEEDS_LEVEL, differs="See [change feeds](feeds.md)."
)
local.container(
    b"RAFTER.FEED", "7.4.0", "change feed", _HELP, Trait.NEEDS_CLUSTER | Trait.USES_DATA
)


def _in_all_groups(
    front_end: FrontEnd, database: int, command: list[bytes], finish: Finish
) -> None:
    """Execute CREATE or DROP as one transaction."""
    source = CommandSource(False)
    result = Answers(source, 1, lambda results: finish(results[0]))
    front_end.coordinator.submit(Transaction(source, [Step(database, command, result, 0)]))


@local(b"RAFTER.FEED|CREATE", -3, _FLAGS, "7.4.0", "Appends the changes of keys to a stream.",
       positions=_STREAM, access=Access.WRITE)  # fmt: skip
def _create(connection: ClientConnection, command: list[bytes]) -> Result:
    try:
        definition, first, is_reset = _parse(connection.database, command)
    except CommandError as error:
        return error.line
    user, front_end = connection.user, connection.front_end
    if not any(_may_read(each, definition.pattern) for each in (user, *user.selectors)):
        return "-NOPERM A feed needs read access to all keys that its MATCH pattern can match"

    def create(finish: Finish, found: Result) -> None:
        if found not in ("+none", "+stream"):
            finish(found if is_error(found) else WRONG_TYPE)
            return
        numbers = b"%d" % front_end.lanes.new_number(), b"%d" % (first - 1)
        _in_all_groups(
            front_end, 0, [CREATE, definition.pack(), *numbers, *[RESET] * is_reset], finish
        )

    return reply_later(
        connection, lambda finish: _ask(connection, [b"TYPE", command[2]], partial(create, finish))
    )


@local(b"RAFTER.FEED|DROP", 3, _FLAGS, "7.4.0", "Ends a change feed.", positions=_STREAM,
       access=Access.WRITE)  # fmt: skip
def _drop(connection: ClientConnection, command: list[bytes]) -> Result:
    def drop(finish: Finish) -> None:
        _in_all_groups(
            connection.front_end,
            connection.database,
            [DROP, command[2]],
            lambda count: finish(min(count, 1) if isinstance(count, int) else count),
        )

    # The connection must not be released before this handler has returned.
    return reply_later(connection, lambda finish: connection.call_later(0, partial(drop, finish)))


@local(b"RAFTER.FEED|RENEW", 3, _FLAGS, "7.4.0", "Restarts the TTL of a change feed.",
       positions=_STREAM, access=Access.WRITE)  # fmt: skip
def _renew(connection: ClientConnection, command: list[bytes]) -> Result:
    return reply_later(connection, partial(_ask, connection, [RENEW, command[2]]))


@local(b"RAFTER.FEED|LIST", 2, _FLAGS, "7.4.0", "Returns the change feeds of the database.")
def _list(connection: ClientConnection, _command: list[bytes]) -> Result:
    slot, position = connection.own_slot(), connection.current_position
    _ask_for_lists(connection.front_end, connection.database, slot, position)
    return PENDING


def _ask_for_lists(front_end: Groups, database: int, slot: ReplySlot, position: int) -> None:
    combine = partial(_describe, database)
    gather = RepeatedGather(slot, position, len(front_end.groups), combine, False)
    gather.ask = partial(_ask_for_lists, front_end, database, slot, position)
    for at, group in enumerate(front_end.groups):
        front_end.submit(group, [LIST], False, gather, at)


def _ask(connection: ClientConnection, command: list[bytes], finish: Finish) -> None:
    group = connection.groups.group_by_slot[slot_of(command[1])]
    result = StepResults(connection, group, 1, lambda _, results: finish(results[0]))
    connection.groups.submit(group, command, command[0] == RENEW, result, 0)


def _describe(database: int, of_groups: list[Any]) -> Result:
    found: dict[bytes, Any] = {}
    for packed, sequence, pending in (row for rows in of_groups for row in rows):
        feed = unpack_definition(packed)
        if feed.database == database:
            earlier = found.get(feed.stream, {})
            found[feed.stream] = {
                b"stream": feed.stream,
                b"match": feed.pattern,
                b"events": feed.classes.encode(),
                b"values": int(feed.has_values),
                b"maxlen": feed.maxlen,
                b"ttl": feed.ttl_seconds,
                b"sequence": max(sequence, earlier.get(b"sequence", 0)),
                b"pending": pending + earlier.get(b"pending", 0),
                b"maxbytes": feed.maxbytes,
                b"noevict": int(feed.is_noevict),
            }
    return [found[stream] for stream in sorted(found)]


def _parse(database: int, command: list[bytes]) -> tuple[FeedDefinition, int, bool]:
    """Return the definition and the first sequence. Raises CommandError."""
    options: dict[bytes, bytes] = {}
    words = iter(command[3:])
    for word in words:
        name = word.upper()
        value = b"" if name in _SWITCHES else next(words, None)
        if value is None or name in options or name not in _OPTIONS:
            raise CommandError(SYNTAX_ERROR)
        options[name] = value

    def number(name: bytes, default: int) -> int:
        if name not in options:
            return default
        value = parse_integer(options[name])
        if value is None or not 0 < value <= _NUMBER_MAX:
            raise CommandError(f"-ERR {name.decode()} must be a positive integer")
        return value

    pattern, letters = options.get(b"MATCH", b"*"), options.get(b"EVENTS", b"A").decode("latin-1")
    if len(pattern) > PATTERN_BYTES_MAX:
        raise CommandError(f"-ERR the MATCH pattern is longer than {PATTERN_BYTES_MAX} bytes")
    classes = canonical_classes(letters).rstrip("KE")
    if not classes or letters.strip(f"{CLASS_LETTERS}KE"):
        raise CommandError(f"-ERR Invalid event class character. Use '{CLASS_LETTERS}'.")
    limits = number(b"MAXLEN", MAXLEN_DEFAULT), number(b"TTL", 0), number(b"MAXBYTES", 0)
    has_values, is_noevict = b"VALUES" in options, b"NOEVICT" in options
    feed = FeedDefinition(database, command[2], pattern, classes, has_values, *limits, is_noevict)
    return feed, number(b"SEQUENCE", 1), RESET in options


def _may_read(user: User, pattern: bytes) -> bool:
    """Return whether one of a user's read patterns certainly covers all keys that match."""
    readable = [*user.patterns, *(each for each, access in user.limited_patterns if access == READ)]
    return any(
        each == pattern or (each == literal_prefix(each) + b"*" and pattern.startswith(each[:-1]))
        for each in readable
    )
