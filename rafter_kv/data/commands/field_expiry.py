"""Hash field expiration: the HEXPIRE and HTTL families, HGETEX, HSETEX and HGETDEL."""

from typing import Final

from rafter_core.features import FIELD_EXPIRY_LEVEL
from rafter_core.slices import Incremental
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.absolute_times import shifted
from rafter_kv.data.commands.arguments import INTEGER_MAX, parse_integer, require_integer
from rafter_kv.data.commands.declare import GROW_FAST, READ_FAST, VARIES, WRITE_FAST, data_commands
from rafter_kv.data.commands.hash_access import read_hash, take_hash
from rafter_kv.data.commands.long_commands import incremental, run_inline
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.expiring_hash import (
    DEADLINE_MAX,
    ExpiringHash,
    as_expiring,
    with_packed_deadline,
)
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.results import Arguments, CommandError, PagedArray, Result, invalid_expire, printable

_NO_FIELD: Final = -2
_NO_DEADLINE: Final = -1
_DELETED: Final = 2
_EXPIRE_UNITS: Final = {
    b"HEXPIRE": b"EX",
    b"HPEXPIRE": b"PX",
    b"HEXPIREAT": b"EXAT",
    b"HPEXPIREAT": b"PXAT",
}
_UNITS: Final = (b"EX", b"PX", b"EXAT", b"PXAT")
_REWRITTEN_BYTES_MAX: Final = 1024
_NO_FIELDS: Final = "-ERR Mandatory argument FIELDS is missing or not at the right position"
_MISMATCH: Final = "-ERR The `numfields` parameter must match the number of arguments"

command: Final = data_commands(
    group="hash", complexity="O(N) where N is the number of fields given.", level=FIELD_EXPIRY_LEVEL
)


class FieldOptions:
    """The parsed arguments. The fields, in HSETEX with their values, are at `first` up to `end`."""

    __slots__ = ("condition", "deadline_ms", "end", "expiry", "first", "time_at")

    def __init__(self) -> None:
        self.first = self.end = 0
        self.condition = b""
        """NX, XX, GT, LT, FNX, FXX, or empty."""
        self.expiry = b""
        """EX, PX, EXAT, PXAT, KEEPTTL, PERSIST, or empty."""
        self.time_at = 0
        """The position of the time, 0 if there is none."""
        self.deadline_ms = 0

    def sets_one_deadline(self, now_ms: int) -> bool:
        """Return whether a single field gets a future deadline, without a condition."""
        return self.deadline_ms > now_ms and not self.condition and self.end == self.first + 1


def parse_fields(arguments: Arguments, now_ms: int) -> FieldOptions:
    """Parse any of these commands. Raises CommandError."""
    name, options = arguments[0], FieldOptions()
    if name in _EXPIRE_UNITS:
        options.expiry = _EXPIRE_UNITS[name]
        _parse_time(arguments, 2, options, now_ms)
        _parse_expire(arguments, options)
    elif name in (b"HGETEX", b"HSETEX"):
        _parse_get_or_set(arguments, options, now_ms)
    else:
        if arguments[2].upper() != b"FIELDS":
            raise CommandError(_NO_FIELDS)
        count = _count(arguments, 3, "Number of fields must be a positive integer", INTEGER_MAX)
        options.first, options.end = 4, 4 + count
        if options.end != len(arguments):
            raise CommandError(_MISMATCH)
    return options


def _parse_expire(arguments: Arguments, options: FieldOptions) -> None:
    at, conditions = 3, 0
    while at < len(arguments):
        word = arguments[at].upper()
        if word == b"FIELDS":
            if options.first:
                raise CommandError("-ERR FIELDS keyword specified multiple times")
            if at >= len(arguments) - 2:
                raise CommandError("-ERR FIELDS requires at least numfields and one field argument")
            count = _count(arguments, at + 1, "Parameter `numFields` should be greater than 0")
            at = _take_fields(arguments, at, count, options)
        elif word in (b"NX", b"XX", b"GT", b"LT"):
            conditions += word != options.condition
            options.condition = word
            at += 1
        else:
            raise CommandError(f"-ERR unknown argument: {printable(arguments[at])}")
    if not options.first:
        raise CommandError("-ERR missing FIELDS argument")
    if conditions > 1:
        raise CommandError("-ERR Multiple condition flags specified")


