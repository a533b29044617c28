"""Asks a node whether it belongs to a cluster, without becoming known to it."""

import asyncio

from rafter_transport.dial import FAILURES, dial
from rafter_transport.handshake import VERSION_MAX, VERSION_MIN, HandshakeRefusedError, Hello, Lane
from rafter_transport.limits import Limits
from rafter_transport.registry import GIVEN_UP, Registry
from rafter_transport.tls import PeerTls

_AFTER_CLUSTER_CHECK = ("unknown-node", GIVEN_UP, "incarnation", "feature-level", "lane")
"""The refusals that a listener of any version gives only to a hello with its own cluster id."""


async def is_in_cluster(
    cluster_id: int,
    own_node: int,
    node: int,
    address: tuple[str, int],
    tls: PeerTls | None,
    seconds: float = 5.0,
) -> bool:
    """Return whether the node at an address has this cluster id; False if it does not answer.

    Once its name is resolved, it has `seconds` to accept the connection, and as many to answer.
    """
    try:
        dialled = await dial(
            node,
            0,
            Lane.PROBE,
            hello=Hello(VERSION_MIN, VERSION_MAX, cluster_id, own_node, 0, 0, 1, "", 0),
            registry=Registry(own_node, {own_node: address, node: address}),
            limits=Limits(connect_seconds=seconds, handshake_seconds=seconds),
            tls=tls,
            on_lost=lambda _: None,
            loop=asyncio.get_running_loop(),
        )
    except HandshakeRefusedError as error:
        return error.code in _AFTER_CLUSTER_CHECK
    except FAILURES:
        return False
    dialled.link.abort()
    return True
