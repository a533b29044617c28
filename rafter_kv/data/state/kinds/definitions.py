"""Group state in the form of named definitions in each database, such as those of indexes.

They belong to the database's keyspace: SWAPDB moves them, and a flush drops them. Every group that
owns slots has the same, so the commands that change them must be writes to all groups.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeAlias

import msgspec

from rafter_kv.data.state.databases import Databases, with_database
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.kinds.state_kind import Sent, StateKind

Words: TypeAlias = tuple[bytes, ...]
_Item: TypeAlias = tuple[int, bytes, Words]
"""The database, the name and the definition."""


class Definitions:
    """One kind of definitions. Register its `kind`.

    A migration sends all of them in one record, so their commands must limit their total size.
    """

    def __init__(
        self,
        *,
        name: str,
        level: int,
        code: int,
        commands: Callable[[bytes, Words], Iterable[Words]],
        exists_errors: tuple[str, ...],
        conflict: Callable[[Callable[..., Any], Words], str | None] = lambda _call, _command: None,
    ) -> None:
        """`code` numbers both frames and records. `commands` create one definition again."""
        self._commands = commands
        self.kind = StateKind(
            name=name,
            level=level,
            frame=code,
            save=self._items,
            load=self._load,
            digest=lambda databases: [
                (msgspec.msgpack.encode([code, *item[:2]]), msgspec.msgpack.encode(item[2]))
                for item in self._items(databases)
            ],
            record=code,
            sent=Sent.AHEAD_TO_NEW_GROUP,
            send=lambda databases: [self._items(databases)],
            receive=self._replace,
            clear=lambda databases: self._replace(databases, []),
            commands=self._restoring,
            names=lambda databases: [b"%d %b" % item[:2] for item in self._items(databases)],
            exists_errors=exists_errors,
            conflict=conflict,
        )

    def of(self, keyspace: KeySpace) -> Mapping[bytes, Words]:
        """Return a database's definitions, oldest first. Later changes do not affect the result."""
        return keyspace.definitions.get(self.kind.name, {})

    def set(self, keyspace: KeySpace, definitions: Mapping[bytes, Words]) -> None:
        """Replace a database's definitions. Do not change the mapping afterwards."""
        keyspace.definitions[self.kind.name] = definitions

    def _items(self, databases: Databases) -> list[_Item]:
        return [
            (number, name, words)
            for number, keyspace in databases.numbered()
            for name, words in self.of(keyspace).items()
        ]

    def _load(self, databases: Databases, item: list[Any]) -> None:
        number, name, words = item
        keyspace = databases.open(number)
        self.set(keyspace, {**self.of(keyspace), name: tuple(words)})

    def _replace(self, databases: Databases, items: list[Any]) -> None:
        by_database: dict[int, dict[bytes, Words]] = {at: {} for at, _ in databases.numbered()}
        for number, name, words in items:
            by_database.setdefault(number, {})[name] = tuple(words)
        for number, definitions in by_database.items():
            self.set(databases.open(number), definitions)

    def _restoring(self, databases: Databases) -> list[Words]:
        return [
            tuple(with_database(number, [*command]))
            for number, name, words in self._items(databases)
            for command in self._commands(name, words)
        ]
