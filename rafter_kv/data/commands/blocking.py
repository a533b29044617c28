"""The blocking list and sorted set commands, such as BLPOP.

These handlers never block: `server.dispatch.blocking` retries while they return `[NO_ARRAY]`.
"""

from collections.abc import Sequence
from typing import Final

from rafter_kv.data.algorithms import long_double
from rafter_kv.data.command_spec import Access, Blocking, Trait
from rafter_kv.data.commands.arguments import parse_multiple_pop
from rafter_kv.data.commands.declare import MOVABLE, NONE, TWO, counted_keys, data_commands
from rafter_kv.data.commands.lists import (
    SIDES,
    lmove,
    parse_ends,
    pop_from_first,
    pop_one,
    rpoplpush,
)
from rafter_kv.data.commands.long_commands import run_inline
from rafter_kv.data.commands.sorted_sets import EXTREMES, pop_first, pop_member
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.resp.double_text import double_text
from rafter_kv.results import NO_ARRAY, Arguments, CommandError, Result

_SECONDS_MAX: Final = (1 << 63) // 1000
_LONGEST_SECONDS: Final = 10 * 365 * 86_400.0
"""Longer timeouts overflow the event loop's timers."""
_WAITING: Final = ("write", "noscript", "blocking")
_PER_KEY: Final = "O(N) where N is the number of keys given."
_ALL_BUT_LAST: Final = (1, -2, 1)
_WAITING_FOR_SEVERAL: Final = ("write", "blocking", MOVABLE)
_PER_COUNT: Final = "O(N+M) where N is the number of keys and M the number of elements returned."
_MOVING: Final = ("write", "denyoom", "noscript", "blocking")
_LOG: Final = "O(log(N)) with N being the number of members."

command: Final = data_commands(group="list")


def parse_timeout(text: bytes) -> float | None:
    """Return the seconds that a command may wait, None for ever. Raises CommandError."""
    if len(text) < 9 and text.isdigit():
        return float(int(text)) or None
    try:
        seconds = long_double.parse(text)
    except long_double.NotFiniteError:
        raise CommandError("-ERR timeout is out of range") from None
    if seconds is None:
        raise CommandError("-ERR timeout is not a float or out of range")
    if seconds > _SECONDS_MAX:
        raise CommandError("-ERR timeout is out of range")
    if seconds < 0:
        raise CommandError("-ERR timeout is negative")
    return min(float(seconds), _LONGEST_SECONDS) or None


# Lists


def _last_timeout(arguments: Arguments) -> float | None:
    return parse_timeout(arguments[-1])


def _push_back(arguments: Arguments, result: Result) -> Sequence[list[bytes]]:
    """Return the command that puts elements back to the end that they came from."""
    assert isinstance(result, list)
    key, popped = result
    elements = popped if isinstance(popped, list) else [popped]
    if arguments[0] == b"BLMPOP":
        at_left = parse_multiple_pop(arguments[2:], SIDES)[2]
    else:
        at_left = arguments[0] == b"BLPOP"
    name = b"LPUSH" if at_left else b"RPUSH"
    return [[name, *(each for each in (key, *reversed(elements)) if isinstance(each, bytes))]]


_LIST_POP: Final = Blocking(
    kind="list", timeout_seconds=_last_timeout, restore=_push_back, is_divisible=True
)


@command(b"BLPOP", -3, _WAITING, "2.0.0", "Blocking variant of LPOP.", _PER_KEY,
         positions=_ALL_BUT_LAST, blocking=_LIST_POP, traits=Trait.MULTI_POP)  # fmt: skip
@command(b"BRPOP", -3, _WAITING, "2.0.0", "Blocking variant of RPOP.", _PER_KEY,
         positions=_ALL_BUT_LAST, blocking=_LIST_POP, traits=Trait.MULTI_POP)  # fmt: skip
