"""Commands on keys of any type: DEL, EXISTS, KEYS, SCAN, FLUSHALL."""

from typing import Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.algorithms.patterns import parse_pattern
from rafter_kv.data.command_spec import Access, Routing, Trait
from rafter_kv.data.commands import overlaid_keys
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.combining import all_ok, concatenated, summed, weighted_choice
from rafter_kv.data.commands.declare import (
    ALL_SUCCEEDED,
    BY_SHARD,
    DANGEROUS_TO_KEYS,
    EACH,
    EVERY_SHARD,
    NONE,
    OF_KEYS,
    PER_KEY,
    READ,
    READ_FAST,
    SUMMED,
    VARIES,
    VARIES_IN_ORDER,
    WRITE,
    WRITE_FAST,
    data_commands,
)
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.commands.scan_options import scan_options
from rafter_kv.data.state.key_walk import keys_in, pick_key, scan_keys
from rafter_kv.data.state.keyspace import KeySpace, type_name
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import (
    INVALID_CURSOR,
    OK,
    SYNTAX_ERROR,
    TYPE_NONE,
    Arguments,
    Result,
)
from rafter_kv.slots import POSITION_BITS

_PER_KEY_HELD: Final = "O(N) where N is the number of keys in the key space."

command: Final = data_commands(group="generic")


@command(b"DEL", -2, WRITE, "1.0.0", "Deletes one or more keys.", PER_KEY, positions=EACH,
         routing=Routing.SPLIT_SUM, tips=(*BY_SHARD, *SUMMED), access=Access.WRITE,
         traits=Trait.DELETES | Trait.NO_OP_IF_ZERO | Trait.SHORT_WRITE)  # fmt: skip
@command(b"UNLINK", -2, WRITE_FAST, "4.0.0", "Deletes one or more keys.", PER_KEY, positions=EACH,
         routing=Routing.SPLIT_SUM, tips=(*BY_SHARD, *SUMMED), access=Access.WRITE,
         traits=Trait.DELETES | Trait.NO_OP_IF_ZERO)  # fmt: skip
