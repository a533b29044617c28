"""Commands about all keys of a database, such as KEYS and FLUSHDB, among joint commands.

While every group holds all its keys, it tells the names that match a pattern, and how many keys
there are. With the keys that were brought whole, this is what the database would look like.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_kv.data_commands.keys import scan_options
from rafter_kv.data_commands.patterns import compile_pattern
from rafter_kv.data_commands.table import OPERATIONS
from rafter_kv.results import Portions, Result, is_error
from rafter_kv.state.databases import DATABASES, Databases, with_mark
from rafter_kv.state.key_walk import keys_of
from rafter_kv.state.keyspace import KeySpace, type_name

if TYPE_CHECKING:
    from rafter_kv.results import Arguments

Place: TypeAlias = tuple[int, bytes]
"""A database and a key. Numbers beyond those of the databases stand for something else."""
Brought: TypeAlias = tuple[Result, Result]
"""What the two reads for a place have answered: RAFTER.DUMP and PEXPIRETIME for a key."""

NAMES: Final = DATABASES + 1
"""What is added to the number of a database in places that stand for the names of keys."""
JOINT_KEYLESS: Final = frozenset((b"DBSIZE", b"FLUSHALL", b"FLUSHDB", b"KEYS", b"RANDOMKEY"))
"""Commands without keys that a client may have in a transaction with joint commands. Scripts may
also use SCAN: what it returns as cursor means something to scripts alone."""
_NOT_JOINT: Final = "-ERR {} cannot be called from a script where there are several groups"


def names_reads(place: Place) -> list[list[bytes]]:
    """Return the commands that a group gets for one of the places that `AllKeys` needs."""
    number, text = place
    _, blank, pattern = text.partition(b" ")
    names = [b"KEYS", pattern] if blank else [b"DBSIZE"]
    return [with_mark(number - NAMES, command) for command in (names, [b"DBSIZE"])]


class AllKeys:
    """All keys of all groups, as far as the joint commands of a transaction ask for them."""

    __slots__ = ("_brought", "_databases", "_flushed", "_group_by_slot", "missing")

    def __init__(
        self,
        databases: Databases,
        brought: Mapping[Place, Brought],
        group_by_slot: Sequence[int],
    ) -> None:
        self._databases = databases
        self._brought = brought
        self._group_by_slot = group_by_slot
        self._flushed: dict[int, None] = {}
        self.missing: dict[int, list[Place]] = {}
        """By group, the places that were needed and not brought."""

    def execute(self, keyspace: KeySpace, command: Arguments, now_ms: int) -> Result:
        """Execute a command that names no key. It is an `Operation`."""
        name = command[0]
        (database,) = [number for number, each in self._databases.numbered() if each is keyspace]
        if name == b"KEYS":
            return [*self._find(database, command[1], now_ms)]
        if name == b"DBSIZE":
            return self._count(database)
        if name == b"RANDOMKEY":
            names = [*self._find(database, b"*", now_ms)]
            return names[keyspace.chance_of_write().below(len(names))] if names else None
        if name == b"SCAN":
            return self._scan(database, command, now_ms)
        if name not in (b"FLUSHDB", b"FLUSHALL"):
            return _NOT_JOINT.format(name.decode())
        result = OPERATIONS[name](keyspace, command, now_ms)
        if not is_error(result):
            flushed = range(DATABASES) if name == b"FLUSHALL" else (database,)
            self._flushed.update(dict.fromkeys(flushed))
            self._bring(database, None)
        return result

    def flushes(self) -> list[list[bytes]]:
        """Return the commands that each group gets before any that restores a key."""
        if len(self._flushed) == DATABASES:
            return [[b"FLUSHALL"]]
        return [with_mark(database, [b"FLUSHDB"]) for database in self._flushed]

    def _bring(self, database: int, pattern: bytes | None) -> list[Brought]:
        """Return what each group has said; take note of those that were not asked.

        That is the names that match a pattern, or their number for None.
        """
        found: list[Brought] = []
        for group in sorted(set(self._group_by_slot)):
            asked = b"%d" % group if pattern is None else b"%d %b" % (group, pattern)
            place = NAMES + database, asked
            brought = self._brought.get(place)
            if brought is None:
                self.missing.setdefault(group, []).append(place)
            else:
                found.append(brought)
        return found

    def _find(self, database: int, pattern: bytes, now_ms: int) -> dict[bytes, None]:
        """Return the names that match a pattern."""
        answers, keyspace = self._bring(database, pattern), self._databases.open(database)
        matches, known = compile_pattern(pattern), keyspace.brought or ()
        found = {key: None for key in keys_of(keyspace, now_ms) if matches(key)}
        if database not in self._flushed:
            for names, _ in answers:
                assert isinstance(names, list), "KEYS returns a list"
                for key in names:
                    if isinstance(key, bytes) and key not in known:
                        found[key] = None
        return found

    def _count(self, database: int) -> int:
        keyspace, count = self._databases.open(database), 0
        if database not in self._flushed:
            for _, keys in self._bring(database, None):
                assert isinstance(keys, int), "DBSIZE returns a number"
                count += keys
            for key in keyspace.brought or ():
                count -= self._brought[database, key][0] is not None
        return count + keyspace.key_count

    def _scan(self, database: int, command: Arguments, now_ms: int) -> Result:
        options = scan_options(command)
        if isinstance(options, str):
            return options
        listing = KeySpace()
        for key in self._find(database, options.pattern, now_ms):
            listing.put(key, b"")
        plain = [*command[:2], b"COUNT", b"%d" % options.keys_count]
        page = OPERATIONS[b"SCAN"](listing, plain, now_ms)
        if isinstance(page, Portions):
            page = page.whole()
        if isinstance(page, list) and options.type_name:
            position, keys = page
            assert isinstance(keys, list)
            keyspace, kind = self._databases.open(database), options.type_name
            page = [position, [key for key in keys if _is_of(keyspace, key, kind, now_ms)]]
        return page


def _is_of(keyspace: KeySpace, key: Result, name: str, now_ms: int) -> bool:
    assert isinstance(key, bytes)
    value = keyspace.look_at(key, now_ms)
    return value is not None and type_name(value) == name