def _parse_get_or_set(arguments: Arguments, options: FieldOptions, now_ms: int) -> None:
    is_set = arguments[0] == b"HSETEX"
    timeless = b"KEEPTTL" if is_set else b"PERSIST"
    at = 2
    while at < len(arguments):
        word = arguments[at].upper()
        if word == b"FIELDS":
            if options.first:
                raise CommandError("-ERR FIELDS keyword specified multiple times")
            if at + 1 >= len(arguments):
                raise CommandError("-ERR wrong number of arguments")
            count = _count(arguments, at + 1, "invalid number of fields")
            at = _take_fields(arguments, at, 2 * count if is_set else count, options)
            continue
        if word in _UNITS or word == timeless:
            if options.expiry:
                names = f"EX, PX, EXAT, PXAT or {timeless.decode()}"
                raise CommandError(f"-ERR Only one of {names} arguments can be specified")
            options.expiry = word
            if word != timeless:
                at += 1
                _parse_time(arguments, at, options, now_ms)
        elif is_set and word in (b"FNX", b"FXX"):
            if options.condition:
                raise CommandError("-ERR Only one of FXX or FNX arguments can be specified")
            options.condition = word
        else:
            raise CommandError(f"-ERR unknown argument: {printable(arguments[at])}")
        at += 1
    if not options.first:
        raise CommandError("-ERR missing FIELDS argument")


def _count(arguments: Arguments, at: int, error: str, count_max: int = (1 << 31) - 1) -> int:
    count = parse_integer(arguments[at])
    if count is None or not 1 <= count <= count_max:
        raise CommandError(f"-ERR {error}")
    return count


def _take_fields(arguments: Arguments, at: int, count: int, options: FieldOptions) -> int:
    """Parse the clause that begins at `at`, and return the position after it."""
    options.first, options.end = at + 2, at + 2 + count
    if options.end > len(arguments):
        raise CommandError("-ERR wrong number of arguments")
    return options.end


def _parse_time(arguments: Arguments, at: int, options: FieldOptions, now_ms: int) -> None:
    if at == len(arguments):
        raise CommandError("-ERR missing expire time")
    amount = require_integer(arguments[at])
    if amount < 0:
        raise CommandError("-ERR invalid expire time, must be >= 0")
    deadline_ms = amount * 1000 if options.expiry.startswith(b"E") else amount
    if not options.expiry.endswith(b"AT"):
        deadline_ms += now_ms
    if deadline_ms > DEADLINE_MAX:
        raise CommandError(invalid_expire(arguments[0]))
    options.time_at, options.deadline_ms = at, deadline_ms


