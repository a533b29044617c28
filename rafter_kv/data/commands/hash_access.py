"""How commands reach a hash, so that they never see an expired field."""

from collections.abc import Callable

from rafter_core.slices import STEPS_PER_TURN, Incremental
from rafter_kv.costs import INLINE_BUDGET
from rafter_kv.data.commands.long_commands import run_inline
from rafter_kv.data.state.expired_fields import remove_named_fields, removing_named_fields
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.results import WRONG_TYPE, Arguments, CommandError, LongCommand, Result


def _as_hash(value: Value | None) -> HashValue | None:
    if value is None or isinstance(value, HashValue):
        return value
    raise CommandError(WRONG_TYPE)


def read_hash(keyspace: KeySpace, key: bytes, now_ms: int) -> HashValue | None:
    """Return a hash for `get_at` or `of_live_fields`. Raises CommandError for another type."""
    return _as_hash(keyspace.read(key, now_ms))


def take_hash(keyspace: KeySpace, key: bytes, names: Arguments, now_ms: int) -> HashValue | None:
    """Return a hash for a write; none of `names` is an expired field of it. Raises CommandError."""
    fields = _as_hash(keyspace.take(key, now_ms))
    if isinstance(fields, ExpiringHash) and remove_named_fields(fields, names, now_ms):
        keyspace.changed(key, fields, b"hexpired")
    return fields


def changing_hash(
    keyspace: KeySpace,
    arguments: Arguments,
    now_ms: int,
    change: Callable[[KeySpace, Arguments, HashValue | None], Result],
) -> Incremental[Result]:
    """Do as `take_hash` for a command with many arguments, and then execute its `change`."""
    fields = _as_hash(keyspace.take(arguments[1], now_ms))
    if isinstance(fields, ExpiringHash):
        has_removed = yield from removing_named_fields(fields, arguments, now_ms)
        if has_removed:
            keyspace.changed(arguments[1], fields, b"hexpired")
    return (yield from _finishing(change(keyspace, arguments, fields)))


def of_live_fields(fields: HashValue, now_ms: int, read: Callable[[HashValue], Result]) -> Result:
    """Apply `read` to a hash without its expired fields."""
    if isinstance(fields, ExpiringHash) and fields.expired_count(now_ms):
        return run_inline(_reading_copy(fields, now_ms, read))
    return read(fields)


def _reading_copy(
    fields: ExpiringHash, now_ms: int, read: Callable[[HashValue], Result]
) -> Incremental[Result]:
    live = yield from fields.without_expired(now_ms)
    return (yield from _finishing(read(live)))


def _finishing(result: Result) -> Incremental[Result]:
    if isinstance(result, LongCommand):
        for _ in range(INLINE_BUDGET // STEPS_PER_TURN):  # what it has spent so far
            yield STEPS_PER_TURN
        return (yield from result.executed())
    return result
