"""What SENTINEL reports: the master, which is the node that clients should connect to."""

from typing import Final

import msgspec

SWITCH_CHANNEL: Final = b"+switch-master"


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


def switch_message(before: SentinelView, after: SentinelView) -> bytes | None:
    """Return the message for SWITCH_CHANNEL, or None if the master's address is unchanged."""
    old, new = before.master, after.master
    if old is None or new is None or (old.host, old.port) == (new.host, new.port):
        return None
    return f"{after.name} {old.host} {old.port} {new.host} {new.port}".encode()