def delete(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """DEL key [key ...], and UNLINK."""
    removed = 0
    for key in arguments[1:]:
        removed += keyspace.take(key, now_ms, is_whole=True) is not None and keyspace.remove(key)
    return removed


@command(b"EXISTS", -2, READ_FAST, "1.0.0", "Counts how many of the given keys exist.", PER_KEY,
         positions=EACH, routing=Routing.SPLIT_SUM, tips=(*BY_SHARD, *SUMMED),
         access=Access.METADATA, traits=Trait.PLAIN_READ | Trait.NO_TOUCH)  # fmt: skip
@command(b"TOUCH", -2, READ_FAST, "3.2.1",
         "Updates the access time of keys and counts those that exist.", PER_KEY, positions=EACH,
         routing=Routing.SPLIT_SUM, tips=(*BY_SHARD, *SUMMED), access=Access.METADATA)  # fmt: skip
def exists(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """EXISTS key [key ...], and TOUCH. A key named twice counts twice."""
    if arguments[0] == b"TOUCH":
        return sum(keyspace.read(key, now_ms) is not None for key in arguments[1:])
    return sum(keyspace.peek(key, now_ms) is not None for key in arguments[1:])


@command(b"TYPE", 2, READ_FAST, "1.0.0", "Returns the type of the value of a key.",
         access=Access.METADATA, traits=Trait.PLAIN_READ | Trait.NO_TOUCH)  # fmt: skip
def type_(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """TYPE key."""
    value = keyspace.peek(arguments[1], now_ms)
    return TYPE_NONE if value is None else f"+{type_name(value)}"


@command(b"KEYS", 2, READ, "1.0.0", "Returns all keys that match a pattern.", _PER_KEY_HELD,
         positions=NONE, routing=Routing.WALK, combine=concatenated, in_overlay=overlaid_keys.keys,
         tips=(*EVERY_SHARD, *VARIES_IN_ORDER), categories=DANGEROUS_TO_KEYS, first_glob=1,
         differs="Iterates like `SCAN`, with the same guarantees.")  # fmt: skip
@incremental
def keys(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """KEYS pattern: all matching keys of the group."""
    pattern = yield from parse_pattern(arguments[1])
    found: list[Result] = []
    number = keyspace.table.locate(0, 0)[0]
    while number < BUCKET_COUNT:
        listed: list[bytes] = []
        cost = 0
        while number < BUCKET_COUNT and cost < STEPS_PER_SLICE:
            listed += keys_in(keyspace, number, now_ms)
            cost += keyspace.table.count_in(number)
            number = keyspace.table.locate(number + 1, 0)[0]
        matching = yield from pattern.select(listed)
        found += matching
        yield cost
    return found


@command(b"SCAN", -2, READ, "2.8.0", "Iterates over the keys.", "O(1) for every call.",
         positions=NONE, routing=Routing.CURSOR, tips=(*VARIES, "request_policy:special"),
         in_overlay=overlaid_keys.scan, first_glob=3,
         differs="Rejects cursors that it cannot have returned. Returns at most 10,000 keys per "
                 "call.")  # fmt: skip
@incremental
def scan(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """SCAN position [MATCH pattern] [COUNT count] [TYPE type], within this group.

    The result is [next position as text, keys]; position 0 is the start, and as next position
    the end of the group. `dispatch.scanning` makes one cursor of group and position.
    """
    position = parse_integer(arguments[1])
    if position is None or not 0 <= position < 1 << POSITION_BITS:
        return INVALID_CURSOR
    options = scan_options(arguments)
    if isinstance(options, str):
        return options
    page = yield from scan_keys(keyspace, position, options.keys_count, now_ms)
    matching = page.keys
    if options.pattern != b"*":
        pattern = yield from parse_pattern(options.pattern)
        matching = yield from pattern.select(matching)
    if not options.type_name:
        return [b"%d" % page.position, [*matching]]
    found: list[Result] = []
    for part in pages_of(matching):
        found += [key for key in part if keyspace.is_of(key, options.type_name)]
        yield len(part) // 2
    return [b"%d" % page.position, found]


@command(b"DBSIZE", 1, READ_FAST, "1.0.0", "Returns the number of keys.", positions=NONE,
         routing=Routing.OWN_GROUPS, combine=summed, in_overlay=overlaid_keys.dbsize,
         tips=(*EVERY_SHARD, *SUMMED), categories=OF_KEYS, group="server")  # fmt: skip
def dbsize(keyspace: KeySpace, _arguments: Arguments, _now_ms: int) -> Result:
    """DBSIZE. Keys past their deadline count until they are removed, as in Redis."""
    return keyspace.key_count - keyspace.hidden_count


@command(b"RANDOMKEY", 1, READ, "1.0.0", "Returns a random key.", positions=NONE,
         routing=Routing.OWN_GROUPS, combine=weighted_choice, in_overlay=overlaid_keys.randomkey,
         tips=(*EVERY_SHARD, *VARIES))  # fmt: skip
def randomkey(keyspace: KeySpace, _arguments: Arguments, now_ms: int) -> Result:
    """RANDOMKEY, within this group: [number of keys, key], or an empty list."""
    key = pick_key(keyspace, now_ms)
    return [] if key is None else [keyspace.key_count - keyspace.hidden_count, key]


@command(b"FLUSHALL", -1, WRITE, "1.0.0", "Deletes all keys.", _PER_KEY_HELD, positions=NONE,
         routing=Routing.OWN_GROUPS, combine=all_ok, in_overlay=overlaid_keys.flushall,
         tips=(*EVERY_SHARD, *ALL_SUCCEEDED), categories=DANGEROUS_TO_KEYS, group="server",
         traits=Trait.FLUSHES)  # fmt: skip
@command(b"FLUSHDB", -1, WRITE, "1.0.0", "Deletes all keys of the database.", _PER_KEY_HELD,
         positions=NONE, routing=Routing.OWN_GROUPS, combine=all_ok,
         in_overlay=overlaid_keys.flushdb, tips=(*EVERY_SHARD, *ALL_SUCCEEDED),
         categories=DANGEROUS_TO_KEYS, group="server", traits=Trait.FLUSHES)  # fmt: skip
def flush(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """FLUSHALL [ASYNC | SYNC], and FLUSHDB for one database."""
    if not is_valid_flush(arguments):
        return SYNTAX_ERROR
    if arguments[0] == b"FLUSHALL":
        keyspace.databases.clear()
        keyspace.databases.feeds.record_database(None, b"flush")
    else:
        keyspace.clear()
        keyspace.databases.feeds.record_database(keyspace.number, b"flush")
    return OK


def is_valid_flush(arguments: Arguments) -> bool:
    """Return whether FLUSHALL or FLUSHDB accepts these arguments."""
    if len(arguments) == 2:
        return arguments[1].upper() in (b"ASYNC", b"SYNC")
    return len(arguments) == 1
