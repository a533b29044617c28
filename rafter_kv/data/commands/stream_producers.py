"""XCFGSET and XIDMPRECORD, which manage what a stream remembers for XADD IDMP."""

from typing import Final

from xxhash import xxh3_128_intdigest

from rafter_core.features import STREAM_OPTIONS_LEVEL
from rafter_kv.data.command_spec import Access
from rafter_kv.data.commands.arguments import require_integer
from rafter_kv.data.commands.declare import GROW_FAST, WRITE_FAST, data_commands
from rafter_kv.data.commands.stream_access import take_stream
from rafter_kv.data.commands.stream_ids import parse_id
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.producers import COUNT_DEFAULT, COUNT_MAX, DURATION_DEFAULT, DURATION_MAX
from rafter_kv.results import NO_SUCH_KEY, OK, SYNTAX_ERROR, Arguments, Result

_SETTINGS: Final = {
    b"IDMP-DURATION": (DURATION_MAX, "seconds"),
    b"IDMP-MAXSIZE": (COUNT_MAX, "entries"),
}
_WORD: Final = (1 << 64) - 1

command: Final = data_commands(group="stream", level=STREAM_OPTIONS_LEVEL, access=Access.WRITE)


def request_of(fields: Arguments) -> bytes:
    """Return the ID that IDMPAUTO derives from an entry, whatever the order of its fields.

    It is that of Redis, so that a producer can repeat a request after an import.
    """
    low = high = mixed = 0
    for at in range(0, len(fields), 2):
        name = fields[at]
        digest = xxh3_128_intdigest(name + len(name).to_bytes(8, "little") + fields[at + 1])
        low, high, mixed = low + (digest & _WORD), high + (digest >> 64), mixed ^ digest
    low, high = (low ^ _rotated(mixed >> 64)) & _WORD, (high ^ _rotated(mixed & _WORD)) & _WORD
    return ((high << 64) | low).to_bytes(16, "little")


def _rotated(word: int) -> int:
    return (word << 1) | (word >> 63)


@command(b"XCFGSET", -2, WRITE_FAST, "8.6.0",
         "Sets how long and how many IDs of `XADD IDMP` a stream remembers.")  # fmt: skip
def xcfgset(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]. A change forgets all IDs."""
    stream = take_stream(keyspace, arguments[1], now_ms)
    if stream is None:
        return NO_SUCH_KEY
    given: dict[bytes, int] = {}
    for at in range(2, len(arguments), 2):
        option = arguments[at].upper()
        if option not in _SETTINGS or at + 1 == len(arguments):
            return SYNTAX_ERROR
        if option in given:
            return f"-ERR {option.decode()} specified multiple times"
        given[option] = require_integer(arguments[at + 1])
        highest, unit = _SETTINGS[option]
        if not 1 <= given[option] <= highest:
            return f"-ERR {option.decode()} must be between 1 and {highest} {unit}"
    if not given:
        return "-ERR At least one parameter must be specified"
    known = stream.producers
    old_seconds = DURATION_DEFAULT if known is None else known.duration_seconds
    old_count = COUNT_DEFAULT if known is None else known.count_max
    seconds, count = given.get(b"IDMP-DURATION", old_seconds), given.get(b"IDMP-MAXSIZE", old_count)
    if seconds != old_seconds or count != old_count:
        producers = stream.own_producers()
        producers.duration_seconds, producers.count_max = seconds, count
        keyspace.lazy_free(producers.clear())
        keyspace.changed(arguments[1], stream)
    return OK


@command(b"XIDMPRECORD", 5, GROW_FAST, "8.6.2",
         "Records the ID of `XADD IDMP` for an entry. Used by imports.")  # fmt: skip
def xidmprecord(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XIDMPRECORD key producer request id."""
    key, name, request = arguments[1], arguments[2], arguments[3]
    entry_id = parse_id(arguments[4])
    if not name:
        return "-ERR producer ID must be non-empty"
    if not request:
        return "-ERR idempotent ID must be non-empty"
    stream = take_stream(keyspace, key, now_ms)
    if stream is None:
        return NO_SUCH_KEY
    if not stream.entries.has(entry_id):
        return "-ERR No such message in stream"
    producers = stream.own_producers()
    known = producers.find(name, request, now_ms)
    if known and known != entry_id:
        return "-ERR IID already exists for this producer with a different stream ID"
    if not known:
        producers.remove_expired(now_ms)
        producers.remember(name, request, entry_id)
        producers.added_count += 1
        keyspace.changed(key, stream)
    return OK
