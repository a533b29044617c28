"""One database as commands see it: expiration, copy-on-write, and reports of each change.

`rafter_kv.data.state.table` stores the keys. Small collections are unpacked while they are in use.

No method reads a clock; the time is always an argument.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sized
from typing import Final, TypeAlias

from mypy_extensions import mypyc_attr

from rafter_kv.costs import BYTES_PER_STEP, COPIES
from rafter_kv.data.state.change_journal import ChangeJournal
from rafter_kv.data.state.deadlines import Deadlines, earlier
from rafter_kv.data.state.event_sink import EventSink
from rafter_kv.data.state.feed_set import FeedSet
from rafter_kv.data.state.key_changes import CHANGED, EXPIRED, FLUSHED, REMOVED, KeyChange
from rafter_kv.data.state.key_usage import KeyUsage
from rafter_kv.data.state.removed import RemovedKeys
from rafter_kv.data.state.scripts import ScriptStore
from rafter_kv.data.state.seeded_random import SeededRandom
from rafter_kv.data.state.slot_state import MovingSlots, SlotState
from rafter_kv.data.state.table.frozen_keys import SNAPSHOT, FrozenKeys
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.data.state.table.key_table import KEEP, KeyTable
from rafter_kv.data.state.table.records import keys_in
from rafter_kv.data.state.unpacked_keys import TINY_BYTES, UnpackedKeys
from rafter_kv.data.types.data_type import EXPIRING_HASH
from rafter_kv.data.values.collection import Collection, Value
from rafter_kv.data.values.long_string import LONG_BYTES, LongString
from rafter_kv.data.values.packed_collection import PackedCollection, pack, type_of
from rafter_kv.results import WRONG_TYPE, Arguments, CommandError, Result

Text: TypeAlias = bytes | LongString
"""A string, for commands that use only a part of it."""

VALUE_BYTES_MAX: Final = 16 << 20
"""The maximum size of a value. All replicas must agree on it."""

LIVE_BYTES_MAX: Final = 16 << 20
"""The default memory budget for a keyspace's unpacked small collections."""
LARGE_BYTES: Final = 1 << 20
"""The total size of collections that one entry may free at once."""
_UNPACKED_OVERLAY_BYTES: Final = 64 << 10
"""A smaller overlay packs nothing, as it ends soon. A larger one must predict the memory needed."""
_SMALL_BYTES: Final = 8 << 10
"""A collection of this size is freed in one step in any case."""
_READ: Final = 0
_WRITE: Final = 1
_WHOLE: Final = 2


class _Epoch:
    """Counts freezes. A collection with an earlier `epoch` may be in a frozen view.

    All keyspaces share it, because collections move between them.
    """

    def __init__(self) -> None:
        self.number = 0


_EPOCH: Final = _Epoch()


def type_name(value: Value) -> str:
    """Return a value's type, as TYPE reports it."""
    return "string" if isinstance(value, bytes) else type_of(value).name


def _text(value: Value | None) -> Text | None:
    if value is None or isinstance(value, (bytes, LongString)):
        return value
    raise CommandError(WRONG_TYPE)


def _free(_parts: list[Sized]) -> None:
    """Do nothing: the parts are freed when the caller drops them."""


