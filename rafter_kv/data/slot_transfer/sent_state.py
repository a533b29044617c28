"""The group state that goes along with slots, as records for `chunks`."""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.kinds.registry import STATE_KINDS
from rafter_kv.data.state.kinds.state_kind import Sent


class Handover(NamedTuple):
    """What decides which kinds are sent."""

    level: int
    """The cluster's feature level."""
    is_target_new: bool
    is_source_emptied: bool = False


def records_ahead(databases: Databases, handover: Handover) -> Iterator[bytes]:
    """Yield the records that precede the keys."""
    wanted = [Sent.AHEAD_TO_NEW_GROUP] if handover.is_target_new else []
    return _records(databases, handover.level, wanted)


def last_records(databases: Databases, handover: Handover) -> Iterator[bytes]:
    """Yield the records that follow the keys. The state must not change meanwhile."""
    wanted = [Sent.ALWAYS]
    if handover.is_target_new:
        wanted += (Sent.TO_NEW_GROUP, Sent.AHEAD_TO_NEW_GROUP)
    if handover.is_source_emptied:
        wanted.append(Sent.WITH_LAST_SLOTS)
    return _records(databases, handover.level, wanted)


def _records(databases: Databases, level: int, wanted: list[Sent]) -> Iterator[bytes]:
    for kind in STATE_KINDS.values():
        # A kind that is in use is known to all nodes, even if this one has yet to learn the level.
        if kind.sent in wanted and (kind.level <= level or any(True for _ in kind.save(databases))):
            for item in kind.send(databases):
                yield msgspec.msgpack.encode((kind.record, item))
