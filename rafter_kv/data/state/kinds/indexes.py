"""The records of search indexes and their aliases."""

from typing import Final

from rafter_core.features import SEARCH_LEVEL
from rafter_kv.data.state.kinds.definitions import Definitions

INDEXES: Final = Definitions(
    name="indexes",
    level=SEARCH_LEVEL,
    code=32,
    commands=lambda name, words: [(b"FT.CREATE", name, *words)],
    exists_errors=("ERR Index already exists",),
)
"""The further arguments of FT.CREATE, followed by the fields of each FT.ALTER."""

ALIASES: Final = Definitions(
    name="aliases",
    level=SEARCH_LEVEL,
    code=33,
    commands=lambda alias, words: [(b"FT.ALIASUPDATE", alias, *words)],
    exists_errors=(),
)
"""The name of the index."""
