"""Two groups between which slots move, each with a follower that often restarts."""

from typing import Any

from rafter_core.features import FEATURE_LEVEL
from rafter_core.sessions.batch import Batch, pack_payload, with_trailer
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import MIGRATE, TOGETHER
from rafter_kv.data.slot_transfer.commands import (
    COPY,
    EXPORT,
    HANDOVER,
    IMPORT,
    LAST_ATTEMPT,
    SWEEP,
)
from rafter_kv.data.slot_transfer.export import Export
from rafter_kv.data.slot_transfer.sent_state import Handover
from rafter_kv.data.state.key_usage import UsageRules
from rafter_kv.data.state.snapshots import collection_digest
from rafter_kv.results import LongResult
from rafter_kv.slot_table import initial_table
from tests.kv.data.state.kit import stored_values

HALF = range(0, 16384, 2)


class Group:
    def __init__(self) -> None:
        self.machine, self.follower = KeyValueMachine(), KeyValueMachine()
        self.now_ms = 1_000_000
        self.trailer: list[object] = []
        """Further fields of its entries, such as their level."""
        self._index = 0

    def run(self, *commands: Any) -> Any:
        """Apply one entry, and return its last result."""
        self._index += 1
        words = [each.encode().split() if isinstance(each, str) else each for each in commands]
        batch = Batch(1, 7, self._index, self._index, [[TOGETHER], *words])
        payload = with_trailer(pack_payload(self.now_ms, [batch]), self.trailer)
        self.follower.update([Update(self._index, payload, None)])
        outcomes: Any = self.machine.update([Update(self._index, payload, [batch])])
        result = outcomes[0][0].results[-1]
        return result.whole() if isinstance(result, LongResult) else result

    def migrate(self, name: bytes, *words: int | bytes, attempt: int = 1) -> Any:
        texts = [b"%d" % each if isinstance(each, int) else each for each in (1, attempt, *words)]
        return self.run([MIGRATE, b"1"], [name, *texts])

    def restart_follower(self) -> None:
        chunks = [*self.follower.save_snapshot(self.follower.prepare_snapshot())]
        self.follower = KeyValueMachine()
        self.follower.recover_from_snapshot(chunks)
        assert self.follower.hash() == self.machine.hash()
        assert self.follower.key_count == self.machine.key_count

    def stored(self) -> dict[tuple[int, bytes], Any]:
        """Return value and deadline of all keys that have not expired, hidden ones too."""
        found = {}
        for number, keyspace in self.machine.databases.numbered():
            for key in stored_values(keyspace):
                value: Any = keyspace.look_at(key, self.now_ms)
                if hasattr(value, "whole"):
                    value = value.whole()
                if value is not None:
                    content = value if isinstance(value, bytes) else collection_digest(value, 0)
                    found[number, key] = content, keyspace.deadline_ms(key)
        return found


class Move:
    """Migration 1, from group 1 to group 2."""

    def __init__(self, slots: range = range(16384)) -> None:
        self.source, self.target = Group(), Group()
        self.table = initial_table(1).with_moved(1, slots, 2)
        self.sent_bytes = self._chunks = 0

    def begin(self, *, follows_all: bool = False) -> None:
        mask = self.table.mask_of(2)
        self.source.migrate(SWEEP)
        self.target.migrate(SWEEP)
        self.target.migrate(IMPORT, mask)
        while self.source.migrate(EXPORT, mask)[0]:
            pass
        self.export = Export(self.source.machine.databases, follows_all)

    def send(self, time_ms: int = 0) -> Any:
        if self.export.is_round_over:
            self.export.begin_round()
        chunk = self.export.next_chunk()
        self.sent_bytes += len(chunk)
        self._chunks += 1
        return self.target.migrate(COPY, self._chunks - 1, time_ms, chunk)

    def round(self) -> None:
        assert self.send() == []
        while not self.export.is_round_over:
            assert self.send() == []

    def hand_over(self) -> None:
        self.round()
        self.round()
        self.export.begin_rest(Handover(FEATURE_LEVEL, True, 1 not in self.table.groups))
        assert self.send(self.source.now_ms) == []
        self.target.migrate(HANDOVER, 2, self.table.pack())
        self.source.migrate(HANDOVER, 1, self.table.pack())
        self.export.close()

    def end(self) -> None:
        for group in (self.source, self.target):
            while group.migrate(SWEEP, attempt=LAST_ATTEMPT)[0]:
                group.restart_follower()
            group.restart_follower()

    def finish(self) -> None:
        """Hand over, and check that each key is in one group, as it was."""
        before = self.source.stored()
        self.hand_over()
        self.end()
        kept, moved = self.source.stored(), self.target.stored()
        assert {**kept, **moved} == before
        assert all(self.source.machine.owns(key) for _, key in kept)
        assert all(self.target.machine.owns(key) for _, key in moved)


class Cache(Group):
    """A group whose leader tracks the use of keys."""

    def __init__(self, policy: str, log_factor: int = 0) -> None:
        super().__init__()
        self.rules = UsageRules()
        self.rules.configure(policy, log_factor=log_factor)
        self.machine.databases.track_usage(self.rules)

    def read(self, *lines: str) -> Any:
        return self.machine.lookup(([line.encode().split() for line in lines], self.now_ms))[-1]
