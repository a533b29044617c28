"""RENAME, COPY, MOVE and SWAPDB."""

from typing import Final

from rafter_kv.data.command_spec import Access, Routing, Trait
from rafter_kv.data.commands import overlaid_keys
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.combining import all_ok
from rafter_kv.data.commands.declare import (
    DANGEROUS_TO_KEYS,
    GROW,
    NONE,
    PER_BYTE,
    TWO,
    WRITE,
    WRITE_FAST,
    data_commands,
)
from rafter_kv.data.growth_rules import Part, Stores
from rafter_kv.data.state.databases import DATABASES
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Collection, Value
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.results import (
    NO_SUCH_KEY,
    NOT_AN_INTEGER,
    OK,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    Result,
)

_SAME: Final = "-ERR source and destination objects are the same"
_OUT_OF_RANGE: Final = "-ERR DB index is out of range"
_NOT_AN_INT: Final = "-ERR value is out of range, value must between -2147483648 and 2147483647"

command: Final = data_commands(group="generic")


@command(b"RENAME", 3, WRITE, "1.0.0", "Renames a key and overwrites the destination.",
         positions=TWO, access=Access.MOVE, traits=Trait.RENAMES)  # fmt: skip
@command(b"RENAMENX", 3, WRITE_FAST, "1.0.0", "Renames a key only if the new name is not taken.",
         positions=TWO, access=Access.MOVE, traits=Trait.RENAMES)  # fmt: skip
def rename(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """RENAME key newkey, and RENAMENX, which overwrites nothing."""
    name, source, destination = arguments
    value = keyspace.take(source, now_ms, is_whole=True)
    if value is None:
        return NO_SUCH_KEY
    only_new = name == b"RENAMENX"
    if source == destination:
        return 0 if only_new else OK
    if only_new and keyspace.take(destination, now_ms, is_whole=True) is not None:
        return 0
    _move(keyspace, source, value, keyspace, destination)
    return 1 if only_new else OK


@command(b"MOVE", 3, WRITE_FAST, "1.0.0", "Moves a key to another database.",
         traits=Trait.TAKES_VALUE | Trait.ACROSS_DATABASES)  # fmt: skip
def move(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """MOVE key db: 1 if moved, 0 if the key is missing or exists in the target database."""
    key = arguments[1]
    target = keyspace.databases.open(parse_database(arguments[2]))
    if target is keyspace:
        return _SAME
    value = keyspace.take(key, now_ms, is_whole=True)
    if value is None or target.take(key, now_ms, is_whole=True) is not None:
        return 0
    _move(keyspace, key, value, target, key)
    return 1


def _may_name_database(arguments: Arguments) -> bool:
    return len(arguments) > 4


@command(b"COPY", -3, GROW, "6.2.0", "Copies the value of a key to a new key.", PER_BYTE,
         positions=TWO, access=Access.READ_FIRST, traits=Trait.ACROSS_DATABASES,
         growth=Stores(Part.LARGEST, is_elsewhere=_may_name_database))  # fmt: skip
def copy(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """COPY source destination [DB db] [REPLACE]."""
    source, destination = arguments[1], arguments[2]
    target, replaces = keyspace, False
    words = iter(arguments[3:])
    for word in words:
        match word.upper():
            case b"REPLACE":
                replaces = True
            case b"DB":
                number = next(words, None)
                if number is None:
                    return SYNTAX_ERROR
                target = keyspace.databases.open(parse_database(number))
            case _:
                return SYNTAX_ERROR
    if target is keyspace and source == destination:
        return _SAME
    value = keyspace.take(source, now_ms, is_whole=True)
    if value is None or (
        not replaces and target.take(destination, now_ms, is_whole=True) is not None
    ):
        return 0
    target.look_at(destination, now_ms)  # an overlay learns of the key, in whichever database
    copied, deadline_ms = value, keyspace.deadline_ms(source)
    if isinstance(value, Collection) and not isinstance(value, PackedCollection):
        # Both keys share the value, copy-on-write.
        value.readers += 1  # so that no clone claims exclusive ownership
        copied = value.fork()
        keyspace.renew(source, value.fork())
        value.readers -= 1
    target.put(destination, copied, b"copy_to")
    if deadline_ms is not None:
        target.set_deadline(destination, deadline_ms, b"")
    return 1


@command(b"SWAPDB", 3, WRITE_FAST, "4.0.0", "Swaps two databases.", positions=NONE,
         routing=Routing.OWN_GROUPS, combine=all_ok, in_overlay=overlaid_keys.swapdb,
         categories=DANGEROUS_TO_KEYS, group="server")  # fmt: skip
def swapdb(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """SWAPDB index1 index2."""
    numbers: list[int] = []
    for at in (1, 2):
        number = parse_integer(arguments[at])
        if number is None or not -(1 << 31) <= number < 1 << 31:
            return f"-ERR invalid {'first' if at == 1 else 'second'} DB index"
        numbers.append(number)
    if not all(0 <= number < DATABASES for number in numbers):
        return _OUT_OF_RANGE
    keyspace.databases.swap(*numbers)
    for number in numbers if numbers[0] != numbers[1] else ():
        keyspace.databases.feeds.record_database(number, b"swapdb")
    return OK


def parse_database(text: bytes) -> int:
    """Parse a database number. Raises CommandError if it is invalid."""
    number = parse_integer(text)
    if number is None:
        raise CommandError(NOT_AN_INTEGER)
    if not -(1 << 31) <= number < 1 << 31:
        raise CommandError(_NOT_AN_INT)
    if not 0 <= number < DATABASES:
        raise CommandError(_OUT_OF_RANGE)
    return number


def _move(
    keyspace: KeySpace, key: bytes, value: Value, target: KeySpace, destination: bytes
) -> None:
    """Move a value with its deadline, overwriting the destination."""
    deadline_ms = keyspace.deadline_ms(key)
    keyspace.remove(key, b"rename_from" if target is keyspace else b"move_from", is_moved=True)
    target.put(destination, value, b"rename_to" if target is keyspace else b"move_to")
    if deadline_ms is not None:
        target.set_deadline(destination, deadline_ms, b"")
