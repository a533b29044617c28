"""The commands of sets."""

from collections.abc import Generator, Iterator, Sequence
from typing import Any, Final

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.command_spec import Access, Stores, Trait
from rafter_kv.data_commands.arguments import INTEGER_MAX, parse_integer
from rafter_kv.data_commands.declare import (
    COUNTED,
    EACH,
    GROW,
    GROW_FAST,
    LISTED,
    NONE,
    READ,
    READ_FAST,
    TWO,
    VARIES,
    VARIES_IN_ORDER,
    WRITE_FAST,
    counted_keys,
    data_commands,
)
from rafter_kv.data_commands.long_commands import (
    MEMBERS_AT_ONCE_MAX,
    count_in_slices,
    removes_long,
    sample_in_parts,
    samples_long,
    slices_of,
)
from rafter_kv.data_commands.long_replies import reply_in_parts, reply_of
from rafter_kv.data_commands.member_scan import parse_cursor, scan_members
from rafter_kv.data_commands.shared_members import UNNAMED
from rafter_kv.results import (
    NOT_AN_INTEGER,
    NOT_POSITIVE,
    OUT_OF_RANGE,
    SET,
    SYNTAX_ERROR,
    TOO_FEW_KEYS,
    WRONG_TYPE,
    Arguments,
    CommandError,
    LongCommand,
    PagedArray,
    Result,
)
from rafter_kv.state.keyspace import KeySpace
from rafter_kv.values.collection import Value
from rafter_kv.values.set_value import SetValue
from rafter_kv.values.table import PUT_STEPS

_REPEATED_MAX: Final = 1 << 20
"""Members that one SRANDMEMBER with a negative count returns."""

_Members = dict[bytes, Any]
_PER_MEMBER: Final = "O(N) where N is the number of members given."
_PER_SIZE: Final = "O(N) where N is the size of the set."
_PER_CHOSEN: Final = "O(N) where N is the number of members returned."
_PER_SMALLEST: Final = "O(N*M) where N is the size of the smallest set and M is the number of sets."
_PER_SIZES: Final = "O(N) where N is the number of members of all sets."

command: Final = data_commands(group="set")


def _as_set(value: Value | None) -> SetValue | None:
    if value is None or isinstance(value, SetValue):
        return value
    raise CommandError(WRONG_TYPE)


def _read(keyspace: KeySpace, key: bytes, now_ms: int) -> SetValue | None:
    return _as_set(keyspace.read(key, now_ms))


def _take(keyspace: KeySpace, key: bytes, now_ms: int) -> SetValue | None:
    return _as_set(keyspace.take(key, now_ms))


@command(b"SADD", -3, GROW_FAST, "1.0.0", "Adds members to a set.", _PER_MEMBER, division=COUNTED,
         access=Access.WRITE, members=slice(2, None))  # fmt: skip
