"""The EXPIRE and TTL command families.

A deadline is absolute, in milliseconds of log time. A key is gone when the log's time reaches it.
"""

from typing import Final

from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.absolute_times import shift_argument
from rafter_kv.data.commands.arguments import is_int64, parse_integer
from rafter_kv.data.commands.declare import READ_FAST, VARIES, WRITE_FAST, data_commands
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import (
    EXPIRE_GT_LT_CONFLICT,
    EXPIRE_NX_CONFLICT,
    NOT_AN_INTEGER,
    Arguments,
    Result,
    invalid_expire,
    printable,
    word_at,
)

_OPTIONS = frozenset({b"NX", b"XX", b"GT", b"LT"})

command: Final = data_commands(group="generic")


@command(b"EXPIRE", -3, WRITE_FAST, "1.0.0", "Sets the expiration of a key in seconds from now.",
         access=Access.WRITE, traits=Trait.SETS_LIFETIME)  # fmt: skip
@command(b"EXPIREAT", -3, WRITE_FAST, "1.2.0",
         "Sets the expiration of a key to a Unix time in seconds.", access=Access.WRITE,
         shift_times=shift_argument(2, b"EXAT"), traits=Trait.SETS_LIFETIME)  # fmt: skip
@command(b"PEXPIRE", -3, WRITE_FAST, "2.6.0",
         "Sets the expiration of a key in milliseconds from now.", access=Access.WRITE,
         traits=Trait.SETS_LIFETIME)  # fmt: skip
@command(b"PEXPIREAT", -3, WRITE_FAST, "2.6.0",
         "Sets the expiration of a key to a Unix time in milliseconds.", access=Access.WRITE,
         shift_times=shift_argument(2, b"PXAT"), traits=Trait.SETS_LIFETIME)  # fmt: skip
def expire(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT key time [NX | XX | GT | LT]."""
    name, key = word_at(arguments, 0), word_at(arguments, 1)
    options = _parse_options(arguments[3:]) if len(arguments) > 3 else None
    if isinstance(options, str):
        return options
    amount = parse_integer(word_at(arguments, 2))
    if amount is None:
        return NOT_AN_INTEGER
    deadline_ms = amount if name.startswith(b"P") else amount * 1000
    if not is_int64(deadline_ms):
        return invalid_expire(name)
    if not name.endswith(b"AT"):
        deadline_ms += now_ms
    if not is_int64(deadline_ms):
        return invalid_expire(name)
    if keyspace.take(key, now_ms, is_whole=True) is None:
        return 0
    if options is not None and not _allows(options, keyspace.deadline_ms(key), deadline_ms):
        return 0
    if deadline_ms <= now_ms:
        keyspace.remove(key)
    else:
        keyspace.set_deadline(key, deadline_ms)
    return 1


@command(b"EXPIRETIME", 2, READ_FAST, "7.0.0",
         "Returns the expiration of a key as a Unix time in seconds.",
         reply_unit_ms=1000, traits=Trait.READS_LIFETIME)  # fmt: skip
@command(b"PEXPIRETIME", 2, READ_FAST, "7.0.0",
         "Returns the expiration of a key as a Unix time in milliseconds.",
         reply_unit_ms=1, traits=Trait.READS_LIFETIME)  # fmt: skip
@command(b"PTTL", 2, READ_FAST, "2.6.0", "Returns the time to live of a key in milliseconds.",
         tips=VARIES, traits=Trait.PLAIN_READ | Trait.NO_TOUCH | Trait.READS_LIFETIME)  # fmt: skip
@command(b"TTL", 2, READ_FAST, "1.0.0", "Returns the time to live of a key in seconds.",
         tips=VARIES, traits=Trait.PLAIN_READ | Trait.NO_TOUCH | Trait.READS_LIFETIME)  # fmt: skip
def ttl(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """TTL, PTTL, EXPIRETIME, PEXPIRETIME key: -2 without the key, -1 without a deadline."""
    name, key = arguments[0], arguments[1]
    if keyspace.peek(key, now_ms) is None:
        return -2
    time_ms = keyspace.deadline_ms(key)
    if time_ms is None:
        return -1
    if name.endswith(b"TTL"):
        time_ms -= now_ms
    return time_ms if name.startswith(b"P") else (time_ms + 500) // 1000


@command(b"PERSIST", 2, WRITE_FAST, "2.2.0", "Removes the expiration of a key.",
         access=Access.WRITE, traits=Trait.SETS_LIFETIME)  # fmt: skip
def persist(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """PERSIST key: 1 if it had a deadline."""
    if keyspace.take(arguments[1], now_ms, is_whole=True) is None:
        return 0
    return int(keyspace.clear_deadline(arguments[1]))


def _parse_options(words: Arguments) -> set[bytes] | str:
    options = set()
    for word in words:
        options.add(word.upper())
        if word.upper() not in _OPTIONS:
            return f"-ERR Unsupported option {printable(word)}"
    if b"NX" in options and len(options) > 1:
        return EXPIRE_NX_CONFLICT
    if b"GT" in options and b"LT" in options:
        return EXPIRE_GT_LT_CONFLICT
    return options


def _allows(options: set[bytes], current_ms: int | None, deadline_ms: int) -> bool:
    """Check the options against the current deadline. No deadline counts as infinite."""
    return not (
        (b"NX" in options and current_ms is not None)
        or (b"XX" in options and current_ms is None)
        or (b"GT" in options and (current_ms is None or deadline_ms <= current_ms))
        or (b"LT" in options and current_ms is not None and deadline_ms >= current_ms)
    )
