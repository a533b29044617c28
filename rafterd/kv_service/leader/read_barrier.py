"""Keeps reads from reporting an expiration before the log has made it final.

A read runs at the time at which it was admitted. If one of its keys expired after the timestamp of
the last committed entry, a write in flight or a leader with a slower clock could still renew that
key. The read then waits for an entry with a later timestamp, and runs just before that is applied.
Writes that were admitted after the read have such timestamps, so they never overtake it.

A leader whose disk is full cannot propose that entry. It refuses the commands that would report the
expiration, and answers the others.
"""

from collections.abc import Collection
from typing import Any, Final

from rafter_kv.data.machine.batch_rules import REFUSED
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.plain_reads import count_plain_words, try_reads
from rafter_kv.data.machine.steps import is_unit, keys_of
from rafter_kv.data.script_requests import has_scripts
from rafter_kv.data.state.databases import Databases, split_database
from rafter_kv.results import Arguments
from rafterd.kv_service.leader.lock_admission import keys_of_request, may_touch, refuse
from rafterd.multiraft.routing.group_service import Origin
from rafterd.multiraft.routing.requests import Request

WAITING_MAX: Final = 4096
"""Batches that may wait. Only retries reach this limit, while the log makes no progress."""
NOT_FINAL: Final = (
    "-MISCONF A key that this command reads has expired, and the leader of its group cannot record "
    "that because its disk is full; free some space"
)
_LOOKUPS_MAX: Final = 4096
_TRIED_WORDS_MAX: Final = 8192


def may_expire(
    databases: Databases, keys: Collection[bytes] | None, after_ms: int, until_ms: int
) -> bool:
    """Return False if no key or hash field expires after `after_ms` and by `until_ms`.

    None stands for all keys. True is not certain for very many keys, or for a hash with fields
    that expired earlier and await removal.
    """
    if until_ms <= after_ms:
        return False
    lookups = 0
    for keyspace in databases.used():
        first_ms = keyspace.next_deadline_ms()
        if first_ms is None or first_ms > until_ms:
            continue
        if keys is None or (lookups := lookups + len(keys)) > _LOOKUPS_MAX:
            return True
        for key in keys:
            change_ms = keyspace.next_change_ms(key)
            if change_ms is not None and change_ms <= until_ms:
                deadline_ms = keyspace.deadline_ms(key)
                if deadline_ms is None or deadline_ms > after_ms:
                    return True
    return False


class ReadBarrier:
    """The confirmed reads of one group that wait for the log's time, in order."""

    __slots__ = ("_machine", "committed_ms", "waiting")

    def __init__(self, machine: KeyValueMachine) -> None:
        self._machine = machine
        self.committed_ms = 0
        """The timestamp of the leader's last committed entry, which may not be applied yet."""
        self.waiting: list[Request] = []

    def is_due(self, request: Request) -> bool:
        """Return whether any stored key or field had expired when a read was admitted."""
        first_ms = self._machine.next_deadline_ms
        return first_ms is not None and first_ms <= request.admitted_ms

    def try_read(self, request: Request) -> list[Any]:
        """Return the results of a read if it meets no uncommitted expiration, or else none.

        This saves the lookups of `admit`. A failure resets the machine's counts.
        """
        commands = request.batch.commands
        if self.waiting or not 0 < count_plain_words(commands) <= _TRIED_WORDS_MAX:
            return []
        results = try_reads(self._machine, commands, request.admitted_ms, self._final_ms())
        if len(results) < len(commands):
            self._machine.take_counts()
            return []
        return results

    def admit(self, requests: list[Request], last_writes: list[Request] | None) -> list[Request]:
        """Return the reads that may run now, and keep the others.

        `last_writes` are the pending writes if no further entry can be proposed. Reads then wait
        only for these, and what they cannot make final is refused.
        """
        first_ms = self._machine.next_deadline_ms
        if first_ms is None and not self.waiting:
            return requests
        ready: list[Request] = []
        delayed: set[Origin] = {request.origin for request in self.waiting}
        for request in requests:
            is_due = first_ms is not None and first_ms <= request.admitted_ms
            must_wait = is_due and self._meets_expiration(request)
            if must_wait and last_writes is not None:
                keys = _keys_read(request)
                must_wait = any(may_touch(write, keys) for write in last_writes)
                if not (must_wait or request.origin in delayed):
                    self._refuse_expired(request)
            if must_wait or request.origin in delayed:
                delayed.add(request.origin)
                self.waiting.append(request)
            else:
                ready.append(request)
        return ready

    def take(self) -> list[Request]:
        """Remove and return all waiting reads."""
        waiting, self.waiting = self.waiting, []
        return waiting

    def _final_ms(self) -> int:
        return max(self.committed_ms, self._machine.timestamp_ms)

    def _meets_expiration(self, request: Request) -> bool:
        final_ms = self._final_ms()
        if request.admitted_ms <= final_ms:
            return False
        databases = self._machine.databases
        return may_expire(databases, _keys_read(request), final_ms, request.admitted_ms)

    def _refuse_expired(self, request: Request) -> None:
        """Refuse a transaction as a whole; of other batches, which clients share, only commands."""
        # The read that closes a workspace has no step, and its command does not name its keys.
        if request.step is not None or is_unit(request.batch.commands):
            refuse(request, NOT_FINAL)
            return
        commands = [
            (REFUSED, NOT_FINAL.encode()) if self._would_report(each, request.admitted_ms) else each
            for each in request.batch.commands
        ]
        request.replace(request.batch.with_commands(commands))

    def _would_report(self, command: Arguments, now_ms: int) -> bool:
        if split_database(command)[1][0] == b"DBSIZE":  # it counts keys until they are removed
            return False
        keys = None if has_scripts([command]) else keys_of([command])
        return may_expire(self._machine.databases, keys, self._final_ms(), now_ms)


def _keys_read(request: Request) -> dict[bytes, None] | None:
    """Return the keys of a request, or None for all: a script may read undeclared ones."""
    keys = keys_of_request(request)
    return None if keys is not None and has_scripts(request.batch.commands) else keys