def sadd(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SADD key member [member ...]."""
    key = arguments[1]
    members = _take(keyspace, key, now_ms)
    if members is None:
        members = SetValue()
    added = 0
    for at in range(2, len(arguments)):
        added += members.add(arguments[at])
    if added:
        keyspace.changed(key, members, b"sadd")
    return added


@command(b"SREM", -3, WRITE_FAST, "1.0.0",
         "Removes members from a set, and the set if none remain.", _PER_MEMBER, division=COUNTED,
         access=Access.WRITE, members=slice(2, None), traits=Trait.NO_OP_IF_ZERO)  # fmt: skip
def srem(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SREM key member [member ...]."""
    key = arguments[1]
    members = _take(keyspace, key, now_ms)
    if members is None:
        return 0
    removed = sum(members.remove(member) for member in arguments[2:])
    if removed:
        keyspace.changed(key, members, b"srem")
    return removed


@command(b"SISMEMBER", 3, READ_FAST, "1.0.0", "Checks whether a set contains a member.",
         access=Access.METADATA)  # fmt: skip
def sismember(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SISMEMBER key member."""
    members = _read(keyspace, arguments[1], now_ms)
    return int(members is not None and members.has(arguments[2]))


@command(b"SMISMEMBER", -3, READ_FAST, "6.2.0", "Checks which of the given members a set contains.",
         _PER_MEMBER, division=LISTED)  # fmt: skip
def smismember(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SMISMEMBER key member [member ...]."""
    members = _read(keyspace, arguments[1], now_ms)
    if members is None:
        return [0] * (len(arguments) - 2)
    return [int(members.has(member)) for member in arguments[2:]]


@command(b"SCARD", 2, READ_FAST, "1.0.0", "Returns the number of members of a set.",
         access=Access.METADATA)  # fmt: skip
def scard(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SCARD key."""
    members = _read(keyspace, arguments[1], now_ms)
    return 0 if members is None else len(members)


@command(b"SMEMBERS", 2, READ, "1.0.0", "Returns all members of a set.", _PER_SIZE,
         tips=VARIES_IN_ORDER)  # fmt: skip
def smembers(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SMEMBERS key."""
    members = _read(keyspace, arguments[1], now_ms)
    if members is None:
        return [SET]
    return reply_of(members, SET, len(members), members.table.members())


@command(b"SPOP", -2, WRITE_FAST, "1.0.0", "Pops random members from a set.", _PER_CHOSEN,
         tips=VARIES, members=UNNAMED, traits=Trait.TAKES_VALUE)  # fmt: skip
def spop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SPOP key [count]. Removes members by chance, the same at all replicas."""
    if len(arguments) > 3:
        return SYNTAX_ERROR
    count = parse_integer(arguments[2]) if len(arguments) == 3 else 1
    if count is None or count < 0:
        return NOT_POSITIVE
    key = arguments[1]
    members = _take(keyspace, key, now_ms)
    if members is not None and (samples_long(members, count) or removes_long(members.table, count)):
        return LongCommand(_pop_in_slices(keyspace, key, members, count))
    chosen: list[bytes] = []
    if members is not None and count:
        chosen = members.table.sample(count, keyspace.chance_of_write().below)
        if len(chosen) == len(members):
            keyspace.notify(b"spop", key)
            keyspace.remove(key)
        else:
            for member in chosen:
                members.remove(member)
            keyspace.changed(key, members, b"spop")
    if len(arguments) == 3:
        return [SET, *chosen]
    return chosen[0] if chosen else None


def _pop_in_slices(
    keyspace: KeySpace, key: bytes, members: SetValue, count: int
) -> Generator[int, None, Result]:
    chosen = sample_in_parts(members.table, count, keyspace.chance_of_write().below)
    popped = yield from PagedArray(SET, chosen).stored()
    if count >= len(members):
        keyspace.notify(b"spop", key)
        keyspace.remove(key)
        return popped
    yield from members.table.copy_in_slices()
    for part in popped.pieces():
        for member in part:
            members.remove(member)
        yield PUT_STEPS * len(part)
    keyspace.changed(key, members, b"spop")
    return popped


@command(b"SRANDMEMBER", -2, READ, "1.0.0", "Returns random members of a set.", _PER_CHOSEN,
         tips=VARIES, differs="A negative count returns at most 1,048,576 members.")  # fmt: skip
def srandmember(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SRANDMEMBER key [count]. A negative count may return a member several times."""
    chance = keyspace.chance_of_read()
    if len(arguments) == 2:
        members = _read(keyspace, arguments[1], now_ms)
        return None if members is None else members.table.pick(chance.below)
    if len(arguments) > 3:
        return SYNTAX_ERROR
    count = parse_integer(arguments[2])
    if count is None:
        return NOT_AN_INTEGER
    if count < -INTEGER_MAX:
        return f"{OUT_OF_RANGE}, value must between {-INTEGER_MAX} and {INTEGER_MAX}"
    if count < -_REPEATED_MAX:
        return OUT_OF_RANGE
    members = _read(keyspace, arguments[1], now_ms)
    if members is None:
        return []
    if samples_long(members, count):
        return reply_in_parts("", sample_in_parts(members.table, count, chance.below), [members])
    return [*members.table.sample(count, chance.below)]


@command(b"SSCAN", -3, READ, "2.8.0", "Iterates over the members of a set.", "O(1) for every call.",
         tips=VARIES, first_glob=4)  # fmt: skip
def sscan(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SSCAN key cursor [MATCH pattern] [COUNT count]."""
    position = parse_cursor(arguments[2])
    members = _read(keyspace, arguments[1], now_ms)
    table = None if members is None else members.table
    return scan_members(table, position, arguments[3:], lambda _, found: [*found])


@command(b"SMOVE", 4, WRITE_FAST, "1.0.0", "Moves a member from one set to another.", positions=TWO,
         access=Access.MOVE, members=slice(3, None))  # fmt: skip
def smove(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SMOVE source destination member."""
    _, source_key, destination_key, member = arguments
    source_value = keyspace.take(source_key, now_ms)
    if source_value is None:
        return 0
    destination = _take(keyspace, destination_key, now_ms)
    source = _as_set(source_value)
    assert source is not None, "the key is there"
    if source_key == destination_key:
        return int(source.has(member))
    if not source.remove(member):
        return 0
    keyspace.changed(source_key, source, b"srem")
    if destination is None:
        destination = SetValue()
    if destination.add(member):
        keyspace.changed(destination_key, destination, b"sadd")
    return 1


# -- several sets


def _read_all(keyspace: KeySpace, keys: Sequence[bytes], now_ms: int) -> list[SetValue | None]:
    """Return all sets. An error of any of them comes before what an absent one would mean."""
    return [_read(keyspace, key, now_ms) for key in keys]


def _intersection(sets: list[SetValue | None], limit: int = 0) -> list[bytes]:
    """Return what is in all sets, in the order of the smallest; 0 is no limit."""
    present = [each for each in sets if each is not None]
    if len(present) < len(sets):
        return []
    present.sort(key=len)
    smallest, others = present[0], present[1:]
    found: list[bytes] = []
    for member in smallest.table.members():
        for other in others:
            if not other.has(member):
                break
        else:
            found.append(member)
            if len(found) == limit:
                break
    return found


def _union(sets: list[SetValue | None]) -> list[bytes]:
    found: _Members = {}
    for each in sets:
        if each is not None:
            for bucket in each.table.pieces():
                assert isinstance(bucket, dict)
                found.update(bucket)
    return list(found)


def _difference(sets: list[SetValue | None]) -> list[bytes]:
    """Return what is in the first set alone, in its order."""
    first = sets[0]
    if first is None:
        return []
    others = [each for each in sets[1:] if each is not None]
    if sum(map(len, others)) < len(first):
        # Few to take away: looking at each member once for each set would take longer.
        found: _Members = dict.fromkeys(first.table.members())
        for other in others:
            for member in other.table.members():
                found.pop(member, None)
        return list(found)
    return [
        member for member in first.table.members() if not any(other.has(member) for other in others)
    ]


# -- the same with very many members


def _are_large(sets: list[SetValue | None]) -> bool:
    count = 0
    for each in sets:
        if each is not None:
            count += len(each)
    return count > MEMBERS_AT_ONCE_MAX


def _intersection_in_parts(sets: list[SetValue | None]) -> Iterator[list[bytes]]:
    """Yield what `_intersection` returns, in lists that are short or empty."""
    present = [each for each in sets if each is not None]
    if len(present) < len(sets):
        return
    present.sort(key=len)
    others = present[1:]
    for members in slices_of(present[0].table.members(), len(sets)):
        yield [member for member in members if all(other.has(member) for other in others)]


def _union_in_parts(sets: list[SetValue | None]) -> Iterator[list[bytes]]:
    """Yield the members of all sets; who takes them has to drop those that come again."""
    for each in sets:
        if each is not None:
            yield from slices_of(each.table.members())


def _unseen(parts: Iterator[list[bytes]], seen: SetValue) -> Iterator[list[bytes]]:
    """Yield the members that are not `seen` yet, and add them there."""
    for members in parts:
        seen.table.postpone_splits()
        yield [member for member in members if seen.add(member)]
        for _ in seen.table.split_in_slices():
            yield []


def _difference_in_parts(sets: list[SetValue | None]) -> Iterator[list[bytes]]:
    """Yield what `_difference` returns, in lists that are short or empty."""
    first = sets[0]
    others = [each for each in sets[1:] if each is not None]
    for members in slices_of(() if first is None else first.table.members(), len(sets)):
        yield [member for member in members if not any(other.has(member) for other in others)]


def _store_in_slices(
    keyspace: KeySpace, key: bytes, parts: Iterator[list[bytes]], event: bytes
) -> Generator[int, None, Result]:
    """Do as `_store`."""
    found = SetValue()
    for members in parts:
        found.table.postpone_splits()
        for member in members:
            found.add(member)
        yield PUT_STEPS * STEPS_PER_SLICE
        yield from found.table.split_in_slices()
    if len(found):
        keyspace.put(key, found, event)
    else:
        keyspace.remove(key)
    return len(found)


def _store(keyspace: KeySpace, key: bytes, members: list[bytes], event: bytes) -> int:
    """Put a set in the place of whatever a key has; without members the key goes."""
    if members:
        keyspace.put(key, SetValue(members), event)
    else:
        keyspace.remove(key)
    return len(members)


@command(b"SINTER", -2, READ, "1.0.0", "Returns the intersection of sets.", _PER_SMALLEST,
         positions=EACH, tips=VARIES_IN_ORDER)  # fmt: skip
def sinter(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SINTER key [key ...]."""
    sets = _read_all(keyspace, arguments[1:], now_ms)
    if _are_large(sets):
        return reply_in_parts(SET, _intersection_in_parts(sets), sets)
    return [SET, *_intersection(sets)]


@command(b"SINTERCARD", -3, (*READ, "movablekeys"), "7.0.0",
         "Returns the size of the intersection of sets.", _PER_SMALLEST, positions=NONE,
         find_keys=counted_keys(1))  # fmt: skip
def sintercard(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SINTERCARD numkeys key [key ...] [LIMIT limit]."""
    count = parse_integer(arguments[1])
    if count is None or count < 1:
        return TOO_FEW_KEYS
    if count > len(arguments) - 2:
        return "-ERR Number of keys can't be greater than number of args"
    limit = 0
    options = iter(arguments[2 + count :])
    for option in options:
        text = next(options, None)
        if text is None or option.upper() != b"LIMIT":
            return SYNTAX_ERROR
        number = parse_integer(text)
        if number is None or number < 0:
            return "-ERR LIMIT can't be negative"
        limit = number
    sets = _read_all(keyspace, arguments[2 : 2 + count], now_ms)
    if _are_large(sets):
        return LongCommand(count_in_slices(_intersection_in_parts(sets), limit))
    return len(_intersection(sets, limit))


@command(b"SINTERSTORE", -3, GROW, "1.0.0", "Stores the intersection of sets.", _PER_SMALLEST,
         positions=EACH, access=Access.WRITE_FIRST, stores=Stores.INTERSECTION)  # fmt: skip
def sinterstore(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SINTERSTORE destination key [key ...]."""
    sets = _read_all(keyspace, arguments[2:], now_ms)
    if _are_large(sets):
        return LongCommand(
            _store_in_slices(keyspace, arguments[1], _intersection_in_parts(sets), b"sinterstore")
        )
    return _store(keyspace, arguments[1], _intersection(sets), b"sinterstore")


@command(b"SUNION", -2, READ, "1.0.0", "Returns the union of sets.", _PER_SIZES, positions=EACH,
         tips=VARIES_IN_ORDER)  # fmt: skip
def sunion(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SUNION key [key ...]."""
    sets = _read_all(keyspace, arguments[1:], now_ms)
    if _are_large(sets):
        seen = SetValue()
        seen.is_dropped = True  # once the reply is made
        return reply_in_parts(SET, _unseen(_union_in_parts(sets), seen), sets, seen)
    return [SET, *_union(sets)]


@command(b"SUNIONSTORE", -3, GROW, "1.0.0", "Stores the union of sets.", _PER_SIZES, positions=EACH,
         access=Access.WRITE_FIRST, stores=Stores.UNION)  # fmt: skip
def sunionstore(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SUNIONSTORE destination key [key ...]."""
    sets = _read_all(keyspace, arguments[2:], now_ms)
    if _are_large(sets):
        return LongCommand(
            _store_in_slices(keyspace, arguments[1], _union_in_parts(sets), b"sunionstore")
        )
    return _store(keyspace, arguments[1], _union(sets), b"sunionstore")


@command(b"SDIFF", -2, READ, "1.0.0", "Returns the difference of sets.", _PER_SIZES, positions=EACH,
         tips=VARIES_IN_ORDER)  # fmt: skip
def sdiff(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SDIFF key [key ...]."""
    sets = _read_all(keyspace, arguments[1:], now_ms)
    if _are_large(sets):
        return reply_in_parts(SET, _difference_in_parts(sets), sets)
    return [SET, *_difference(sets)]


@command(b"SDIFFSTORE", -3, GROW, "1.0.0", "Stores the difference of sets.", _PER_SIZES,
         positions=EACH, access=Access.WRITE_FIRST, stores=Stores.SELECTION)  # fmt: skip
def sdiffstore(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SDIFFSTORE destination key [key ...]."""
    sets = _read_all(keyspace, arguments[2:], now_ms)
    if _are_large(sets):
        return LongCommand(
            _store_in_slices(keyspace, arguments[1], _difference_in_parts(sets), b"sdiffstore")
        )
    return _store(keyspace, arguments[1], _difference(sets), b"sdiffstore")
