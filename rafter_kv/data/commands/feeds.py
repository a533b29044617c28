"""What groups execute for change feeds. Clients send RAFTER.FEED instead."""

from __future__ import annotations

from typing import Final

import msgspec

from rafter_core.features import FEED_BYTES_LEVEL, FEEDS_LEVEL
from rafter_kv.data.command_spec import Routing, Trait
from rafter_kv.data.commands.combining import all_ok, concatenated, summed
from rafter_kv.data.commands.declare import NONE, data_commands
from rafter_kv.data.commands.overlaid_keys import from_below
from rafter_kv.data.commands.stream_ids import parse_id
from rafter_kv.data.commands.streams import xtrim
from rafter_kv.data.state.databases import entry_level
from rafter_kv.data.state.feed_definition import unpack_definition
from rafter_kv.data.state.feed_set import FEEDS_MAX, Change, Feed
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.consumer_group import ConsumerGroup
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import OK, Arguments, Result
from rafter_kv.slot_table import unpack_table

CREATE: Final = b"RAFTER.FEEDCREATE"
DROP: Final = b"RAFTER.FEEDDROP"
LIST: Final = b"RAFTER.FEEDLIST"
RENEW: Final = b"RAFTER.FEEDRENEW"
DELIVER: Final = b"RAFTER.FEEDDELIVER"
CONFIRM: Final = b"RAFTER.FEEDCONFIRM"
TRIM: Final = b"RAFTER.FEEDTRIM"
RESET: Final = b"RESET"
"""An option of CREATE, from feature level 4 on."""

_FLAGS: Final = ("admin", "noscript")
_TRAITS: Final = Trait.INTERNAL | Trait.NO_DATA
_ESCAPING: Final = _TRAITS | Trait.ESCAPES_OVERLAY
_decode_changes: Final = msgspec.msgpack.Decoder(list[Change]).decode

command: Final = data_commands(
    group="stream", level=FEEDS_LEVEL, traits=_TRAITS, since="7.4.0", is_write=True
)


@command(CREATE, -4, (*_FLAGS, "denyoom"), summary="Starts a change feed in one group.",
         positions=NONE, routing=Routing.OWN_GROUPS, combine=all_ok,
         traits=_ESCAPING | Trait.GETS_TABLE)  # fmt: skip
def create(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """CREATE definition token last-sequence [RESET] group table.

    Repeating it changes nothing, except that it may add NOEVICT.
    """
    feeds, definition = keyspace.databases.feeds, unpack_definition(arguments[1])
    feed = feeds.find(definition.database, definition.stream)
    if feed is None:
        if len(feeds.feeds) >= FEEDS_MAX:
            return f"-ERR there are already {FEEDS_MAX} feeds; drop one first"
        feed = Feed(definition, int(arguments[2]))
        feed.sequence = int(arguments[3])
        feeds.advance_clock(now_ms)
        feeds.add(feed, int(arguments[-2]), unpack_table(arguments[-1]))
        if arguments[4] == RESET and feed.is_home:
            feeds.record(feed, b"reset", b"", b"", b"")
    elif definition == msgspec.structs.replace(feed.definition, is_noevict=True):
        feed.definition = definition
    elif feed.definition != definition:
        return "-ERR this stream already has a feed with other options; drop that first"
    feed.renewed_ms = now_ms
    return OK


@command(DROP, -2, _FLAGS, summary="Ends a change feed in one group.", positions=NONE,
         routing=Routing.OWN_GROUPS, combine=summed, traits=_ESCAPING)  # fmt: skip
def drop(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """DROP stream [token]: 1 if the feed existed. A feed with a TTL takes its stream along."""
    feed = _find(keyspace, arguments)
    if feed is None:
        return 0
    if feed.definition.ttl_seconds and feed.is_home and keyspace.is_of(feed.stream, "stream"):
        keyspace.remove(feed.stream)
    keyspace.databases.feeds.remove(feed)
    return 1


@command(LIST, 1, (*_FLAGS, "readonly"), summary="Returns the change feeds of one group.",
         positions=NONE, routing=Routing.OWN_GROUPS, combine=concatenated, in_overlay=from_below,
         is_write=False)  # fmt: skip
def list_feeds(keyspace: KeySpace, _arguments: Arguments, _now_ms: int) -> Result:
    """Return the definition, the last sequence or 0, and the outbox length of each feed."""
    return [
        [feed.definition.pack(), feed.sequence if feed.is_home else 0, len(feed.outbox)]
        for feed in keyspace.databases.feeds.feeds
    ]


@command(RENEW, 2, _FLAGS, summary="Restarts the TTL of a change feed.")
def renew(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """RENEW stream: 1 if the feed exists."""
    feed = _find(keyspace, arguments)
    if feed is not None:
        feed.renewed_ms = now_ms
    return int(feed is not None)


@command(DELIVER, 4, _FLAGS, summary="Accepts changes from the outbox of another group.")
def deliver(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """DELIVER stream token changes: 1 if they are accepted."""
    feed = _find(keyspace, arguments)
    if feed is None or not feed.is_home or feed.is_full:
        return 0
    for change in _decode_changes(arguments[3]):
        feed.push(change)
    keyspace.databases.feeds.is_due = True
    return 1


@command(CONFIRM, -3, _FLAGS, summary="Removes delivered changes from an outbox.")
def confirm(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """CONFIRM stream token [group number]…: the stream's group has accepted up to these."""
    feed = _find(keyspace, arguments)
    numbers = dict(zip(map(int, arguments[3::2]), map(int, arguments[4::2]), strict=False))
    if feed is not None and not feed.is_home:
        while feed.outbox and feed.outbox[0][1] <= numbers.get(feed.outbox[0][0], 0):
            feed.pop()
    return 1


@command(TRIM, 4, _FLAGS, summary="Trims the stream of a change feed.", level=FEED_BYTES_LEVEL,
         traits=_ESCAPING)  # fmt: skip
def trim(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """TRIM stream token id: XTRIM with MINID, if the key is still the stream of that feed.

    With NOEVICT and no MAXBYTES it removes nothing that is unread, whatever the sender has seen.
    """
    feed = _find(keyspace, arguments)
    if feed is None or not feed.is_home:
        return 0
    if feed.definition.is_noevict and not feed.definition.maxbytes:
        if not feed.definition.keeps_unread(entry_level(keyspace)):
            return 0  # the sender has yet to learn of NOEVICT
        stream = keyspace.look_at(feed.stream, now_ms)
        if not isinstance(stream, Stream) or parse_id(arguments[3]) > first_unread(stream):
            return 0
    plain = [b"XTRIM", feed.stream, b"MINID", arguments[3]]
    keyspace.note_command(plain, now_ms)  # for the target of a migration, which may lack the feed
    return xtrim(keyspace, plain, now_ms)


def first_unread(stream: Stream) -> int:
    """Return the ID below which all consumer groups have acknowledged all; 0 without a group."""
    ends: list[int] = []
    group: ConsumerGroup
    for group in stream.groups.values():
        ends.append(group.last_id + 1)
        if len(group.pending):
            ends.append(group.pending.first_id)
    return min(ends, default=0)


def _find(keyspace: KeySpace, arguments: Arguments) -> Feed | None:
    feed = keyspace.databases.feeds.find(keyspace.number, arguments[1])
    is_other = feed is not None and len(arguments) > 2 and feed.token != int(arguments[2])
    return None if is_other else feed
