"""Stand-ins for the world around routers and group services, in virtual time.

`FakeConnection` collects replies, and `FakeScheduler` records requests for rounds. `Fabric`
delivers items in order per link and direction, after a delay. A broken link loses items until its
sender is notified, some time later.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, NamedTuple

from rafter_core.features import FEATURE_LEVEL
from rafter_core.slices import Slices, Work
from rafter_kv.data.commands.scan_walks import ScanWalks
from rafter_kv.data.machine.keyed_machine import KeyedMachine
from rafter_kv.data.state.transactions import Hold
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, DropCause, ReplySlot
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.server.front_end.message_hub import MessageHub
from rafter_kv.server.script_effects.script_run import ScriptEnvironment
from rafter_kv.slot_table import initial_table
from rafter_kv.slots import group_by_slot
from rafter_transport.payload import Channel, pack_item, unpack
from rafterd.kv_service.router.kv_router import KvRouter
from rafterd.kv_service.router.rerouter import Rerouter
from rafterd.multiraft.engine.interfaces import RoundScheduler
from rafterd.multiraft.engine.replica import Replica

ShardAddress = tuple[int, int]
"""(node, shard)."""


class FakeConnection(CommandSource):
    """A client as the router sees it: it makes slots and gets them back complete."""

    def __init__(self, on_completed: Callable[[ReplySlot], None] | None = None) -> None:
        super().__init__(False)
        self.completed: list[ReplySlot] = []
        self._on_completed = on_completed
        self.has_given_up = False

    def may_drop(self, cause: DropCause, _answer_seconds: float = 0.0) -> bool:
        if cause is DropCause.ABANDONED:
            return self.has_given_up
        return cause is DropCause.LONG_COMMAND

    def slot(self, count: int = 1) -> ReplySlot:
        """Make the slot for a chunk of commands."""
        return ReplySlot(self, count, 0)

    def slot_completed(self, slot: ReplySlot) -> None:
        """Take a slot whose replies are all there."""
        assert not slot.waiting
        assert slot not in self.completed, "a slot was completed twice"
        self.completed.append(slot)
        if self._on_completed is not None:
            self._on_completed(slot)


class FakeScheduler(RoundScheduler):
    """The engine as routers and group services see it: counts the rounds that it is asked for."""

    def __init__(self) -> None:
        self.rounds_asked = 0
        self.has_space = True
        self.has_slow_read = False
        self.timers: list[tuple[float, Callable[[], object]]] = []

    def schedule(self) -> None:
        self.rounds_asked += 1

    def mark(self, replica: Replica) -> None:
        self.rounds_asked += 1

    def read_slowly(self, replica: Replica, reading: Work) -> None:
        replica.add_slow_read(reading)
        self.has_slow_read = True

    def call_later(self, seconds: float, callback: Callable[[], object]) -> Callable[[], object]:
        timer = seconds, callback
        self.timers.append(timer)
        return lambda: self.timers.remove(timer) if timer in self.timers else None

    def pass_time(self) -> None:
        """Call all that waits for a time."""
        timers, self.timers = self.timers, []
        for _, callback in timers:
            callback()

    @property
    def is_disk_full(self) -> bool:
        return not self.has_space

    def take(self) -> bool:
        """Begin the next round; return whether one was asked for."""
        asked, self.rounds_asked = self.rounds_asked, 0
        return asked > 0


def reraise(error: BaseException) -> None:
    raise error


def lone_hub() -> MessageHub:
    """Return the subscriptions of a shard that has no others beside it."""
    return MessageHub(Slices(lambda _: None, lambda _: None))


def script_environment(
    lanes: TransactionLanes,
    slices: Slices,
    now_seconds: Callable[[], float],
    groups: int,
    router: KvRouter | None = None,
) -> ScriptEnvironment:
    """Return an environment whose front end has only what scripts and coordinators use."""
    front_end: Any = SimpleNamespace(
        clients=ClientRegistry(1),
        lanes=lanes,
        messages=lone_hub(),
        slices=slices,
        feature_level=FEATURE_LEVEL,
        groups=range(1, groups + 1),
        scan_walks=ScanWalks(groups),
        table=initial_table(groups),
        group_by_slot=group_by_slot(groups),
    )
    if router is not None:
        front_end.submit = router.submit
        front_end.submit_together = Rerouter(router, front_end.table).submit_together
    return ScriptEnvironment(front_end, 60.0, now_seconds, lambda _level, _text: None)


class _InTransit(NamedTuple):
    due: int
    channel: Channel
    data: bytes


class Endpoint:
    """One shard's exchanger: what its parts post, and what the fabric calls back."""

    def __init__(self, fabric: Fabric, place: ShardAddress) -> None:
        self.fabric = fabric
        self.place = place
        self.handlers: dict[Channel, Callable[[int, int, list[Any]], None]] = {}
        self.on_link_state: Callable[[int, int, bool], None] = _no_link_state

    def post(self, node: int, shard: int, channel: Channel, item: object) -> bool:
        """Put an item on its way; False if the link is known to be down."""
        return self.fabric.post(self.place, (node, shard), channel, item)

    def flush(self) -> None:
        """Do nothing: posted items are on their way already."""

    def is_up(self, node: int, shard: int) -> bool:
        """Whether items can be posted."""
        return (self.place, (node, shard)) in self.fabric.up

    def pending_bytes(self, _node: int, _shard: int, /) -> int:
        return 0

    def has_met(self, _node: int, /) -> bool:
        return True

    def pulse(self, _node: int, _shard: int, /) -> None:
        """Do nothing: the fabric decides which links are up."""

    def has_pending(self, _node: int, _shard: int) -> bool:
        """Whether items wait to leave: what is posted here is on its way at once."""
        return False

    def shard_count(self, node: int) -> int | None:
        """Return how many shards a node has."""
        return self.fabric.shards[node]