class _Write:
    """One write to the named fields of a hash, which may not exist."""

    def __init__(
        self, keyspace: KeySpace, key: bytes, fields: HashValue, options: FieldOptions, now_ms: int
    ) -> None:
        self._keyspace = keyspace
        self._key = key
        self._fields = fields
        self._options = options
        self._now_ms = now_ms
        self._exists = len(fields) > 0
        self._event = b""

    def each_field(self, arguments: Arguments) -> Incremental[Result]:
        """Execute a command that has a result for each field."""
        options, results, name = self._options, PagedArray(), arguments[0]
        for at in range(options.first, options.end):
            field = arguments[at]
            yield 2 * self._fields.table.change_cost
            value = self._fields.get_at(field, self._now_ms)
            if name in _EXPIRE_UNITS:
                results.append(_NO_FIELD if value is None else self._expire_if_allowed(field))
            elif name == b"HPERSIST":
                results.append(_NO_FIELD if value is None else self._persist(field))
            else:
                results.append(value)
                if value is not None and (options.time_at or name == b"HGETDEL"):
                    self._expire(field)
                elif value is not None and options.expiry:
                    self._persist(field)
        if self._event:
            self._keyspace.changed(self._key, self._fields, self._event)
        return results.result()

    def set_fields(self, arguments: Arguments) -> Incremental[Result]:
        """Execute HSETEX."""
        options, now_ms = self._options, self._now_ms
        for at in range(options.first, options.end if options.condition else 0, 2):
            if (self._fields.get_at(arguments[at], now_ms) is None) != (
                options.condition == b"FNX"
            ):
                return 0
            yield 1
        for at in range(options.first, options.end, 2):
            fields, field = self._fields, arguments[at]
            yield 2 * fields.table.change_cost
            if 0 < fields.deadline_ms(field) <= now_ms:
                fields.remove(field)
            fields.put(field, arguments[at + 1])
            if options.time_at:
                self._expire(field)
            elif not options.expiry:
                fields.persist(field)
        keyspace, key = self._keyspace, self._key
        if len(self._fields):
            keyspace.changed(key, self._fields, b"hset")
            if self._event:
                keyspace.notify(self._event, key)
            return 1
        for event in [b"hset"] if self._exists else [b"new", b"hset"]:
            keyspace.notify(event, key)
        keyspace.changed(key, self._fields, self._event)
        if not self._exists:
            keyspace.notify(b"del", key)
        return 1

    def _persist(self, field: bytes) -> int:
        if not self._fields.persist(field):
            return _NO_DEADLINE
        self._event = b"hpersist"
        return 1

    def _expire_if_allowed(self, field: bytes) -> int:
        condition, deadline_ms = self._options.condition, self._options.deadline_ms
        old_ms = self._fields.deadline_ms(field)
        if not old_ms:
            is_allowed = condition not in (b"XX", b"GT")
        elif condition in (b"GT", b"LT"):
            is_allowed = deadline_ms > old_ms if condition == b"GT" else deadline_ms < old_ms
        else:
            is_allowed = condition != b"NX"
        return self._expire(field) if is_allowed else 0

    def _expire(self, field: bytes) -> int:
        """Set the deadline of the command; delete the field if that has passed, or without one."""
        fields, deadline_ms = self._fields, self._options.deadline_ms
        if deadline_ms <= self._now_ms:
            fields.remove(field)
            self._event = b"hdel"
            return _DELETED
        expiring: ExpiringHash = as_expiring(fields)
        if self._exists and expiring is not fields:
            self._keyspace.renew(self._key, expiring)
        expiring.set_deadline(field, deadline_ms)
        self._fields, self._event = expiring, b"hexpire"
        return 1


