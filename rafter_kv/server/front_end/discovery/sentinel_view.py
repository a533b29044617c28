"""What SENTINEL reports: the master, which is the node that clients should connect to."""

from typing import Final

import msgspec

SWITCH_CHANNEL: Final = b"+switch-master"
EVENT_CHANNELS: Final = (SWITCH_CHANNEL, b"+slave", b"+sdown", b"-sdown")


class SentinelNode(msgspec.Struct, frozen=True):
    """A node's addresses. `sentinel_port` is 0 if it has no dedicated Sentinel port."""

    run_id: str
    host: str
    port: int
    sentinel_port: int = 0


class SentinelView(msgspec.Struct, frozen=True):
    """One node's view. `others` are the other nodes that are ready for clients."""

    name: str = "mymaster"
    run_id: str = ""
    master: SentinelNode | None = None
    is_down: bool = True
    """Whether this node knows no usable master. `master` is then the last one, if any."""
    epoch: int = 0
    others: tuple[SentinelNode, ...] = ()
    quorum: int = 1
    down_after_ms: int = 0
    is_cut_off: bool = False
    """Whether this node reaches no majority and no leader, or misses one that others follow."""


def switch_message(before: SentinelView, after: SentinelView) -> bytes | None:
    """Return the message for SWITCH_CHANNEL, or None if the master's address is unchanged."""
    old, new = before.master, after.master
    if old is None or new is None or (old.host, old.port) == (new.host, new.port):
        return None
    return f"{after.name} {old.host} {old.port} {new.host} {new.port}".encode()


def events_between(before: SentinelView, after: SentinelView) -> dict[bytes, bytes]:
    """Return the messages that announce a change of view, by channel."""
    old, new = before.master, after.master
    events: dict[bytes, bytes] = {}
    if old is None or new is None:
        return events
    master = f"{after.name} {new.host} {new.port}"
    if message := switch_message(before, after):
        events[SWITCH_CHANNEL] = message
        # As in Redis, the old master is demoted. node-redis listens for this, not for the switch.
        events[b"+slave"] = f"slave {old.host}:{old.port} {old.host} {old.port} @ {master}".encode()
    if before.is_down != after.is_down:
        events[b"+sdown" if after.is_down else b"-sdown"] = f"master {master}".encode()
    return events