@mypyc_attr(allow_interpreted_subclasses=True)
class ScriptHost:
    """Executes script commands. Each state machine has one."""

    __slots__ = ()

    def execute(self, keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
        """Execute a command such as EVAL, whose canonical name is at [0]."""
        raise NotImplementedError


class Siblings:
    """The databases of a group, as seen by commands that use several."""

    __slots__ = ()

    feeds: FeedSet
    migration: SlotState
    scripts: ScriptStore
    script_host: ScriptHost | None
    """Runs the scripts."""
    keep_image: Callable[[bytes], None]
    """Keeps a snapshot of all databases for the named backup. Not replicated."""
    mark: Callable[[bytes], None]
    """Called with the name of each RAFTER.MARK as it executes. Not replicated state."""
    set_writer: Callable[[bytes], None]
    """Receives the argument of each RAFTER.WRITER. Not replicated."""

    def open(self, number: int) -> KeySpace:
        """Return a database's keyspace, creating it if necessary."""
        raise NotImplementedError

    def find(self, number: int) -> KeySpace:
        """Return the key space of a database for reading."""
        raise NotImplementedError

    def repeat_reads(self, is_so: bool) -> bool:
        """Turn deterministic reads on or off; return the previous setting."""
        raise NotImplementedError

    def swap(self, one: int, other: int) -> None:
        """Exchange two databases."""
        raise NotImplementedError

    def clear(self) -> None:
        """Remove all keys of all databases."""
        raise NotImplementedError


class KeySpace:
    """Keys, values and deadlines of one group.

    One owner changes it. Readers of `table` must hide keys past their deadline themselves, and
    change none. A mutation names its keyspace `event` as Redis does; b"" emits none.

    `hits` and `misses` count key lookups, and `expired` counts expirations. These statistics are
    not replicated.
    """

    __slots__ = (
        "_draws",
        "_dropped_bytes",
        "_random_reads",
        "_unpacked",
        "awaited",
        "changes",
        "copy_cost",
        "databases",
        "entry",
        "events",
        "expired",
        "field_deadlines",
        "hits",
        "journal",
        "lazy_free",
        "live_bytes_max",
        "may_pack_densely",
        "misses",
        "moving",
        "moving_counts",
        "number",
        "on_miss",
        "repeats_reads",
        "seed",
        "seen_expiry_ms",
        "table",
        "touched",
        "usage",
        "views",
        "watched",
    )

    def __init__(self, table: KeyTable | None = None) -> None:
        self.table = KeyTable() if table is None else table
        self.views: list[FrozenKeys | None] = [None, None]
        """By purpose. Another thread may close a view at any time."""
        self.copy_cost = 0
        """What `call_metered` has not charged yet. Not replicated."""
        self.field_deadlines: Deadlines | None = None
        """For each hash, the earliest deadline of its fields; None until a field has one."""
        self.usage: KeyUsage | None = None
        """None unless there is an eviction policy. Not replicated."""
        self.hits = self.misses = self.expired = 0
        self.seen_expiry_ms = 0
        """An upper bound of the passed deadlines that lookups have met. Not replicated."""
        # Frees removed values incrementally, since a million keys take long.
        self.lazy_free: Callable[[list[Sized]], None] = _free
        self.databases: Siblings
        """The databases of the group, of which this key space is one."""
        self.awaited: set[bytes] = set()
        """The keys of blocked clients. Like `touched`, not replicated state."""
        self.touched: dict[bytes, None] = {}
        """The awaited keys whose members have changed."""
        self._unpacked = UnpackedKeys()
        self.live_bytes_max = LIVE_BYTES_MAX
        self.may_pack_densely = False
        """Whether all nodes can read dense arrays, which then reach snapshots and migrations."""
        self.entry = 0
        """The index of the log entry that is being applied."""
        self._draws = self._dropped_bytes = 0
        self._random_reads = 0
        self.on_miss: Callable[[KeySpace, bytes], bool] | None = None
        """In an overlay: tries to fetch a missing key, and returns whether it succeeded."""
        self.seed: int | None = None
        """Decides the random choice of the present write, instead of its position in the log."""
        self.changes: list[KeyChange] | None = None
        """Records each change; None while nothing needs them."""
        self.events: EventSink | None = None
        """Receives keyspace events; None while they are off."""
        self.journal: ChangeJournal | None = None
        self.watched: OrderedDict[bytes, int] = OrderedDict()
        """Version numbers of watched keys, removed when they change. Not replicated: see
        `rafter_kv.data.state.watched_keys`."""
        self.repeats_reads = False
        """Whether reads must give the same result on all replicas, whose key order may differ.
        Set while a transaction is applied from the log."""
        self.number = 0
        """The database number."""
        self.moving: MovingSlots | None = None
        self.moving_counts: list[int] = []
        """By bucket, how many keys are in the slots that are `moving`."""

    @property
    def key_count(self) -> int:
        """The number of keys, including expired ones that are not removed yet, as in Redis."""
        return self.table.key_count

    @property
    def expires_count(self) -> int:
        """The number of keys with a deadline."""
        return self.table.expires_count

    @property
    def used_bytes(self) -> int:
        """An estimate of the memory of keys, values and deadlines."""
        return self.table.used_bytes

    @property
    def is_frozen(self) -> bool:
        """Whether any view is open."""
        return any(view is not None for view in self.views)

    @property
    def hidden_count(self) -> int:
        """How many of the keys are in slots that the group does not own."""
        moving = self.moving
        return sum(self.moving_counts) if moving is not None and moving.is_hidden else 0

    def set_moving(self, moving: MovingSlots | None) -> None:
        """Begin or end a migration. None of the present keys count as moving."""
        self.moving, self.moving_counts = moving, [] if moving is None else [0] * BUCKET_COUNT

    def load_pages(self, number: int, first: int, pages: list[bytes]) -> None:
        """Adopt pages of a snapshot: see `KeyTable.load_pages`."""
        self.table.load_pages(number, first, pages)
        moving = self.moving
        if moving is not None and number < moving.counted:
            self.moving_counts[number] = self.table.count_slots(number, moving.mask)

    def import_hidden(self, number: int, page: bytes) -> int:
        """Store the records of a bucket that a slot migration brings; return how many are new."""
        if self.usage is not None or self.is_frozen:
            for key in keys_in(page):
                self._keep(key)
                if self.usage is not None:
                    self.usage.stored(number, key, True)
        added = self.table.add_records(number, page)
        self.moving_counts[number] += added
        return added

    def remove_hidden(self, number: int) -> None:
        """Remove the keys of a bucket that a slot migration hides."""
        assert self.moving is not None, "only a migration hides keys"
        table, mask = self.table, self.moving.mask
        for key in table.slot_objects(number, mask):
            self._remove(key)
        if self.usage is not None or self.is_frozen:
            for key in keys_in(b"".join(table.slot_records(number, mask))):
                self._keep(key)
                if self.usage is not None:
                    self.usage.forget(number, key)
        table.remove_slot_records(number, mask)
        self.moving_counts[number] = 0

    def note_command(self, command: Arguments, now_ms: int) -> None:
        """Tell the observer of moving keys, if there is one, which command is applied next."""
        moving = self.moving
        if moving is not None and moving.observer is not None:
            moving.observer.command_begins(command, now_ms, self._next_seed())

    def _moving_replaced(self, number: int, key: bytes, added: int) -> None:
        moving = self.moving
        if moving is not None and moving.has(key):
            if number < moving.counted:
                self.moving_counts[number] += added
            if moving.observer is not None:
                moving.observer.replaced(self.number, key)

    def _moving_touched(self, key: bytes, is_changed: bool) -> None:
        moving = self.moving
        if moving is not None and moving.observer is not None and moving.has(key):
            moving.observer.touched(self.number, key, is_changed)

    def _next_seed(self) -> int:
        return self.entry << 24 ^ self._draws + 1 if self.seed is None else self.seed

    def rng_for_write(self) -> SeededRandom:
        """Return the generator for one write: the same at all replicas."""
        rng = SeededRandom(self._next_seed())
        self._draws += self.seed is None
        return rng

    def rng_for_read(self) -> SeededRandom:
        """Return the generator for a read. Only one replica runs it, unless `repeats_reads`."""
        if self.repeats_reads:
            return self.rng_for_write()
        self._random_reads += 1
        return SeededRandom(-(self.entry << 24 ^ self._random_reads))

    def begin_entry(self, index: int) -> None:
        """Record the index of the log entry that is applied next."""
        self.entry = index
        self.copy_cost = self._draws = self._dropped_bytes = 0

    def freeze(self, purpose: int = SNAPSHOT) -> FrozenKeys:
        """Return a point-in-time view of the keys.

        An earlier view for the same purpose is abandoned if it is still open.
        """
        _EPOCH.number += 1
        view = self.views[purpose] = FrozenKeys(self.table, self.views)
        return view

    def release(self) -> list[Sized]:
        """Return the parts of the key space, so that the caller can free them one by one.

        Thread-safe. Frozen views are abandoned; lookups keep working.
        """
        self.views[:] = [None, None]
        return self._retire()

    def _retire(self) -> list[Sized]:
        """Return all parts to free. Those of the table are freed only once it is dropped."""
        self.table.is_retired = True
        parts = self.table.allocations()
        if self.field_deadlines is not None:
            parts += self.field_deadlines.parts()
        if self.usage is not None:
            parts.append(self.usage.clear())
        return parts

    def get(self, key: bytes, now_ms: int) -> bytes | None:
        """Return a key's string as of `now_ms`, without modifying any key.

        Raises CommandError for another type. See `joined`.
        """
        return self._string(key, self.read(key, now_ms))

    def read(self, key: bytes, now_ms: int) -> Value | None:
        """Return a key's value of any type as of `now_ms`, for reading only."""
        value = self.look_at(key, now_ms)
        self.count_read(value)
        if self.usage is not None and value is not None:
            self.usage.touch(self.table.bucket_of(key), key)
        return value

    def touch(self, key: bytes) -> None:
        """Record for eviction that another replica has read a key."""
        if self.usage is not None and self.table.get(key) is not None:
            self.usage.touch(self.table.bucket_of(key), key)

    def peek(self, key: bytes, now_ms: int) -> Value | None:
        """Like `read`, for commands such as TYPE that do not protect a key from eviction."""
        value = self.look_at(key, now_ms)
        self.count_read(value)
        return value

    def read_text(self, key: bytes, now_ms: int) -> Text | None:
        """Return a string of which only a part is read: a long one is not copied.

        Raises CommandError if the value is not a string.
        """
        return _text(self.read(key, now_ms))

    def count_read(self, value: Value | None) -> None:
        """Count a hit, or a miss if the value is None."""
        if value is None:
            self.misses += 1
        else:
            self.hits += 1

    def look_at(self, key: bytes, now_ms: int) -> Value | None:
        """Like `read`, without updating statistics."""
        return self._look_up(key, now_ms, _READ)

    def _look_up(self, key: bytes, now_ms: int, purpose: int) -> Value | None:
        value = self.table.get(key)
        if value is None:
            is_fetched = self.on_miss is not None and self.on_miss(self, key)
            return self._look_up(key, now_ms, purpose) if is_fetched else None
        if 0 < self.table.found_ms <= now_ms:
            self.seen_expiry_ms = max(self.seen_expiry_ms, self.table.found_ms)
            return None
        if isinstance(value, bytes):
            return value
        if isinstance(value, PackedCollection):
            if purpose == _WHOLE and value.number != EXPIRING_HASH:
                return value
            value = value.unpack()
            is_cheap = value.is_in_place or value.is_packable
            if purpose != _READ or not self._unpacked.stays_packed(is_cheap):
                value.epoch = -1
                self._exchange(key, value)
                self._use(key)
        else:
            value.is_used = True
            if value.needs_rest and key not in self._unpacked.keys:
                value.is_used = False
                self._use(key)
        if self.field_deadlines is not None and 0 < value.first_deadline_ms() <= now_ms:
            self.seen_expiry_ms = now_ms
            return None if value.is_expired(now_ms) else value
        return value

    def joined(self, key: bytes, value: Value | None) -> Value | None:
        """Return the value of a key, but a `LongString` as bytes, which the key then keeps."""
        return self._string(key, value) if isinstance(value, LongString) else value

    def _string(self, key: bytes, value: Value | None) -> bytes | None:
        text = _text(value)
        if not isinstance(text, LongString):
            return text
        whole = text.whole()
        COPIES.cost += len(whole) // BYTES_PER_STEP
        self.renew(key, whole)
        return whole

    def bytes_of(self, key: bytes, now_ms: int) -> int | None:
        """Return the approximate memory of a key and its value; None if it is missing."""
        return None if self.is_due(key, now_ms) else self.table.bytes_of(key) or None

    def _use(self, key: bytes) -> None:
        """Record that a collection is unpacked, and pack others if there are too many."""
        if self.on_miss is not None and self.table.used_bytes < _UNPACKED_OVERLAY_BYTES:
            return
        for other in self._unpacked.add(key, self.table, self.live_bytes_max):
            self._pack(other)

    def rest(self) -> bool:
        """Pack or compact some idle collections; return whether unpacked ones remain.

        To be called about ten times a second.
        """
        for key in self._unpacked.take_idle(self.table):
            self._pack(key)
        return bool(self._unpacked.keys)

    def _pack(self, key: bytes) -> None:
        value = self.table.get_object(key)
        if isinstance(value, Collection) and not isinstance(value, PackedCollection):
            # The running command may have emptied it, and will then remove the key.
            packed = pack(value, self.may_pack_densely) if value.is_to_stay else None
            if packed is not None:
                self._exchange(key, packed)
            else:
                value.compact()
                self.table.recount(value)

    def _exchange(self, key: bytes, value: Collection) -> None:
        """Store another representation of the same collection."""
        self._put(key, value, KEEP)

    def take(self, key: bytes, now_ms: int, is_whole: bool = False) -> Value | None:
        """Return a value of any type for a write: a key past its deadline is removed.

        So a new value does not inherit the old deadline. A collection may be changed in place; then
        call `changed`. With `is_whole`, for a write that looks at no member, it may stay packed.
        """
        value = self._look_up(key, now_ms, _WHOLE if is_whole else _WRITE)
        is_expired = value is None and (self.table.found_ms > 0 or self.field_deadlines is not None)
        if self.moving is not None and value is not None:
            self._moving_touched(key, False)
        if self.usage is not None and value is not None:
            self.usage.touch(self.table.bucket_of(key), key)
            self.usage.taken = key
        if is_expired:
            is_by_fields = self.field_deadlines is not None and not self.is_due(key, now_ms)
            if self._remove(key):
                self.expired += not is_by_fields
                self.note(EXPIRED, key, b"hexpired" if is_by_fields else b"expired")
                if is_by_fields:
                    self.notify(b"del", key)
        elif isinstance(value, Collection) and (value.epoch != _EPOCH.number or value.readers):
            return value if isinstance(value, PackedCollection) else self._fork(key, value)
        return value

    def take_tiny(self, key: bytes, empty: PackedCollection, now_ms: int) -> bytes | None:
        """Return the data of a tiny packed collection of the type of `empty`, to `replace` it.

        A key that does not exist counts as `empty`. Returns None if the caller must use `take`.
        """
        value = self.table.get(key)
        if self.on_miss is not None or 0 < self.table.found_ms <= now_ms:
            return None
        if value is None:
            return empty.data
        if isinstance(value, PackedCollection) and value.number == empty.number:
            return (
                value.data if self._unpacked.stays_packed(len(value.data) <= TINY_BYTES) else None
            )
        return None

    def take_string(self, key: bytes, now_ms: int) -> bytes | None:
        """Return a string as `get` does, for a write: see `take`."""
        return self._string(key, self.take(key, now_ms))

    def take_text(self, key: bytes, now_ms: int) -> Text | None:
        """Return a string for a partial write by `write_part`.

        Raises CommandError for another type.
        """
        return _text(self.take(key, now_ms))

    def write_part(
        self, key: bytes, value: Text | None, begin: int, patch: bytes, event: bytes = b""
    ) -> int:
        """Overwrite a part of what `take_text` returned, and return the length of the string.

        A gap before the part is filled with zero bytes. The deadline stays. Copies no more than
        LONG_BYTES and the patch, but for the first part of a long string.
        """
        COPIES.cost += len(patch) // BYTES_PER_STEP
        if isinstance(value, LongString):
            value.write(begin, patch)
            self.changed(key, value, event)
            return len(value)
        value = value or b""
        if max(len(value), begin + len(patch)) > LONG_BYTES:
            COPIES.cost += len(value) // BYTES_PER_STEP
            text = LongString(value)
            text.write(begin, patch)
            self.replace(key, text, event)
            return len(text)
        head = value[:begin].ljust(begin, b"\0")
        value = b"".join((head, patch, value[begin + len(patch) :]))
        self.replace(key, value, event)
        return len(value)

    def _fork(self, key: bytes, value: Collection) -> Collection:
        """Return a collection that is safe to change.

        A snapshot or a long reply may still be reading the current one.
        """
        if not self.is_frozen and not value.readers:
            value.epoch = _EPOCH.number
            return value
        fork = value.fork()
        fork.epoch = _EPOCH.number
        self._exchange(key, fork)
        value.is_dropped = True
        return fork

    def changed(self, key: bytes, value: Collection, event: bytes = b"") -> None:
        """Record that a collection has changed. Its key is deleted unless it `is_to_stay`.

        `value` is the result of `take`, or a new collection for a missing key.
        """
        if self.events is not None and value.is_to_stay and self.table.get(key) is None:
            self.notify(b"new", key)
        self.note(CHANGED, key, event)
        if not value.is_to_stay:
            self.remove(key)
            return
        old = self.table.get(key)
        if old is None:
            value.epoch = _EPOCH.number
            self._store(key, value, 0)
            return
        if old is value:
            self.table.recount(value)
        else:  # it was packed since it was taken, for others that the same command has taken
            self._exchange(key, value)
            self._use(key)
        self._index_fields(key, value.first_deadline_ms())
        if self.awaited and key in self.awaited:
            self.touched[key] = None

    def _index_fields(self, key: bytes, first_ms: int) -> None:
        index = self.field_deadlines
        if first_ms:
            if index is None:
                index = self.field_deadlines = Deadlines(BUCKET_COUNT)
            if index.get(self.table.bucket_of(key), key) != first_ms:
                index.set(self.table.bucket_of(key), key, first_ms)
        elif index is not None:
            index.discard(self.table.bucket_of(key), key)

    def next_change_ms(self, key: bytes) -> int | None:
        """Return when a key or one of its fields expires, None for never."""
        index, deadline_ms = self.field_deadlines, self.deadline_ms(key)
        return earlier(
            deadline_ms, None if index is None else index.get(self.table.bucket_of(key), key)
        )

    def next_deadline_ms(self) -> int | None:
        """Return the earliest deadline of all keys and fields, None without any."""
        index = self.field_deadlines
        return earlier(self.table.next_deadline_ms(), None if index is None else index.next_ms())

    def is_of(self, key: bytes, name: str) -> bool:
        """Return whether an existing key has a type, as TYPE names it."""
        value = self.table.get(key)
        return value is not None and type_name(value) == name

    def put(
        self, key: bytes, value: Value, event: bytes = b"", deadline_ms: int | None = None
    ) -> None:
        """Set a key's value and its deadline. A collection must have members."""
        if self.events is not None:
            self._announce_store(key, self.events.now_ms)
        self._store(key, value, 0 if deadline_ms is None else max(1, deadline_ms))
        self.note(CHANGED, key, event)

    def replace(self, key: bytes, value: Value, event: bytes = b"") -> None:
        """Set a key's value, and keep its deadline."""
        if self.events is not None:
            self._announce_store(key, self.events.now_ms)
        self.renew(key, value)
        self.note(CHANGED, key, event)

    def _announce_store(self, key: bytes, now_ms: int) -> None:
        if self.table.get(key) is None:
            self.notify(b"new", key)
        elif 0 < self.table.found_ms <= now_ms:
            self.notify(b"expired", key)
            self.notify(b"new", key)

    def renew(self, key: bytes, value: Value) -> None:
        """Replace a value with an equal one, without recording a change. The deadline stays."""
        self._store(key, value, KEEP)

    def adopt(self, key: bytes, value: Value, deadline_ms: int, is_fork: bool, uses: int) -> None:
        """Store a value from another keyspace, where it had some `uses`, and record no change.

        With `is_fork` it descends from the present value, and shares memory with it.
        """
        if is_fork and not isinstance(value, bytes) and value.counted_bytes > _SMALL_BYTES:
            self._dropped_bytes -= min(value.counted_bytes, self.table.bytes_of(key))
        self._store(key, value, deadline_ms)
        if self.usage is not None and self.usage.rules.is_by_frequency:
            for _ in range(1, uses):
                self.usage.touch(self.table.bucket_of(key), key)

    def remove(self, key: bytes, event: bytes = b"del", is_moved: bool = False) -> bool:
        """Remove a key and its deadline; return whether it existed, even if expired."""
        if self.events is not None and self.is_due(key, self.events.now_ms):
            event = b"expired"
        if not self._remove(key, is_moved):
            return False
        self.note(REMOVED, key, event)
        return True

    def is_due(self, key: bytes, now_ms: int) -> bool:
        """Return whether a key is stored, but past its deadline."""
        return 0 < (self.deadline_ms(key) or 0) <= now_ms

    def notify(self, event: bytes, key: bytes) -> None:
        """Emit a keyspace event, unless events are off or the key belongs to another group."""
        events, moving = self.events, self.moving
        if events is not None and not (moving is not None and moving.is_hidden and moving.has(key)):
            events.emit(self.number, event, key)

    def note(self, change: int, key: bytes, event: bytes = b"") -> None:
        """Report a change to whatever observes this keyspace."""
        moving = self.moving
        if moving is not None:
            if change == FLUSHED:
                moving.is_disturbed |= any(self.moving_counts)
            elif moving.is_hidden and moving.has(key):
                return
            else:
                self._moving_touched(key, True)
        if self.changes is not None:
            self.changes.append((change, key))
        if self.events is not None and event:
            self.events.emit(self.number, event, key)
        if self.journal is not None and (change == FLUSHED or not self.journal.add(key)):
            self.journal = None
        if self.watched:
            if change == FLUSHED:
                self.watched.clear()
            else:
                self.watched.pop(key, None)

    def _remove(self, key: bytes, is_moved: bool = False) -> bool:
        self._keep(key)
        value = self.table.pop(key)
        if value is None:
            return False
        number = self.table.bucket_of(key)
        if self.usage is not None:
            self.usage.forget(number, key)
        self._moving_replaced(number, key, -1)
        self._drop(key, value, is_moved)
        return True

    def deadline_ms(self, key: bytes) -> int | None:
        """Return the deadline of a key, None if it has none."""
        table = self.table
        return (
            table.found_ms or None if table.expires_count and table.get(key) is not None else None
        )

    def set_deadline(self, key: bytes, deadline_ms: int, event: bytes = b"expire") -> None:
        """Set the deadline of an existing key."""
        value = self.table.get(key)
        assert value is not None, "a deadline needs a key"
        self._put(key, value, max(1, deadline_ms))
        self.note(CHANGED, key, event)

    def clear_deadline(self, key: bytes) -> bool:
        """Remove a key's deadline; return whether it had one."""
        value = self.table.get(key)
        if value is None or not self.table.found_ms:
            return False
        self._put(key, value, 0)
        self.note(CHANGED, key, b"persist")
        return True

    def remove_due(self, now_ms: int, count_max: int) -> int:
        """Remove up to `count_max` keys past their deadline, earliest first; return how many."""
        for removed in range(count_max):
            key = self.table.first_due(now_ms)
            if key is None:
                return removed
            self.expired += 1
            self._remove(key)
            self.note(EXPIRED, key, b"expired")
        return count_max

    def clear(self) -> None:
        """Remove all keys in constant time: see `lazy_free`."""
        # A key that is not there does not change.
        absent = {key: each for key, each in self.watched.items() if self.table.get(key) is None}
        parts = [*self._retire(), RemovedKeys(self._unpacked.keys)]
        self.table, self._unpacked = self.table.emptied(), UnpackedKeys()
        self.field_deadlines = None
        self.note(FLUSHED, b"")
        self.set_moving(self.moving)
        self.watched.update(absent)
        self.touched = dict.fromkeys(sorted(self.awaited))
        self.lazy_free(parts)

    def _put(self, key: bytes, value: Value, deadline_ms: int) -> Value | None:
        self._keep(key)
        is_overlay = self.on_miss is not None  # too short-lived for pages to pay off
        return self.table.put(key, value, deadline_ms, not is_overlay)

    def _store(self, key: bytes, value: Value, deadline_ms: int) -> None:
        old = self._put(key, value, deadline_ms)
        if self.usage is not None:
            self.usage.stored(self.table.bucket_of(key), key, old is None)
        if self.moving is not None:
            self._moving_replaced(self.table.bucket_of(key), key, 1 if old is None else 0)
        if old is not None:
            self._drop(key, old)
        if not isinstance(value, bytes):
            value.is_dropped = False
            self._index_fields(key, value.first_deadline_ms())
            if not isinstance(value, PackedCollection):
                self._use(key)
            if self.awaited and key in self.awaited:
                self.touched[key] = None

    def _drop(self, key: bytes, value: Value, is_moved: bool = False) -> None:
        """Record that a value has left its key, and free it unless it `is_moved` to another."""
        if isinstance(value, bytes):
            return
        self._index_fields(key, 0)
        if self.awaited and key in self.awaited:
            self.touched[key] = None
        if isinstance(value, PackedCollection):
            return
        self._unpacked.keys.pop(key, None)
        value.is_dropped = True
        if value.counted_bytes > _SMALL_BYTES and not is_moved:
            self._dropped_bytes += value.counted_bytes
            if self._dropped_bytes > LARGE_BYTES:
                self.lazy_free(value.allocations())

    def _keep(self, key: bytes) -> None:
        """Preserve a key's current value for frozen views, before it changes."""
        for view in self.views:
            if view is not None:
                view.keep(key)