class Fabric:
    """All links. Time is a count of steps."""

    def __init__(self, shards: dict[int, int], generator: random.Random) -> None:
        self.shards = shards
        self.now = 0
        self.delay_steps_max = 1
        self.detection_steps_max = 5
        self.endpoints: dict[ShardAddress, Endpoint] = {}
        self.up: set[tuple[ShardAddress, ShardAddress]] = set()
        self.blocked: set[tuple[int, int]] = set()
        """Pairs of nodes (from, to) that cannot reach each other for now."""
        self._generator = generator
        self._broken: dict[tuple[ShardAddress, ShardAddress], int] = {}
        self._queues: dict[tuple[ShardAddress, ShardAddress], deque[_InTransit]] = {}
        self.posted: list[tuple[ShardAddress, ShardAddress, Channel, object]] | None = None

    def attach(self, place: ShardAddress) -> Endpoint:
        """Start a process at this place; links come up with the next steps."""
        endpoint = self.endpoints[place] = Endpoint(self, place)
        return endpoint

    def detach(self, place: ShardAddress) -> None:
        """End this process. Its peers see broken links."""
        del self.endpoints[place]
        for link in [link for link in self.up if place in link]:
            if link[0] == place:
                self.up.discard(link)
                self._broken.pop(link, None)
                self._queues.pop(link, None)
            else:
                self.break_link(link)

    def break_link(self, link: tuple[ShardAddress, ShardAddress]) -> None:
        """Drop the items in flight, and notify the sender later."""
        self._queues.pop(link, None)
        if link in self.up and link not in self._broken:
            delay = self._generator.randint(0, self.detection_steps_max)
            self._broken[link] = self.now + delay

    def block(self, node: int, other: int) -> None:
        """Cut everything from one node to the other until `blocked` is emptied."""
        self.blocked.add((node, other))
        for link in list(self.up):
            if (link[0][0], link[1][0]) == (node, other):
                self.break_link(link)

    def post(self, sender: ShardAddress, to: ShardAddress, channel: Channel, item: object) -> bool:
        """Take an item; see `Endpoint.post`."""
        link = (sender, to)
        if link not in self.up:
            return False
        if link not in self._broken:
            queue = self._queues.setdefault(link, deque())
            due = self.now + self._generator.randint(1, self.delay_steps_max)
            if queue:
                due = max(due, queue[-1].due)
            queue.append(_InTransit(due, channel, pack_item(item)))
        return True

    def step(self) -> None:
        """Let one step pass: broken links are noticed, others come up, items arrive."""
        self.now += 1
        for link, due in list(self._broken.items()):
            if due <= self.now:
                del self._broken[link]
                self.up.discard(link)
                self._queues.pop(link, None)
                endpoint = self.endpoints.get(link[0])
                if endpoint is not None:
                    endpoint.on_link_state(*link[1], False)
        self._raise_links()
        for link, queue in list(self._queues.items()):
            while queue and queue[0].due <= self.now and self._queues.get(link) is queue:
                _, channel, data = queue.popleft()
                receiver = self.endpoints[link[1]]
                receiver.handlers[channel](*link[0], [unpack(data)])

    def _raise_links(self) -> None:
        for sender in sorted(self.endpoints):
            for to in sorted(self.endpoints):
                link = (sender, to)
                if sender == to or link in self.up or (sender[0], to[0]) in self.blocked:
                    continue
                if self._generator.random() < 0.5:
                    self.up.add(link)
                    self.endpoints[sender].on_link_state(*to, True)


def _no_link_state(_node: int, _shard: int, _is_up: bool) -> None:
    return


class Sizes(KeyedMachine):
    """A machine that has only the sizes of keys."""

    def __init__(self) -> None:
        self.keys: dict[tuple[int, bytes], tuple[str, int]] = {}
        self.watched: set[tuple[int, bytes]] = set()
        self.touched: list[tuple[int, bytes]] = []
        self.held: dict[int, Hold] = {}
        self.moved: set[bytes] = set()
        self.comparisons = 0
        self.is_applying = False

    @property
    def is_mid_entry(self) -> bool:
        return self.is_applying

    @property
    def epoch(self) -> int:
        return len(self.moved)

    def owns(self, key: bytes) -> bool:
        return key not in self.moved

    @property
    def holds(self) -> dict[int, Hold]:
        return self.held

    def set(self, key: bytes, size: int, kind: str = "list") -> None:
        self.keys[0, key] = kind, size
        if (0, key) in self.watched:
            self.touched.append((0, key))

    def await_key(self, database: int, key: bytes) -> None:
        self.watched.add((database, key))

    def forget_key(self, database: int, key: bytes) -> None:
        self.watched.remove((database, key))

    def take_touched(self) -> list[tuple[int, bytes]]:
        touched, self.touched = self.touched, []
        return touched

    def kind_of_key(self, database: int, key: bytes) -> tuple[str, int]:
        kind, size = self.keys.get((database, key), ("", 0))
        return (kind, size) if size else ("", 0)

    def has_news(self, database: int, key: bytes, seen: bytes) -> bool:
        self.comparisons += 1
        return b"%d" % self.keys[database, key][1] > seen

    def count_undelivered(self, database: int, key: bytes, group: bytes, count_max: int) -> int:
        return self.keys[database, key][1] - 1
