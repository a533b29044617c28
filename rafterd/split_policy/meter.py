"""Measures one shard: its CPU time, its sampled commands, its groups and the space on its node."""

from __future__ import annotations

from collections import Counter as Counts
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path
from typing import Final

from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.server.front_end.monitoring.client_statistics import ClientStatistics
from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import slot_of
from rafterd.config.schema import Config
from rafterd.counters import Counter, GroupCounter
from rafterd.mailboxes import Load
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.engine.resources import Resources
from rafterd.multiraft.shared import SharedState
from rafterd.split_policy.free_space import below_limit_bytes
from rafterd.split_policy.reports import (
    LARGE_SLOTS_MAX,
    TIMES_MAX,
    History,
    Question,
    Report,
    Use,
    newest,
    thinned,
)

_CACHE_TTL_SHARE: Final = 0.99
"""Under a volatile policy, a node is a cache if more than this share of its keys have a TTL."""
_CACHE_LASTING_FILL: Final = 0.5
"""Its other keys must also take no more than this share of its limit."""
_EXPIRING_KEYS_MAX: Final = 256
SEARCHES_MAX: Final = 2
"""Groups that are searched for large slots per report."""
SPREAD_SHARDS_MIN: Final = 6
"""An MGET across groups costs two to three times the CPU time of a lone shard. With this many
shards, a node gains from a split nevertheless."""
_SECONDS_MIN: Final = 1e-3

KEYS_MAX: Final = 1024
"""The size of the random sample. At most as many old keys are examined besides."""
SHARE_MIN: Final = 1 / 64
"""The part of its group's data from which a slot is large."""
_HITS_MIN: Final = 8
_KEY_BYTES_MAX: Final = 4096


