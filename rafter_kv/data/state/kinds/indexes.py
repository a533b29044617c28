"""The records of search indexes and their aliases."""

from collections.abc import Callable
from typing import Any, Final

from rafter_core.features import SEARCH_LEVEL
from rafter_kv.data.state.kinds.definitions import Definitions, Words

EXISTS: Final = "Index already exists"
"""As in Redis, this error has no code. Programs compare the whole text."""
DEFINITION_FIELD: Final = b"rafter_definition"
"""The field of FT.INFO that has the definition."""


def _conflict(call: Callable[..., Any], command: Words) -> str | None:
    _, name, *words = command
    reply = call(b"FT.INFO", name)
    fields = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
    if fields[DEFINITION_FIELD] == words:
        return None
    return (
        f"the index {name.decode(errors='replace')!r} exists with another definition: "
        "remove it with FT.DROPINDEX, and restore again"
    )


INDEXES: Final = Definitions(
    name="indexes",
    level=SEARCH_LEVEL,
    code=32,
    commands=lambda name, words: [(b"FT.CREATE", name, *words)],
    exists_errors=(EXISTS,),
    conflict=_conflict,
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
