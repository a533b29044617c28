"""The indexes and aliases of a database. Changes are logged, so their results must not change.

Each function raises CommandError before it changes anything.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from rafter_core.features import SEARCH_RULES_LEVEL
from rafter_kv.data.search.language.arguments import Reader, error, shown, unsupported
from rafter_kv.data.search.language.schema import TEXT_FIELDS_MAX, Definition, Kind, schema_of
from rafter_kv.data.state.databases import entry_level
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.kinds.indexes import ALIASES, EXISTS, INDEXES
from rafter_kv.results import CommandError

INDEXES_MAX: Final = 1024
"""The indexes of a database, and also its aliases."""
NAME_BYTES_MAX: Final = 256
DEFINITIONS_BYTES_MAX: Final = 512 << 10

NO_SUCH_INDEX: Final = ": no such index"
UNKNOWN_TO_INFO: Final = "-Unknown index name"
UNKNOWN_TO_DROP: Final = "-Unknown Index name"
"""Redis OM compares the whole text of these two errors, including the case."""
_TOO_WIDE: Final = f"Schema is limited to {TEXT_FIELDS_MAX} TEXT fields without MAXTEXTFIELDS"


def resolve(keyspace: KeySpace, name: bytes) -> tuple[bytes, Definition]:
    """Return the name and the definition of an index, given its name or an alias."""
    (name,) = ALIASES.of(keyspace).get(name, (name,))
    definition = INDEXES.of(keyspace).get(name)
    if definition is None:
        raise error(shown(name) + NO_SUCH_INDEX)
    return name, definition


def definition_to_drop(keyspace: KeySpace, name: bytes) -> Definition:
    """Return the definition of the index that FT.DROPINDEX names."""
    try:
        return resolve(keyspace, name)[1]
    except CommandError:
        if entry_level(keyspace) < SEARCH_RULES_LEVEL:
            raise
        raise CommandError(UNKNOWN_TO_DROP) from None


def create(keyspace: KeySpace, name: bytes, words: Sequence[bytes]) -> None:
    """Apply FT.CREATE."""
    if name in INDEXES.of(keyspace):
        raise CommandError(f"-{EXISTS}")
    if name in ALIASES.of(keyspace):
        raise error("the name of the index is that of an alias")
    _check_new(name, len(INDEXES.of(keyspace)))
    if entry_level(keyspace) < SEARCH_RULES_LEVEL and _is_wide_unasked(tuple(words)):
        raise error(_TOO_WIDE)
    _define(keyspace, name, tuple(words))


def alter(keyspace: KeySpace, name: bytes, words: Sequence[bytes]) -> None:
    """Apply FT.ALTER."""
    name, old = resolve(keyspace, name)
    reader = Reader(words)
    if reader.accept(b"SKIPINITIALSCAN"):
        raise unsupported(b"SKIPINITIALSCAN")
    if not (reader.accept(b"SCHEMA") and reader.accept(b"ADD")):
        raise error("ALTER must be followed by SCHEMA ADD")
    new = (*old, *words[2:])
    if _is_wide_unasked(new) and not _is_wide_unasked(old):
        raise error(_TOO_WIDE)
    before, after = schema_of(old).fields, schema_of(new).fields
    if any(after[each] != field for each, field in before.items()):
        raise error(f"the name `{shown(words[2])}` would be read as an option of the last field")
    _define(keyspace, name, new)


def drop(keyspace: KeySpace, name: bytes) -> None:
    """Remove an index with its aliases."""
    name, _ = resolve(keyspace, name)
    INDEXES.set(keyspace, {each: w for each, w in INDEXES.of(keyspace).items() if each != name})
    ALIASES.set(keyspace, {each: w for each, w in ALIASES.of(keyspace).items() if w != (name,)})


def add_alias(keyspace: KeySpace, alias: bytes, name: bytes, may_replace: bool) -> None:
    """Apply FT.ALIASADD, or with `may_replace` FT.ALIASUPDATE."""
    name, _ = resolve(keyspace, name)
    aliases = ALIASES.of(keyspace)
    if alias in INDEXES.of(keyspace):
        raise error("Alias conflicts with an existing index name")
    if alias not in aliases:
        _check_new(alias, len(aliases))
    elif not may_replace:
        raise error("Alias already exists")
    ALIASES.set(keyspace, {**aliases, alias: (name,)})


def delete_alias(keyspace: KeySpace, alias: bytes) -> None:
    """Apply FT.ALIASDEL."""
    aliases = ALIASES.of(keyspace)
    if alias not in aliases:
        raise error("Alias does not exist")
    ALIASES.set(keyspace, {each: words for each, words in aliases.items() if each != alias})


def _is_wide_unasked(definition: Definition) -> bool:
    schema = schema_of(definition)
    texts = sum(field.kind is Kind.TEXT for field in schema.fields.values())
    return texts > TEXT_FIELDS_MAX and b"MAXTEXTFIELDS" not in schema.flags


def _check_new(name: bytes, count: int) -> None:
    if len(name) > NAME_BYTES_MAX:
        raise error(f"the name of an index or alias has at most {NAME_BYTES_MAX} bytes")
    if count >= INDEXES_MAX:
        raise error(f"a database has at most {INDEXES_MAX} indexes, and as many aliases")


def _define(keyspace: KeySpace, name: bytes, definition: Definition) -> None:
    schema_of(definition)
    indexes = {**INDEXES.of(keyspace), name: definition}
    if sum([sum(map(len, w)) + len(w) for w in indexes.values()]) > DEFINITIONS_BYTES_MAX:
        raise error(f"the definitions of a database have at most {DEFINITIONS_BYTES_MAX} bytes")
    INDEXES.set(keyspace, indexes)