def _expire_packed(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """Set the deadline of one field of an idle hash, which stays packed; None in other cases."""
    key = arguments[1]
    value = keyspace.table.get(key)
    if not isinstance(value, PackedCollection) or len(value.data) > _REWRITTEN_BYTES_MAX:
        return None
    if 0 < keyspace.table.found_ms <= now_ms:
        return None
    index = keyspace.field_deadlines  # has only the hashes with deadlines
    if index is None or (index.get(keyspace.table.bucket_of(key), key) or 0) <= now_ms:
        return None
    options = parse_fields(arguments, now_ms)
    if not options.sets_one_deadline(now_ms):
        return None
    changed = with_packed_deadline(value.data, arguments[options.first], options.deadline_ms)
    if changed is None:
        return None
    keyspace.replace(key, PackedCollection(value.number, changed[0]), b"hexpire")
    return [changed[1] if arguments[0] == b"HGETEX" else 1]


def _shift_times(arguments: Arguments, ahead_ms: int) -> Arguments:
    try:
        options = parse_fields(arguments, 0)
    except CommandError:
        return arguments  # the state machine rejects it
    if not options.expiry.endswith(b"AT"):
        return arguments
    return shifted(arguments, options.time_at, options.expiry, ahead_ms)


@command(b"HEXPIRE", -6, WRITE_FAST, "7.4.0",
         "Sets the expiration of hash fields in seconds from now.",
         access=Access.WRITE)  # fmt: skip
@command(b"HEXPIREAT", -6, WRITE_FAST, "7.4.0",
         "Sets the expiration of hash fields to a Unix time in seconds.", access=Access.WRITE,
         shift_times=_shift_times)  # fmt: skip
@command(b"HGETDEL", -5, WRITE_FAST, "8.0.0",
         "Returns the values of hash fields and deletes the fields.")  # fmt: skip
@command(b"HGETEX", -5, WRITE_FAST, "8.0.0",
         "Returns the values of hash fields and sets or removes their expiration.",
         shift_times=_shift_times)  # fmt: skip
@command(b"HPERSIST", -5, WRITE_FAST, "7.4.0", "Removes the expiration of hash fields.",
         access=Access.WRITE)  # fmt: skip
@command(b"HPEXPIRE", -6, WRITE_FAST, "7.4.0",
         "Sets the expiration of hash fields in milliseconds from now.",
         access=Access.WRITE)  # fmt: skip
@command(b"HPEXPIREAT", -6, WRITE_FAST, "7.4.0",
         "Sets the expiration of hash fields to a Unix time in milliseconds.", access=Access.WRITE,
         shift_times=_shift_times)  # fmt: skip
def change(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """HEXPIRE and its like, HPERSIST, HGETEX and HGETDEL: key [options] FIELDS count field…."""
    result = _expire_packed(keyspace, arguments, now_ms)
    if result is not None:
        return result
    fields = take_hash(keyspace, arguments[1], (), now_ms) or HashValue()
    options = parse_fields(arguments, now_ms)
    if isinstance(fields, ExpiringHash) and options.sets_one_deadline(now_ms):
        value = fields.get_at(arguments[options.first], now_ms)
        if value is not None:
            fields.set_deadline(arguments[options.first], options.deadline_ms)
            keyspace.changed(arguments[1], fields, b"hexpire")
            return [value if arguments[0] == b"HGETEX" else 1]
    write = _Write(keyspace, arguments[1], fields, options, now_ms)
    return run_inline(write.each_field(arguments))


@command(b"HSETEX", -6, GROW_FAST, "8.0.0",
         "Sets hash fields, with an optional condition and expiration.", access=Access.WRITE,
         shift_times=_shift_times)  # fmt: skip
def hsetex(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """HSETEX key [FNX | FXX] [EX | PX | EXAT | PXAT time | KEEPTTL] FIELDS count field value…."""
    options = parse_fields(arguments, now_ms)
    fields = take_hash(keyspace, arguments[1], (), now_ms) or HashValue()
    write = _Write(keyspace, arguments[1], fields, options, now_ms)
    return run_inline(write.set_fields(arguments))


@command(b"HEXPIRETIME", -5, READ_FAST, "7.4.0",
         "Returns the expiration of hash fields as a Unix time in seconds.",
         reply_unit_ms=1000)  # fmt: skip
@command(b"HPEXPIRETIME", -5, READ_FAST, "7.4.0",
         "Returns the expiration of hash fields as a Unix time in milliseconds.",
         reply_unit_ms=1)  # fmt: skip
@command(b"HPTTL", -5, READ_FAST, "7.4.0",
         "Returns the time to live of hash fields in milliseconds.", tips=VARIES,
         traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"HTTL", -5, READ_FAST, "7.4.0", "Returns the time to live of hash fields in seconds.",
         tips=VARIES, traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def httl(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """HTTL, HPTTL, HEXPIRETIME, HPEXPIRETIME key FIELDS count field…. Seconds are rounded up."""
    fields = read_hash(keyspace, arguments[1], now_ms) or HashValue()
    first = parse_fields(arguments, now_ms).first
    unit_ms = 1 if arguments[0].startswith(b"HP") else 1000
    since_ms = now_ms if arguments[0].endswith(b"TTL") else 0
    results: list[Result] = []
    for at in range(first, len(arguments)):
        deadline_ms = fields.deadline_ms(arguments[at])
        if deadline_ms > now_ms:
            results.append((deadline_ms - since_ms + unit_ms - 1) // unit_ms)
        else:
            is_missing = fields.get_at(arguments[at], now_ms) is None
            results.append(_NO_FIELD if is_missing else _NO_DEADLINE)
        yield 1
    return results
