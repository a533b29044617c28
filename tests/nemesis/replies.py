"""What the replies to operations mean to a history."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class StrangeReplyError(ValueError):
    """A reply that no command of its kind can have."""


def value(reply: Any) -> bytes | None:
    if reply is None or isinstance(reply, bytes):
        return reply
    raise StrangeReplyError(f"{reply!r} is no value")


def values(reply: Any) -> tuple[bytes | None, ...]:
    if isinstance(reply, list):
        return tuple(map(value, reply))
    raise StrangeReplyError(f"{reply!r} is no list of values")


def so_many_values(count: int) -> Callable[[Any], tuple[bytes | None, ...]]:
    """Return a parser for a list of exactly this many values."""

    def of_all(reply: Any) -> tuple[bytes | None, ...]:
        found = values(reply)
        if len(found) != count:
            raise StrangeReplyError(f"{reply!r} is no list of {count} values")
        return found

    return of_all


def members(reply: Any) -> tuple[bytes | None, ...]:
    """Return the members of a set in an order that all replicas share."""
    return tuple(sorted(values(reply), key=str))


def only_member(reply: Any) -> bytes | None:
    """Return the member of a set that has at most one."""
    if len(values(reply)) > 1:
        raise StrangeReplyError(f"{reply!r} has several members")
    return value(reply[0]) if reply else None


def all_counts(reply: Any) -> None:
    """Take that each command has returned a number."""
    for each in _several(reply):
        integer(each)


def taken(reply: Any) -> bytes | None:
    """Return what BLPOP has brought, without the key."""
    if reply is None:
        return None
    if isinstance(reply, list) and len(reply) == 2:
        return value(reply[1])
    raise StrangeReplyError(f"{reply!r} is no key with a value")


def length(reply: Any) -> None:
    """Take the length that a list has now, which is no result."""
    integer(reply)


def ok(reply: Any) -> None:
    if reply != b"OK":
        raise StrangeReplyError(f"{reply!r} is not OK")


def was_set(reply: Any) -> bool:
    if reply in (None, b"OK"):
        return reply is not None
    raise StrangeReplyError(f"{reply!r} says not whether it was set")


def integer(reply: Any) -> int:
    if isinstance(reply, int):
        return reply
    raise StrangeReplyError(f"{reply!r} is no integer")


def counter_value(reply: Any) -> int | None:
    text = value(reply)
    try:
        return None if text is None else int(text)
    except ValueError as error:
        raise StrangeReplyError(str(error)) from None


def was_there(reply: Any) -> bool:
    if reply in (0, 1):
        return bool(reply)
    raise StrangeReplyError(f"{reply!r} keys are not zero or one")


def succeeded(reply: Any) -> bool:
    """Return whether a conditional command on one key or field took effect."""
    only = reply[0] if isinstance(reply, list) and len(reply) == 1 else reply
    return was_there(only) if isinstance(only, int) else value(only) is not None


# ---- replies to the commands of a transaction ----------------------------------------------------


def _several(reply: Any) -> list[Any]:
    if isinstance(reply, list) and reply:
        return reply
    raise StrangeReplyError(f"{reply!r} is no list of replies")


def all_done(reply: Any) -> None:
    """Take that each of the keys was written."""
    if any(each not in (b"OK", 1) for each in _several(reply)):
        raise StrangeReplyError(f"{reply!r} is not what writes answer")


def same(result_of: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return what takes the one result that all keys must have."""

    def of_all(reply: Any) -> Any:
        first, *others = map(result_of, _several(reply))
        if any(each != first for each in others):
            raise StrangeReplyError(f"{reply!r}: the keys differ")
        return first

    return of_all


def balanced(reply: Any) -> int | None:
    """Return the last counter; the others must make zero."""
    *accounts, count = map(counter_value, _several(reply))
    if sum(each or 0 for each in accounts):
        raise StrangeReplyError(f"{reply!r}: the sum is not 0")
    return count


def last(result_of: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return what takes the result of the last command."""
    return lambda reply: result_of(_several(reply)[-1])


def last_integer(reply: Any) -> int:
    return integer(_several(reply)[-1])


def last_counter_value(reply: Any) -> int | None:
    return counter_value(_several(reply)[-1])


def total(reply: Any) -> int | None:
    """Return the sum of the counters; None if none of them exists."""
    counters = [each for each in map(counter_value, _several(reply)) if each is not None]
    return sum(counters) if counters else None


def last_total(reply: Any) -> int | None:
    return total(_several(reply)[-1])
