"""MSETEX: sets several strings with a common condition and expiration."""

from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST
from rafter_kv.data.command_spec import Access
from rafter_kv.data.commands.absolute_times import shift_options
from rafter_kv.data.commands.arguments import (
    VALUE_CONDITIONS,
    expiry_deadline,
    parse_integer,
    parse_set_options,
)
from rafter_kv.data.commands.declare import (
    ALL_SUCCEEDED,
    BY_SHARD,
    GROW,
    MOVABLE,
    NONE,
    PER_KEY,
    data_commands,
)
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import SYNTAX_ERROR, Arguments, CommandError, Result

MSETEX: Final = b"MSETEX"

command: Final = data_commands(group="string", level=3)


def _pairs_end(arguments: Arguments) -> int:
    count = parse_integer(arguments[1])
    if count is None or not 0 < count < 1 << 31:
        raise CommandError("-ERR invalid numkeys value")
    if 2 + 2 * count > len(arguments):
        raise CommandError("-ERR wrong number of key-value pairs")
    return 2 + 2 * count


def _find_keys(arguments: Arguments) -> range:
    try:
        return range(2, _pairs_end(arguments), 2)
    except CommandError:
        return range(0)


def _shift_times(arguments: Arguments, ahead_ms: int) -> Arguments:
    keys = _find_keys(arguments)
    return shift_options(keys.stop, b"EXAT", b"PXAT")(arguments, ahead_ms) if keys else arguments


class MsetexRequest:
    """The parsed arguments of MSETEX. Raises CommandError."""

    def __init__(self, arguments: Arguments, now_ms: int) -> None:
        end = _pairs_end(arguments)
        options = parse_set_options([b"SET", *arguments[end:]], 1)
        if options is None or options.returns_old or options.condition in VALUE_CONDITIONS:
            raise CommandError(SYNTAX_ERROR)
        self.pairs = arguments[2:end]
        self.condition = options.condition
        self.keeps_ttl = bool(options.ttl)
        self.ttl_options = [options.ttl] if options.ttl else []
        """The options of subcommands. An absolute time gives all groups the same deadline."""
        self.deadline_ms: int | None = None
        if options.expiry:
            deadline_ms = expiry_deadline(MSETEX, options.expiry, options.expiry_value, now_ms)
            if isinstance(deadline_ms, str):
                raise CommandError(deadline_ms)
            self.deadline_ms, self.ttl_options = deadline_ms, [b"PXAT", b"%d" % deadline_ms]


@command(b"MSETEX", -4, (*GROW, MOVABLE), "8.4.0",
         "Sets one or more keys atomically, with an optional condition and expiration.", PER_KEY,
         positions=NONE, find_keys=_find_keys, tips=(*BY_SHARD, *ALL_SUCCEEDED),
         access=Access.WRITE, shift_times=_shift_times)  # fmt: skip
@incremental
def msetex(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """MSETEX numkeys key value ... [NX | XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]."""
    request = MsetexRequest(arguments, now_ms)
    keys, deadline_ms = request.pairs[::2], request.deadline_ms
    for key in keys if request.condition else ():
        if (keyspace.take(key, now_ms) is None) != (request.condition == b"NX"):
            return 0
        yield 1
    for key, value in zip(keys, request.pairs[1::2], strict=True):
        if request.keeps_ttl:
            keyspace.take(key, now_ms)  # removes it if it has expired
            keyspace.replace(key, value, b"set")
        elif deadline_ms is None:
            keyspace.put(key, value, b"set")
        else:
            keyspace.put(key, value, b"expire", deadline_ms)
            keyspace.notify(b"set", key)  # unlike for SET, Redis emits it after `expire`
            if deadline_ms <= now_ms:
                keyspace.remove(key, b"expired")
        yield CHANGE_COST
    return 1
