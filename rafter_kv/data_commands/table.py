"""The commands on keys: what the state machine runs, declared as Redis 7.2 declares them."""

from typing import Final

from rafter_kv.command_spec import CommandSpec, Operation, Routing
from rafter_kv.data_commands import (
    bitfields,
    bitmaps,
    conditional,
    counters,
    dumping,
    event_scope,
    evicting,
    expiry,
    field_expiry,
    geo,
    hashes,
    hyperloglog,
    images,
    inspection,
    keys,
    lists,
    relocation,
    scripts,
    sets,
    sorted_set_algebra,
    sorted_set_encoding,
    sorted_set_ranges,
    sorted_sets,
    sorting,
    stream_groups,
    stream_info,
    stream_reading,
    streams,
    strings,
    subsequences,
    waiting,
)
from rafter_kv.data_commands.long_strings import USING_WHOLE_STRINGS, joining_first
from rafter_kv.data_commands.rows import (
    ALL_SUCCEEDED,
    BY_SHARD,
    DANGEROUS_TO_KEYS,
    EACH,
    EVERY_SHARD,
    GROW,
    GROW_FAST,
    NONE,
    OF_KEYS,
    PAIRS,
    PER_BYTE,
    PER_KEY,
    READ,
    READ_FAST,
    SUMMED,
    VARIES,
    VARIES_IN_ORDER,
    WRITE,
    WRITE_FAST,
    Row,
)
from rafter_kv.data_commands.shared_members import MEMBER_POSITIONS, copying_first

_PER_KEY_HELD: Final = "O(N) where N is the number of keys in the key space."

_STRING_ROWS: Final = (
    Row("APPEND", 3, GROW_FAST, strings.append, "2.0.0",
        "Appends to the value of a key, creating it if needed.", PER_BYTE),
    Row("DECR", 2, GROW_FAST, counters.decr, "1.0.0",
        "Decrements the integer value of a key by one."),
    Row("DECRBY", 3, GROW_FAST, counters.decrby, "1.0.0",
        "Decrements the integer value of a key by a number."),
    Row("GET", 2, READ_FAST, strings.get, "1.0.0", "Returns the value of a key."),
    Row("GETDEL", 2, WRITE_FAST, strings.getdel, "6.2.0",
        "Returns the value of a key and deletes the key."),
    Row("GETEX", -2, WRITE_FAST, strings.getex, "6.2.0",
        "Returns the value of a key and sets or removes its expiration."),
    Row("GETRANGE", 4, READ, strings.getrange, "2.4.0",
        "Returns a part of the value of a key.", PER_BYTE),
    Row("GETSET", 3, GROW_FAST, strings.getset, "1.0.0",
        "Sets the value of a key and returns the previous one."),
    Row("INCR", 2, GROW_FAST, counters.incr, "1.0.0",
        "Increments the integer value of a key by one."),
    Row("INCRBY", 3, GROW_FAST, counters.incrby, "1.0.0",
        "Increments the integer value of a key by a number."),
    Row("INCRBYFLOAT", 3, GROW_FAST, counters.incrbyfloat, "2.6.0",
        "Increments the floating point value of a key by a number."),
    Row("MGET", -2, READ_FAST, strings.mget, "1.0.0",
        "Returns the values of one or more keys.", PER_KEY, EACH, Routing.SPLIT_ARRAY,
        tips=BY_SHARD),
    Row("MSET", -3, GROW, strings.mset, "1.0.1",
        "Sets the values of one or more keys, all at once.", PER_KEY, PAIRS, Routing.SAME_GROUP,
        tips=(*BY_SHARD, *ALL_SUCCEEDED)),
    Row("MSETNX", -3, GROW, strings.mset, "1.0.1",
        "Sets the values of keys, all or none: none if one exists.",
        PER_KEY, PAIRS, Routing.SAME_GROUP,
        tips=(*BY_SHARD, "response_policy:agg_min")),
    Row("PSETEX", 4, GROW, strings.setex, "2.6.0",
        "Sets the value of a key and its expiration in milliseconds."),
    Row("SET", -3, GROW, strings.set_, "1.0.0",
        "Sets the value of a key, with a condition or an expiration if wanted.",
        differs="Has the conditions on values of later versions: IFEQ, IFNE, IFDEQ, IFDNE."),
    Row("SETEX", 4, GROW, strings.setex, "2.0.0",
        "Sets the value of a key and its expiration in seconds."),
    Row("SETNX", 3, GROW_FAST, strings.setnx, "1.0.0",
        "Sets the value of a key only if the key does not exist."),
    Row("SETRANGE", 4, GROW, strings.setrange, "2.2.0",
        "Overwrites a part of the value of a key from an offset on.", PER_BYTE),
    Row("STRLEN", 2, READ_FAST, strings.strlen, "2.2.0",
        "Returns the length of the value of a key."),
    Row("SUBSTR", 4, READ, strings.getrange, "1.0.0",
        "Returns a part of the value of a key: GETRANGE's old name.", PER_BYTE),
)  # fmt: skip

