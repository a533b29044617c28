"""A group service over real Raft, whose peers are played by the test."""

from __future__ import annotations

import random
from typing import Any

from rafter_core import Config, Membership, MemoryStorage, Message, MessageKind, RawNode
from rafter_core.sessions.batch import Batch, pack_payload, unpack_payload
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafterd.kv_service.leader.blocked_at_leader import WaiterId
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.routing.clock import Clock
from rafterd.multiraft.routing.requests import Reply, ReplyStatus, ReplyWriter, Request
from rafterd.multiraft.shared import SharedState
from tests.daemon.fakes import FakeScheduler

A, B = (2, 0), (3, 0)
"""The places of two routers."""


class Replies(ReplyWriter):
    def __init__(self, bench: Bench) -> None:
        self._bench = bench

    def write(self, request: Request, reply: Reply) -> None:
        self._bench.take_reply(request, reply)


class Bench:
    """The service of node 1 in a group of three; nodes 2 and 3 answer when they are told to."""

    def __init__(self, *, log_ms: int = 0, **config: Any) -> None:
        """With `log_ms`, that is what time it is by the log."""
        self.storage = MemoryStorage(Membership((1, 2, 3)))
        self.node = RawNode(
            Config(node_id=1, pre_vote=False, eager_commit=False, **config),
            self.storage,
            random.Random(1),
        )
        self.machine = KeyValueMachine()
        self.machine.update([Update(0, pack_payload(log_ms, []), None)])
        self.shared = SharedState(1, 1)
        self.now_seconds = 1000.0
        self.ahead_seconds = 0.0
        self.scheduler = FakeScheduler()
        self.replica = Replica(
            1,
            self.node,
            self.machine,
            self.storage.initial_state()[0],
            self.shared.group_words(1),
            self.shared.set_route,
        )
        self.clock = Clock(lambda: self.now_seconds + self.ahead_seconds, lambda: self.now_seconds)
        self.waiters_told: list[tuple[WaiterId, bool]] = []
        self.service = KvService(
            self.replica,
            self.machine,
            self.clock,
            self.shared.counter_words(0),
            self.scheduler,
            Replies(self),
            lambda *told: self.waiters_told.append(told),
        )
        self.replica.listener = self.service
        self.messages: list[Message] = []
        self.slices: list[list[int]] = []
        """Of each work that took long, the steps of its slices."""
        self.answers: list[tuple[str, Reply]] = []
        self._names: dict[int, str] = {}
        self._sequences: dict[tuple[int, int] | None, int] = {}

    def take_reply(self, request: Request, reply: Reply) -> None:
        self.answers.append((self._names[request.ticket], reply))

    def lead(self) -> Bench:
        """Win an election, and commit the first entry of the term."""
        self.win_election()
        self.acknowledge()
        return self

    def win_election(self) -> None:
        self.node.campaign()
        self.turn()
        self._step(MessageKind.VOTE_RESPONSE)
        self.turn()

    def depose(self) -> None:
        """Let node 2 win the next term."""
        term = self.node.term + 1
        self.node.step(Message(kind=MessageKind.HEARTBEAT, to=1, sender=2, term=term))
        self.turn()

    def _step(self, kind: MessageKind, **fields: Any) -> None:
        self.node.step(Message(kind=kind, to=1, sender=2, term=self.node.term, **fields))

    def turn(self) -> None:
        """Do the engine's duties until there are none; storage is immediate."""
        while True:
            if self.scheduler.has_slow_read:
                self.scheduler.has_slow_read = False
                self.continue_work()
            self.scheduler.take()
            self.replica.advance()
            if self.node.has_ready():
                ready = self.replica.take_ready()
                if self.replica.is_busy:
                    self.continue_work()
                self.messages += [m for m in ready.messages if m.to == 2]
                self.storage.store(ready)
                self.node.storage_done(ready)
            elif not self.scheduler.rounds_asked:
                return

    def continue_work(self) -> None:
        """Finish the replica's incremental work."""
        self.slices.append(list(self.replica.continue_work()))

    def acknowledge(self) -> None:
        """Let node 2 store all entries it was sent."""
        for message in self._taken(MessageKind.APPEND):
            self._step(MessageKind.APPEND_RESPONSE, index=message.index + len(message.entries))
        self.turn()

    def echo(self) -> None:
        """Let node 2 answer all heartbeats."""
        for message in self._taken(MessageKind.HEARTBEAT):
            self._step(MessageKind.HEARTBEAT_RESPONSE, context=message.context)
        self.turn()

    def _taken(self, kind: MessageKind) -> list[Message]:
        taken = [message for message in self.messages if message.kind is kind]
        self.messages = [message for message in self.messages if message.kind is not kind]
        return taken

    def submit(self, name: str, *commands: str, origin: tuple[int, int] | None = A) -> None:
        """Hand in a request such as "SET k v", without a turn; its answer goes by `name`."""
        words = [text.encode().split() for text in commands]
        positions = [at for at, word in enumerate(words) if word[0] != b"GET"]
        sequence = 0
        if positions:
            sequence = self._sequences[origin] = self._sequences.get(origin, 0) + 1
        self.put(name, words, positions, origin, sequence)

    def put(
        self,
        name: str,
        words: list[list[bytes]],
        positions: list[int],
        origin: tuple[int, int] | None = A,
        sequence: int = 1,
    ) -> None:
        session = 1000 if origin is None else origin[0]
        all_writes = len(positions) == len(words)
        batch = Batch(1, session, sequence, 1, words, None if all_writes else positions)
        ticket = len(self._names) + 1
        self._names[ticket] = name
        self.service.submit(Request(batch, ticket, 1, origin))

    def write(self, *commands: str) -> None:
        """Have one batch of writes committed."""
        self.submit("write", *commands)
        self.turn()
        self.acknowledge()
        self.taken()

    def read(self, *commands: str) -> list[Any]:
        """Return what reads find."""
        words = [text.encode().split() for text in commands]
        self.put("read", words, [], sequence=0)
        self.turn()
        self.echo()
        if not self.answers:  # an expiration has to be committed first
            self.acknowledge()
        [(_, status, results)] = self.taken()
        assert status is DONE
        return results

    def taken(self) -> list[tuple[str, ReplyStatus, list[Any]]]:
        """Return the answers since the last look."""
        answers, self.answers = self.answers, []
        return [(name, reply.status, reply.results) for name, reply in answers]

    def entry_sizes(self) -> list[int]:
        """Return how many batches each entry behind the first holds."""
        entries = self.storage.entries(2, self.storage.last_index() + 1, 1 << 40)
        return [len(unpack_payload(entry.payload).items) // 4 for entry in entries]

    @property
    def read_rounds(self) -> int:
        return self.shared.get(0, Counter.READ_INDEX_ROUNDS_TOTAL)


DONE = ReplyStatus.DONE
