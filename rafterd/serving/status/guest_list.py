"""The gateways that are connected to a node. Shard 0 shares the list with the other processes."""

import msgspec

from rafterd.multiraft.shared import SharedState


class GuestRow(msgspec.Struct, frozen=True):
    """`host` is where its connection comes from, and `client` the address for its clients."""

    id: int
    host: str
    client: str
    version: str
    feature_level: int
    certificate_expiry: int = 0
    clients: int = 0
    saturated: int = 0


def share_guests(shared: SharedState, rows: list[GuestRow]) -> None:
    """Replace the list."""
    shared.guests_text.change(lambda _: msgspec.msgpack.encode(rows))


def shared_guests(shared: SharedState) -> list[GuestRow]:
    """Return the list that was last shared."""
    packed = shared.guests_text.read()
    return msgspec.msgpack.decode(packed, type=list[GuestRow]) if packed else []


def guest_rows(shared: SharedState) -> list[dict[bytes, bytes | int]]:
    """Return the list for RAFTER.STATUS."""
    return [
        {
            name.encode(): value.encode() if isinstance(value, str) else value
            for name, value in msgspec.structs.asdict(row).items()
        }
        for row in shared_guests(shared)
    ]
