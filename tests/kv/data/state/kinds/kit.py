"""A kind of group state that only tests have, and its command."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.kinds import registry
from rafter_kv.data.state.kinds.definitions import Definitions
from rafter_kv.data.state.kinds.registry import STATE_KINDS, register
from rafter_kv.results import OK, Arguments, Result

RULES = Definitions(
    name="rules",
    level=FEATURE_LEVEL,
    code=200,
    commands=lambda name, words: [(b"RULE", name, *words)],
    exists_errors=("ERR Rule exists",),
)


def rule(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    RULES.set(keyspace, {**RULES.of(keyspace), arguments[1]: tuple(arguments[2:])})
    return OK


@contextmanager
def knowing_rules() -> Iterator[None]:
    with ExitStack() as stack:
        for table in (STATE_KINDS, registry.BY_FRAME, registry.BY_RECORD):
            stack.enter_context(patch.dict(table))
        stack.enter_context(patch.dict(OPERATIONS, {b"RULE": rule}))
        register(RULES.kind)
        yield
