"""Replicated classes, and a ready dict, locks and a queue. See docs/guides/objects.md."""

from rafterd.objects.classes import same_as, version
from rafterd.objects.dict_client import Change, Listing
from rafterd.objects.dict_commits import DictState2
from rafterd.objects.dict_state import DictState
from rafterd.objects.dictionary import Dict, SyncDict
from rafterd.objects.errors import (
    Conflict,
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
from rafterd.objects.transactions import (
    Delete,
    Equals,
    Prefix,
    Put,
    SyncTransaction,
    Transaction,
    Unchanged,
)

__all__ = [
    "Async", "Change", "Conflict", "Delete", "Dict", "DictState", "DictState2", "Equals",
    "HistoryLost", "InvalidArgument", "Lease", "LeaseLost", "Listing", "Locks", "LocksState",
    "Message", "Method", "ObjectMachine", "Prefix", "Put", "Queue", "QueueFull", "QueueSize",
    "QueueState", "SyncDict", "SyncLocks", "SyncQueue", "SyncTransaction", "Transaction",
    "Unchanged", "UndecodableValue", "Unsupported", "command", "now", "proxy", "query",
    "replicated", "same_as", "timer", "version", "wake_at",
]  # fmt: skip
