"""The commands on the entries of streams."""

from typing import Final

from rafter_kv.command_spec import Access, Division, Trait
from rafter_kv.costs import INLINE_BUDGET
from rafter_kv.data_commands.declare import (
    GROW_FAST,
    READ,
    READ_FAST,
    VARIES,
    WRITE,
    WRITE_FAST,
    data_commands,
)
from rafter_kv.data_commands.stream_access import (
    integer_option,
    range_reply,
    read_stream,
    take_stream,
)
from rafter_kv.data_commands.stream_ids import id_text, parse_id, parse_interval
from rafter_kv.results import (
    NO_ARRAY,
    NO_SUCH_KEY,
    OK,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    Result,
    wrong_arity,
)
from rafter_kv.state.keyspace import KeySpace
from rafter_kv.values.id_table import CHUNK_IDS_MAX, ID_MAX, SEQUENCE_BITS, SEQUENCE_MAX
from rafter_kv.values.stream import Stream

_LIMIT_DEFAULT: Final = 100 * CHUNK_IDS_MAX

_CONFLICT: Final = "-ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
_TOO_LOW: Final = (
    "-ERR The ID specified in XADD is equal or smaller than the target stream top item"
)
_PER_RANGE: Final = "O(N) where N is the number of entries returned."

command: Final = data_commands(group="stream")