_GENERIC_ROWS: Final = (
    Row("DEL", -2, WRITE, keys.delete, "1.0.0",
        "Deletes one or more keys.", PER_KEY, EACH, Routing.SPLIT_SUM,
        tips=(*BY_SHARD, *SUMMED)),
    Row("EXISTS", -2, READ_FAST, keys.exists, "1.0.0",
        "Counts those of the given keys that exist.", PER_KEY, EACH, Routing.SPLIT_SUM,
        tips=(*BY_SHARD, *SUMMED)),
    Row("EXPIRE", -3, WRITE_FAST, expiry.expire, "1.0.0",
        "Sets the expiration of a key in seconds from now."),
    Row("EXPIREAT", -3, WRITE_FAST, expiry.expire, "1.2.0",
        "Sets the expiration of a key to a Unix time in seconds."),
    Row("EXPIRETIME", 2, READ_FAST, expiry.ttl, "7.0.0",
        "Returns the expiration of a key as a Unix time in seconds."),
    Row("KEYS", 2, READ, keys.keys, "1.0.0",
        "Returns all keys that match a pattern.", _PER_KEY_HELD, NONE, Routing.ALL_CONCAT,
        tips=(*EVERY_SHARD, *VARIES_IN_ORDER), categories=DANGEROUS_TO_KEYS,
        differs="Goes through the keys as `SCAN` does, and promises the same."),
    Row("PERSIST", 2, WRITE_FAST, expiry.persist, "2.2.0", "Removes the expiration of a key."),
    Row("PEXPIRE", -3, WRITE_FAST, expiry.expire, "2.6.0",
        "Sets the expiration of a key in milliseconds from now."),
    Row("PEXPIREAT", -3, WRITE_FAST, expiry.expire, "2.6.0",
        "Sets the expiration of a key to a Unix time in milliseconds."),
    Row("PEXPIRETIME", 2, READ_FAST, expiry.ttl, "7.0.0",
        "Returns the expiration of a key as a Unix time in milliseconds."),
    Row("PTTL", 2, READ_FAST, expiry.ttl, "2.6.0",
        "Returns the time a key has left in milliseconds.",
        tips=VARIES),
    Row("RANDOMKEY", 1, READ, keys.randomkey, "1.0.0", "Returns a key by chance.",
        "O(1)", NONE, Routing.ALL_ONE, tips=(*EVERY_SHARD, *VARIES)),
    Row("SCAN", -2, READ, keys.scan, "2.8.0",
        "Iterates over the keys, a few at a time.", "O(1) for every call.", NONE, Routing.CURSOR,
        tips=(*VARIES, "request_policy:special"),
        differs="Refuses cursors that it cannot have returned, and finds at most 10,000 keys "
                "in one call."),
    Row("TOUCH", -2, READ_FAST, keys.exists, "3.2.1",
        "Counts those of the given keys that exist.", PER_KEY, EACH, Routing.SPLIT_SUM,
        tips=(*BY_SHARD, *SUMMED)),
    Row("TTL", 2, READ_FAST, expiry.ttl, "1.0.0", "Returns the time a key has left in seconds.",
        tips=VARIES),
    Row("TYPE", 2, READ_FAST, keys.type_, "1.0.0", "Returns the type of the value of a key."),
    Row("UNLINK", -2, WRITE_FAST, keys.delete, "4.0.0",
        "Deletes one or more keys.", PER_KEY, EACH, Routing.SPLIT_SUM,
        tips=(*BY_SHARD, *SUMMED)),
)  # fmt: skip