@dataclass(eq=False, repr=False, kw_only=True)
class Meter:
    """Makes the reports of one shard, on its event loop."""

    config: Config
    shard: int
    shared: SharedState
    environment: Environment
    statistics: ClientStatistics
    replicas: Mapping[int, Replica]
    table: Callable[[], SlotTable]
    load: Callable[[], Load]

    def __post_init__(self) -> None:
        self._node = self.config.node
        self._counters = self.shared.counter_words(self.shard)
        self._taken_seconds = self._reported_seconds = self.environment.elapsed_seconds()
        self._resources = Resources()
        self.history = History()
        self._counted: dict[bytes, tuple[int, int]] = {}
        # By group: its size at the last search, and the large slots found.
        self._large: dict[int, tuple[int, dict[int, int]]] = {}
        # By group, with the oldest estimate first.
        self._lasting: dict[int, int] = {}

    def take_uses(self) -> list[Use]:
        """Return the samples since the last call, and publish the rate of cross-group commands.

        A read that gains from a split counts for just one of its slots, so it ties none together.
        """
        now_seconds = self.environment.elapsed_seconds()
        seconds = max(now_seconds - self._taken_seconds, _SECONDS_MIN)
        self._taken_seconds = now_seconds
        samples = self.statistics.sampler.take() + self.statistics.command_sampler.take()
        uses = [
            Use(
                sample.count * sample.commands / seconds,
                sample.is_write,
                tuple(sample.slots),
                sample.is_pipeline,
            )
            for sample in samples
        ]
        owners = self.table().group_by_slot
        crossing = [use for use in uses if len({owners[slot] for slot in use.slots}) > 1]
        self._counters[Counter.KEYED_PER_SECOND] = round(sum(use.load for use in uses))
        self._counters[Counter.CROSS_GROUP_PER_SECOND] = round(sum(use.load for use in crossing))
        if self.shared.shards >= SPREAD_SHARDS_MIN:
            for at, use in enumerate(uses):
                if samples[at].is_separable:
                    uses[at] = Use(use.load, False, (use.slots[at % len(use.slots)],))
        return uses

    def report(self, question: Question) -> Report:
        """Answer a query, and adopt its history if that is newer."""
        now_seconds = self.environment.elapsed_seconds()
        seconds = max(now_seconds - self._reported_seconds, _SECONDS_MIN)
        before, now = self._resources, self.environment.resources()
        self._reported_seconds, self._resources = now_seconds, now
        self.history = newest([question.history, self.history.aged(seconds)])
        machines = {
            group: replica.machine
            for group in self.table().groups
            if (replica := self.replicas.get(group)) is not None
            and isinstance(replica.machine, KeyValueMachine)
        }
        led = {group: each for group, each in machines.items() if self.replicas[group].is_leader}
        limit = self.shared.maxmemory_bytes(self._node.maxmemory_bytes)
        cores, load = max(0.0, now.cpu_seconds - before.cpu_seconds) / seconds, self.load()
        return Report(
            cpu_cores=cores,
            connection_cores=cores * load.connections / load.busy if load.busy else 0.0,
            free_cores=now.free_cores(before, seconds),
            uses=thinned(self.take_uses(), question.uses_max),
            groups=[(group, each.used_bytes, group in led) for group, each in machines.items()],
            large=self._large_slots(led),
            below_maxmemory_bytes=self._below_limit(limit) if limit else None,
            machine=now.machine,
            machine_memory_bytes=now.memory_bytes,
            disk_bytes=self._free_disk_bytes(),
            history=self.history,
            times=self._take_times(seconds),
        )

    def _take_times(self, seconds: float) -> list[tuple[str, float, float]]:
        """Return `Report.times`. Blocking commands are left out: they wait for other clients."""
        times = []
        for name, count in self.statistics.commands.items():
            spec = DATA_COMMANDS.get(name)
            calls, microseconds = self._counted.get(name, (0, 0))
            self._counted[name] = count.calls, count.microseconds
            if count.calls > calls and (name == b"EXEC" or (spec and spec.blocking is None)):
                wait_seconds = max(0, int(count.microseconds) - microseconds) / 1e6
                rate = (int(count.calls) - calls) / seconds
                times.append((name.decode(), rate, wait_seconds / seconds))
        return sorted(times, key=lambda each: -each[1])[:TIMES_MAX]

    def _below_limit(self, limit_bytes: int) -> int:
        used_bytes = self.shared.total(Counter.MEMORY_USED_BYTES)
        return below_limit_bytes(limit_bytes, used_bytes, self.shared.shards, is_cache(self.shared))

    def _large_slots(self, led: Mapping[int, KeyValueMachine]) -> list[tuple[int, int]]:
        """Search the groups whose size has changed most, and return the largest known slots."""
        known = self._large = {group: self._large.get(group, (0, {})) for group in led}
        changes = [(abs(each.used_bytes - known[group][0]), group) for group, each in led.items()]
        changed = [(change, group) for change, group in changes if change > known[group][0] // 16]
        for _, group in sorted(changed)[-SEARCHES_MAX:]:
            known[group] = led[group].used_bytes, large_slots(led[group].databases)
        owners = self.table().group_by_slot
        found = [
            (slot, size_bytes)
            for group, (_, slots) in known.items()
            for slot, size_bytes in slots.items()
            if owners[slot] == group
        ]
        return sorted(found, key=lambda item: -item[1])[:LARGE_SLOTS_MAX]

    def publish_disk_space(self) -> None:
        """In shard 0, make the free disk space known to the status report."""
        if self.shard == 0:
            free_bytes = self._free_disk_bytes()
            self._counters[Counter.DISK_FREE_BYTES] = (
                0 if free_bytes is None else max(1, free_bytes)
            )

    def publish_lasting_bytes(self) -> None:
        """Under a volatile policy, estimate again what one group cannot evict."""
        counters, replicas = self._counters, self.replicas
        if not counters[Counter.EVICTS] or counters[Counter.EVICTS_ANY_KEY]:
            return
        lasting = {group: size for group, size in self._lasting.items() if group in replicas}
        for group in [*(replicas.keys() - lasting), *lasting]:
            if isinstance(machine := replicas[group].machine, KeyValueMachine):
                lasting.pop(group, 0)
                lasting[group] = _lasting_bytes(machine.databases)
                break
        self._lasting, counters[Counter.MEMORY_LASTING_BYTES] = lasting, sum(lasting.values())

    def _free_disk_bytes(self) -> int | None:
        if self.shared.total(Counter.WAL_IS_DISK_FULL):
            return 0
        try:
            return self.environment.files.free_bytes(Path(self._node.data_dir))
        except OSError:
            return None


def large_slots(databases: Databases) -> dict[int, int]:
    """Return the estimated bytes of the large slots of a group. Takes up to about 10 ms.

    Buckets are independent of slots, so the first buckets are a random sample, which reveals hash
    tags with many keys. Large values tend to be old, so the oldest one of each bucket is examined
    too. A large value that was created after many others may be missed.
    """
    keyspaces = [keyspace for _, keyspace in databases.numbered() if keyspace.used_bytes > 0]
    total_bytes = sum(keyspace.used_bytes for keyspace in keyspaces)
    least_bytes = total_bytes * SHARE_MIN
    found = Counts[int]()
    for keyspace in keyspaces:
        count = KEYS_MAX * keyspace.used_bytes // total_bytes
        table, buckets = keyspace.table, range(BUCKET_COUNT)
        sample = {*islice(chain.from_iterable(map(table.keys_in, buckets)), count)}
        oldest = islice(filter(None, map(table.oldest_object_in, buckets)), count)
        small: dict[int, list[int]] = {}
        for key in sample.union(oldest):
            if len(key) > _KEY_BYTES_MAX:
                continue
            size_bytes = keyspace.bytes_of(key, 0) or 0
            if size_bytes >= least_bytes:
                found[slot_of(key)] += size_bytes
            elif key in sample:
                small.setdefault(slot_of(key), []).append(size_bytes)
        keys = keyspace.key_count
        for slot, sizes in small.items():
            scale = keys / len(sample) if len(sizes) >= _HITS_MIN else 1
            found[slot] += round(sum(sizes) * scale)
    return {
        slot: min(size, total_bytes) for slot, size in sorted(found.items()) if size >= least_bytes
    }


def _lasting_bytes(databases: Databases) -> int:
    """Estimate the size of the keys without a TTL. They may be few, so this samples the others."""
    total_bytes = 0
    for _, keyspace in databases.numbered():
        table = keyspace.table
        stride = 1 + table.expires_count // (BUCKET_COUNT * _EXPIRING_KEYS_MAX)
        buckets = filter(table.expiring_in, range(BUCKET_COUNT if table.expires_count else 0))
        keys = (key for number in buckets for key in table.sample_in(number, 0, stride, True))
        sizes = [*map(table.bytes_of, islice(keys, _EXPIRING_KEYS_MAX))]
        total_bytes += table.used_bytes - table.expires_count * sum(sizes) // (len(sizes) or 1)
    return max(0, total_bytes)


def is_cache(shared: SharedState) -> bool:
    """Return whether this node may evict nearly all its keys."""
    if not shared.get(0, Counter.EVICTS):
        return False
    keys = sum(shared.of_groups(GroupCounter.KEYS))
    do_keys_expire = sum(shared.of_groups(GroupCounter.EXPIRES)) > _CACHE_TTL_SHARE * keys
    lasting_bytes_max = _CACHE_LASTING_FILL * shared.get(0, Counter.MEMORY_LIMIT_BYTES)
    is_rest_small = shared.total(Counter.MEMORY_LASTING_BYTES) <= lasting_bytes_max
    return (do_keys_expire and is_rest_small) or bool(shared.get(0, Counter.EVICTS_ANY_KEY))