class _Trimming:
    """MAXLEN or MINID with their options. `keep` and `below` are those of `IdTable.trim`."""

    __slots__ = ("below", "is_exact", "is_given", "keep", "limit")

    def __init__(self) -> None:
        self.is_given = False
        self.keep = 0
        self.below = ID_MAX + 1
        self.is_exact = True
        self.limit = -1
        """0 for none, -1 if it was not given."""

    def take_option(self, arguments: Arguments, at: int) -> int:
        """Parse the option at a position; return the next position, or `at` if it is no option.

        Raises CommandError.
        """
        option, left = arguments[at].upper(), len(arguments) - at - 1
        if option in (b"MAXLEN", b"MINID") and left:
            if self.is_given:
                raise CommandError(_CONFLICT)
            self.is_given = True
            if left > 1 and arguments[at + 1] in (b"~", b"="):
                self.is_exact = arguments[at + 1] == b"="
                at += 1
            if option == b"MINID":
                self.below = parse_id(arguments[at + 1])
            else:
                self.keep = integer_option(arguments[at + 1])
                if self.keep < 0:
                    raise CommandError("-ERR The MAXLEN argument must be >= 0.")
            return at + 2
        if option == b"LIMIT" and left:
            self.limit = integer_option(arguments[at + 1])
            if self.limit < 0:
                raise CommandError("-ERR The LIMIT argument must be >= 0.")
            return at + 2
        return at

    def check(self, is_needed: bool) -> None:
        """Raise CommandError for options that do not go together."""
        if self.limit > 0 and not self.is_given:
            raise CommandError(
                "-ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            )
        if is_needed and not self.is_given:
            raise CommandError("-ERR syntax error, XTRIM must be called with a trimming strategy")
        if self.is_exact and self.limit >= 0:
            raise CommandError(
                "-ERR syntax error, LIMIT cannot be used without the special ~ option"
            )

    def trim(self, keyspace: KeySpace, key: bytes, stream: Stream) -> int:
        """Remove the surplus entries, by whole chunks where possible; return how many."""
        before = len(stream)
        limit = max(0, self.limit) if self.limit >= 0 or self.is_exact else _LIMIT_DEFAULT
        chunks = stream.entries.trim(self.keep, self.below, limit, self.is_exact)
        removed = before - len(stream)
        if removed > INLINE_BUDGET:
            keyspace.lazy_free(chunks)
        if removed:
            keyspace.changed(key, stream, b"xtrim")
        return removed


@command(b"XADD", -5, GROW_FAST, "5.0.0",
         "Appends an entry to a stream, creating the stream if needed.",
         "O(1), and O(N) with trimming, where N is the number of entries removed.", tips=VARIES,
         access=Access.WRITE,
         differs="With `~`, nodes have 100 entries, however long these are.")  # fmt: skip
def xadd(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XADD key [NOMKSTREAM] [MAXLEN | MINID [= | ~] threshold [LIMIT count]] id field value ..."""
    key, trimming, is_creating = arguments[1], _Trimming(), True
    at, end = 2, len(arguments)
    while at < end and arguments[at] != b"*":
        following = trimming.take_option(arguments, at)
        if following == at:
            if arguments[at].upper() != b"NOMKSTREAM":
                break
            is_creating = False
            following = at + 1
        at = following
    text = arguments[at] if at < end else b"*"
    ms_text = text[:-2] if text.endswith(b"-*") else b""
    if text != b"*":
        parse_id(ms_text or text)
    trimming.check(is_needed=False)
    if end - at < 3 or (end - at) % 2 == 0:
        return wrong_arity(arguments[0])
    if text != b"*" and not ms_text and parse_id(text) == 0:
        return "-ERR The ID specified in XADD must be greater than 0-0"
    stream = take_stream(keyspace, key, now_ms)
    if stream is None:
        if not is_creating:
            return None
        stream = Stream()
    entry_id = _new_id(stream.last_id, text, now_ms)
    stream.append(entry_id, arguments[at + 1 :])
    keyspace.changed(key, stream, b"xadd")
    if trimming.is_given:
        trimming.trim(keyspace, key, stream)
    return id_text(entry_id)


def _new_id(last_id: int, text: bytes, now_ms: int) -> int:
    """Return the ID that XADD asks for. Raises CommandError unless it is above the last."""
    if last_id == ID_MAX:
        raise CommandError(
            "-ERR The stream has exhausted the last possible ID, unable to add more items"
        )
    if text == b"*":
        return max(now_ms << SEQUENCE_BITS, last_id + 1)
    if text.endswith(b"-*"):
        entry_id = parse_id(text[:-2])
        if entry_id >> SEQUENCE_BITS == last_id >> SEQUENCE_BITS:
            if last_id & SEQUENCE_MAX == SEQUENCE_MAX:
                raise CommandError(_TOO_LOW)
            return last_id + 1
    else:
        entry_id = parse_id(text)
    if entry_id <= last_id:
        raise CommandError(_TOO_LOW)
    return entry_id


@command(b"XTRIM", -4, WRITE, "5.0.0", "Removes the oldest entries of a stream.",
         "O(N) where N is the number of entries removed.", tips=VARIES, access=Access.WRITE,
         traits=Trait.NO_OP_IF_ZERO,
         differs="With `~`, nodes have 100 entries, however long these are.")  # fmt: skip
def xtrim(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count]."""
    trimming = _Trimming()
    at = 2
    while at < len(arguments):
        following = trimming.take_option(arguments, at)
        if following == at:
            return SYNTAX_ERROR
        at = following
    trimming.check(is_needed=True)
    stream = take_stream(keyspace, arguments[1], now_ms)
    return 0 if stream is None else trimming.trim(keyspace, arguments[1], stream)


@command(b"XLEN", 2, READ_FAST, "5.0.0", "Returns the number of entries of a stream.",
         access=Access.METADATA, traits=Trait.PLAIN_READ)  # fmt: skip
def xlen(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XLEN key."""
    stream = read_stream(keyspace, arguments[1], now_ms)
    return 0 if stream is None else len(stream)


@command(b"XRANGE", -4, READ, "5.0.0", "Returns the entries of a stream within a range of IDs.",
         _PER_RANGE, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"XREVRANGE", -4, READ, "5.0.0",
         "Returns the entries of a stream within a range of IDs, in reverse order.",
         _PER_RANGE, traits=Trait.PLAIN_READ)  # fmt: skip
def xrange(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XRANGE key start end [COUNT count], and XREVRANGE key end start [COUNT count]."""
    is_backwards = arguments[0] == b"XREVRANGE"
    start, end = (arguments[3], arguments[2]) if is_backwards else (arguments[2], arguments[3])
    first, last = parse_interval(start, end)
    count = -1
    for at in range(4, len(arguments), 2):
        if arguments[at].upper() != b"COUNT" or at + 1 == len(arguments):
            return SYNTAX_ERROR
        count = max(0, integer_option(arguments[at + 1]))
    stream = read_stream(keyspace, arguments[1], now_ms)
    if stream is None:
        return []
    if count == 0:
        return [NO_ARRAY]
    return range_reply(stream, first, last, max(count, 0), is_backwards)


@command(b"XDEL", -3, WRITE_FAST, "5.0.0", "Removes entries from a stream.",
         "O(N) where N is the number of IDs given.",
         division=Division(check=lambda words: parse_id(words[0])),
         access=Access.WRITE)  # fmt: skip
def xdel(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XDEL key id [id ...]."""
    stream = take_stream(keyspace, arguments[1], now_ms)
    if stream is None:
        return 0
    ids = [parse_id(text) for text in arguments[2:]]
    removed = sum([stream.remove(entry_id) for entry_id in ids])
    if removed:
        keyspace.changed(arguments[1], stream, b"xdel")
    return removed


@command(b"XSETID", -3, GROW_FAST, "5.0.0", "Sets the last ID of a stream.", access=Access.WRITE)
def xsetid(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id]."""
    last_id = parse_id(arguments[2])
    added_count, max_deleted_id = -1, 0
    for at in range(3, len(arguments), 2):
        option = arguments[at].upper()
        if at + 1 == len(arguments) or option not in (b"ENTRIESADDED", b"MAXDELETEDID"):
            return SYNTAX_ERROR
        if option == b"ENTRIESADDED":
            added_count = integer_option(arguments[at + 1])
            if added_count < 0:
                return "-ERR entries_added must be positive"
            continue
        max_deleted_id = parse_id(arguments[at + 1])
        if last_id < max_deleted_id:
            return (
                "-ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id"
            )
    stream = take_stream(keyspace, arguments[1], now_ms)
    if stream is None:
        return NO_SUCH_KEY
    if last_id < stream.max_deleted_id:
        return "-ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"
    if last_id < stream.entries.last_id:
        return "-ERR The ID specified in XSETID is smaller than the target stream top item"
    if len(stream) > added_count >= 0:
        return "-ERR The entries_added specified in XSETID is smaller than the target stream length"
    stream.last_id = last_id
    if added_count >= 0:
        stream.added_count = added_count
    if max_deleted_id:
        stream.max_deleted_id = max_deleted_id
    keyspace.changed(arguments[1], stream, b"xsetid")
    return OK