def blpop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BLPOP and BRPOP key [key ...] timeout."""
    for key in arguments[1:-1]:
        element = pop_one(keyspace, key, arguments[0] == b"BLPOP", now_ms)
        if element is not None:
            return [key, element]
    return [NO_ARRAY]


def _blmpop_timeout(arguments: Arguments) -> float | None:
    parse_multiple_pop(arguments[2:], SIDES)
    return parse_timeout(arguments[1])


@command(b"BLMPOP", -5, _WAITING_FOR_SEVERAL, "7.0.0", "Blocking variant of LMPOP.", _PER_COUNT,
         positions=NONE, find_keys=counted_keys(2),
         blocking=Blocking(kind="list", timeout_seconds=_blmpop_timeout, restore=_push_back),
         traits=Trait.MULTI_POP)  # fmt: skip
def blmpop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BLMPOP timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]."""
    return run_inline(pop_from_first(keyspace, arguments[2:], now_ms))


def _blmove_timeout(arguments: Arguments) -> float | None:
    parse_ends(arguments[3:5])
    return parse_timeout(arguments[-1])


@command(b"BLMOVE", 6, _MOVING, "6.2.0", "Blocking variant of LMOVE.", positions=TWO,
         blocking=Blocking(kind="list", timeout_seconds=_blmove_timeout, is_move=True),
         access=Access.MOVE, traits=Trait.LIST_MOVE)  # fmt: skip
def blmove(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout."""
    moved = lmove(keyspace, arguments[:-1], now_ms)
    return [NO_ARRAY] if moved is None else moved


@command(b"BRPOPLPUSH", 4, _MOVING, "2.2.0", "Blocking variant of RPOPLPUSH.", positions=TWO,
         blocking=Blocking(kind="list", timeout_seconds=_last_timeout, is_move=True),
         access=Access.MOVE, traits=Trait.LIST_MOVE | Trait.TAKES_VALUE)  # fmt: skip
def brpoplpush(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BRPOPLPUSH source destination timeout."""
    moved = rpoplpush(keyspace, arguments[:-1], now_ms)
    return [NO_ARRAY] if moved is None else moved


# Sorted sets


def _add_back(arguments: Arguments, result: Result) -> Sequence[list[bytes]]:
    """Return the command that puts members back with their scores."""
    assert isinstance(result, list)
    key, *rest = result
    entries = [rest] if arguments[0] != b"BZMPOP" else rest[0]
    assert isinstance(key, bytes)
    assert isinstance(entries, list)
    command = [b"ZADD", key]
    for entry in entries:
        assert isinstance(entry, list)
        member, score = entry
        assert isinstance(member, bytes)
        assert isinstance(score, float | int)
        command += (double_text(score), member)
    return [command]


_SORTED_SET_POP: Final = Blocking(
    kind="zset", timeout_seconds=_last_timeout, restore=_add_back, is_divisible=True
)


@command(b"BZPOPMAX", -3, (*_WAITING, "fast"), "5.0.0", "Blocking variant of ZPOPMAX.", _LOG,
         positions=_ALL_BUT_LAST, blocking=_SORTED_SET_POP, group="sorted-set",
         traits=Trait.MULTI_POP)  # fmt: skip
@command(b"BZPOPMIN", -3, (*_WAITING, "fast"), "5.0.0", "Blocking variant of ZPOPMIN.", _LOG,
         positions=_ALL_BUT_LAST, blocking=_SORTED_SET_POP, group="sorted-set",
         traits=Trait.MULTI_POP)  # fmt: skip
def bzpop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BZPOPMIN and BZPOPMAX key [key ...] timeout."""
    for key in arguments[1:-1]:
        popped = pop_member(keyspace, key, arguments[0] == b"BZPOPMAX", now_ms)
        if popped:
            return [key, *popped]
    return [NO_ARRAY]


def _bzmpop_timeout(arguments: Arguments) -> float | None:
    parse_multiple_pop(arguments[2:], EXTREMES)
    return parse_timeout(arguments[1])


@command(b"BZMPOP", -5, _WAITING_FOR_SEVERAL, "7.0.0", "Blocking variant of ZMPOP.",
         "O(K) + O(M*log(N)) where K is the number of keys, N the number of members and M the "
         "number of those returned.", positions=NONE, find_keys=counted_keys(2),
         blocking=Blocking(kind="zset", timeout_seconds=_bzmpop_timeout, restore=_add_back),
         group="sorted-set", traits=Trait.MULTI_POP)  # fmt: skip
def bzmpop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """BZMPOP timeout numkeys key [key ...] <MIN | MAX> [COUNT count]."""
    return run_inline(pop_first(keyspace, arguments[2:], now_ms))