_SERVER_ROWS: Final = (
    Row("DBSIZE", 1, READ_FAST, keys.dbsize, "1.0.0",
        "Returns the number of keys.", "O(1)", NONE, Routing.ALL_SUM,
        tips=(*EVERY_SHARD, *SUMMED), categories=OF_KEYS),
    Row("FLUSHALL", -1, WRITE, keys.flush, "1.0.0",
        "Deletes all keys.", _PER_KEY_HELD, NONE, Routing.ALL_OK,
        tips=(*EVERY_SHARD, *ALL_SUCCEEDED), categories=DANGEROUS_TO_KEYS),
    Row("FLUSHDB", -1, WRITE, keys.flush, "1.0.0",
        "Deletes all keys of the database.", _PER_KEY_HELD, NONE, Routing.ALL_OK,
        tips=(*EVERY_SHARD, *ALL_SUCCEEDED), categories=DANGEROUS_TO_KEYS),
)  # fmt: skip

DATA_COMMANDS: Final[dict[bytes, CommandSpec]] = {
    row.name.encode(): row.declare(group)
    for group, rows in (
        ("string", _STRING_ROWS),
        ("generic", (*_GENERIC_ROWS, *dumping.GENERIC_ROWS)),
        ("server", (*_SERVER_ROWS, *dumping.SERVER_ROWS, *event_scope.ROWS, *evicting.ROWS)),
        ("generic", inspection.ROWS),
        ("server", (*inspection.MEMORY_ROWS, *images.ROWS, *sorted_set_encoding.ROWS)),
        ("generic", relocation.GENERIC_ROWS),
        ("server", relocation.SERVER_ROWS),
        ("hash", (*hashes.ROWS, *field_expiry.ROWS)),
        ("list", lists.ROWS),
        ("list", waiting.LIST_ROWS),
        ("sorted-set", waiting.SORTED_SET_ROWS),
        ("generic", sorting.ROWS),
        ("set", sets.ROWS),
        ("sorted-set", sorted_sets.ROWS),
        ("sorted-set", sorted_set_ranges.ROWS),
        ("sorted-set", sorted_set_algebra.ROWS),
        ("geo", geo.ROWS),
        ("bitmap", bitmaps.ROWS),
        ("bitmap", bitfields.ROWS),
        ("hyperloglog", hyperloglog.ROWS),
        ("string", subsequences.ROWS),
        ("string", conditional.ROWS),
        ("stream", (*streams.ROWS, *stream_reading.ROWS, *stream_groups.ROWS, *stream_info.ROWS)),
        ("scripting", (*scripts.ROWS, *scripts.SUBCOMMAND_ROWS)),
    )
    for row in rows
}
"""Canonical name -> declaration. Subcommands are there by their full names, such as XGROUP|CREATE:
`rafter_kv.server_commands.data_containers` declares XGROUP."""

OPERATIONS: Final[dict[bytes, Operation]] = {
    name: spec.operation for name, spec in DATA_COMMANDS.items() if spec.operation is not None
}
"""Canonical name -> what runs it, for the apply loop."""
OPERATIONS.update(
    {
        name: joining_first(OPERATIONS[name], DATA_COMMANDS[name].keys)
        for name in USING_WHOLE_STRINGS
    }
)

READ_OPERATIONS: Final[dict[bytes, Operation]] = {
    name: operation for name, operation in OPERATIONS.items() if not DATA_COMMANDS[name].is_write
}
"""The same for commands that change nothing."""

OPERATIONS.update(dict.fromkeys(scripts.LOW_MEMORY, scripts.run))
OPERATIONS.update({name: copying_first(OPERATIONS[name]) for name in MEMBER_POSITIONS})
