"""Decides which batches may share a log entry, and writes the entry's trailer for the replicas."""

from collections.abc import Sequence

from rafter_core.sessions.batch import with_trailer
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import Unit, is_unit, keys_of
from rafter_kv.data.state.string_limit import STRING_BYTES_DEFAULT
from rafter_kv.results import CHANGED
from rafter_transport.payload import pack_item
from rafterd.kv_service.leader.expiry_pace import ExpiryPace
from rafterd.kv_service.leader.feed_pauses import FeedPauses
from rafterd.kv_service.leader.lock_admission import LockedKeys, refuse
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.routing.group_time import GroupTime
from rafterd.multiraft.routing.requests import Request


class EntryKeys:
    """Decides whether a transaction with watched keys can follow others in their entry.

    Keys are looked for when the first such transaction asks, and once for each batch.
    """

    __slots__ = ("_counted", "_has_all", "_keys")

    def __init__(self) -> None:
        self._keys: set[bytes] = set()
        self._counted = 0
        self._has_all = False

    def touch(self, writes: list[Request], watched: Sequence[bytes]) -> bool:
        """Return whether `writes`, all batches of the entry so far, may change one of some keys."""
        while self._counted < len(writes) and not self._has_all:
            commands = writes[self._counted].batch.commands
            keys = keys_of(commands[1:] if is_unit(commands) else commands)  # not the watched ones
            self._counted += 1
            if keys is None:
                self._has_all = True
            else:
                self._keys.update(keys)
        return self._has_all or not self._keys.isdisjoint(watched)


class EntryRules:
    """The state from which the leader of one group shapes its entries."""

    def __init__(
        self, replica: Replica, machine: KeyValueMachine, locks: LockedKeys, time: GroupTime
    ) -> None:
        self._time = time
        self._replica = replica
        self._machine = machine
        self.expiry_pace = ExpiryPace(machine)
        self.feed_pauses = FeedPauses(machine, locks)
        self.entry_keys: EntryKeys | None = None
        """The keys of the entry that is forming. Reset it before each entry."""

    def may_enter(self, request: Request, unit: Unit, writes: list[Request], now_ms: int) -> bool:
        """Return whether a batch may follow `writes` in the entry that is forming.

        If the client of a transaction watches keys, all earlier entries have to be applied, and the
        writes must not touch these keys: only then is it known whether they have changed. If they
        have, it is refused in the log, since an earlier attempt may have been executed. `now_ms`
        will be the timestamp of the entry. For the streams of feeds, see `FeedPauses`.
        """
        node = self._replica.node
        if unit.watched and not self._machine.are_unchanged(unit.watched, now_ms):
            refuse(request, CHANGED)
            return True
        if self._machine.databases.feeds.feeds:
            is_next = node.applied == node.last_index and not writes
            if not self.feed_pauses.admit(request, unit, is_next):
                return False
        if not unit.watched:
            return True
        keys = self.entry_keys = self.entry_keys or EntryKeys()
        return node.applied == node.last_index and not keys.touch(writes, unit.watched_keys)

    def add_trailer(
        self,
        payload: bytes,
        expiry_ms: int,
        paused: list[bytes],
        resumed: list[bytes],
        tries: list[list[int]],
    ) -> bytes:
        """Return the payload of an entry that removes expired keys up to `expiry_ms`.

        `paused` and `resumed` come from `FeedPauses.of_entry`, and `tries` from `early_tries`.
        """
        level = self._machine.feature_level()
        removals = self.expiry_pace.removals(len(payload))
        trailer: list[object] = [expiry_ms, paused, level, removals]
        time, bytes_max = self._time, self._machine.value_bytes_max
        if bytes_max <= STRING_BYTES_DEFAULT:
            bytes_max = 0
        if tries:
            trailer += (resumed, bytes_max, time.ahead_ms, time.jump_ms, tries)
        elif time.ahead_ms or time.jump_ms:
            trailer += (resumed, bytes_max, time.ahead_ms, time.jump_ms)
        elif bytes_max:
            trailer += (resumed, bytes_max)
        elif resumed:
            trailer.append(resumed)
        return with_trailer(payload, trailer, pack_item)
