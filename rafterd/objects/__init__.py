"""Replicated classes, and a ready dict, locks and a queue. See docs/guides/objects.md."""

from rafterd.objects.classes import same_as, version
from rafterd.objects.dictionary import Change, Dict, DictState, Listing, SyncDict
from rafterd.objects.errors import (
    HistoryLost,
    InvalidArgument,
    LeaseLost,
    QueueFull,
    UndecodableValue,
    Unsupported,
)
from rafterd.objects.locks import Lease, Locks, LocksState, SyncLocks
from rafterd.objects.log_time import now, wake_at
from rafterd.objects.machine import ObjectMachine, replicated
from rafterd.objects.methods import Async, Method, command, query, timer
from rafterd.objects.proxies import proxy
from rafterd.objects.queues import Message, Queue, QueueSize, QueueState, SyncQueue

__all__ = [
    "Async", "Change", "Dict", "DictState", "HistoryLost", "InvalidArgument", "Lease", "LeaseLost",
    "Listing", "Locks", "LocksState", "Message", "Method", "ObjectMachine", "Queue", "QueueFull",
    "QueueSize", "QueueState", "SyncDict", "SyncLocks", "SyncQueue",
    "UndecodableValue", "Unsupported", "command", "now", "proxy", "query", "replicated",
    "same_as", "timer", "version", "wake_at",
]  # fmt: skip
